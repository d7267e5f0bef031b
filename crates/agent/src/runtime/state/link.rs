//! Runtime state of the cluster's replication link.

use backlot_election::Order;
use backlot_member::election::LeaderMode;
use backlot_standard::link::{
    Link, LinkOutput, LinkReport, LinkRole, LinkView, ReplicationState, Seed,
};

use super::State;

/// Name of the file that records the last completed copy of a linked database's data. See
/// [`LinkState::seeded`].
pub const SEEDED: &str = "seeded.json";

/// This member's state in a replication link to another database.
#[derive(Debug, Default)]
pub struct LinkState {
    /// The latest result of configuring the replication link (`link-apply`) and reading its status
    /// (`link-status`).
    pub answer: Option<LinkResult>,
    /// The last initial data copy for a replication link that completed on this volume.
    pub seeded: Option<Seed>,
    /// Whether the election state must still be reset after this member's data was replaced with a
    /// copy from the linked database.
    pub resets_election: bool,
    /// The latest error of the replication tunnel to the linked database.
    pub tunnel_error: Option<String>,
}

impl LinkState {
    /// Returns the replication link state at agent startup. `seeded` is the last completed copy of
    /// the linked database's data, if any.
    pub fn of(seeded: Option<Seed>) -> Self {
        Self {
            seeded,
            ..Self::default()
        }
    }
}

/// The conditions under which a replication link was configured and its status was read. That
/// status is stale once any of them changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkInputs {
    /// The replication link configuration that is passed to the verbs.
    pub link: Link,
    /// Number of engine starts in this container so far, which identifies one run of the engine.
    pub starts: u32,
    /// Whether this member is the elected leader.
    pub leads: bool,
}

/// The latest result of configuring the replication link (`link-apply`) and reading its status
/// (`link-status`).
#[derive(Debug)]
pub struct LinkResult {
    /// The replication link configuration and engine state under which this result was obtained.
    pub inputs: LinkInputs,
    /// Whether the `link-apply` verb has configured the engine for the replication link.
    pub applied: bool,
    /// The output of the image's `link-status` verb, or an error message.
    pub output: LinkOutput,
}

impl State {
    /// Returns the replication link configuration that the operator last sent, if any.
    pub fn link_view(&self) -> Option<&LinkView> {
        self.view.as_ref()?.view.link.as_ref()
    }

    /// Returns the replication link's initial data copy that is in progress, if any.
    pub fn seed(&self) -> Option<&Seed> {
        self.link_view()
            .filter(|it| it.link.role == LinkRole::Seeding)?
            .seed
            .as_ref()
    }

    /// Returns whether an elected leader must accept writes, replicate from a linked database or do
    /// neither.
    pub fn desired_mode(&self) -> LeaderMode {
        LeaderMode::of(self.link_view().map(|it| it.link.role))
    }

    /// Whether the engine runs as the elected leader, writable or not.
    pub fn has_taken_lead(&self) -> bool {
        self.is_running()
            && self.session.has_led
            && matches!(self.session.current_order, Order::Lead { .. })
    }

    /// Returns the state needed to configure the replication link and read its status. `None` while
    /// the engine is not running, or is a leader that has not yet switched to the mode that the
    /// link requires.
    pub fn link_inputs(&self) -> Option<LinkInputs> {
        let (link, session) = (&self.link_view()?.link, &self.session);
        let leads = matches!(session.current_order, Order::Lead { .. });
        let is_settled = !leads || session.has_led && session.current_mode == self.desired_mode();
        (self.is_running() && is_settled).then(|| LinkInputs {
            link: link.clone(),
            starts: session.starts,
            leads,
        })
    }

    /// The replication link status that is reported to the operator.
    pub fn link_report(&self) -> Option<LinkReport> {
        let (view, inputs) = (self.link_view()?, self.link_inputs());
        let answer = self
            .link
            .answer
            .as_ref()
            .filter(|it| Some(&it.inputs) == inputs.as_ref());
        let mut output = answer.map(|it| it.output.clone()).unwrap_or_default();
        let is_disconnected = answer.is_none() || output.flow == Some(ReplicationState::Connecting);
        let tunnel_error = self
            .link
            .tunnel_error
            .clone()
            .filter(|_| is_disconnected && view.link.dials());
        let blocked = self.blocked.as_ref().map(|it| it.message.clone());
        output.message = tunnel_error.or(output.message).or(blocked);
        let writes = self.role.as_ref().is_some_and(|it| it.value.writable);
        // With a stale view on the volume, the engine could accept writes after a restart.
        let is_sure = !self.view_unsaved && (view.link.role.accepts_writes() || !writes);
        Some(LinkReport {
            link: view.link.clone(),
            serial: view.serial,
            applied: is_sure && answer.is_some_and(|it| it.applied),
            seeded: self.link.seeded.clone(),
            output,
        })
    }
}
