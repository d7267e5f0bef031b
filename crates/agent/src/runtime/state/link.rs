//! Runtime state of the cluster's link.

use backlot_election::Order;
use backlot_member::election::LeaderMode;
use backlot_standard::link::{
    Link, LinkOutput, LinkReport, LinkRole, LinkView, ReplicationState, Seed,
};

use super::State;

/// File in the state directory that stores [`LinkState::seeded`].
pub const SEEDED: &str = "seeded.json";

/// This member's progress in the link.
#[derive(Debug, Default)]
pub struct LinkState {
    /// The latest result of the link verbs.
    pub answer: Option<LinkResult>,
    /// The last initial data copy for a link that completed on this volume.
    pub seeded: Option<Seed>,
    /// Whether the data was replaced and the election state must still be reset.
    pub resets_election: bool,
    /// The tunnel's latest error.
    pub tunnel_error: Option<String>,
}

impl LinkState {
    /// The initial state when the runtime starts.
    pub fn of(seeded: Option<Seed>) -> Self {
        Self {
            seeded,
            ..Self::default()
        }
    }
}

/// The inputs of the link verbs. A result is stale once any of them changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkInputs {
    /// The link configuration that is passed to the verbs.
    pub link: Link,
    /// The engine's start count.
    pub starts: u32,
    /// Whether this member is the elected leader.
    pub leads: bool,
}

/// The result of the link verbs.
#[derive(Debug)]
pub struct LinkResult {
    /// The inputs for which this result is valid.
    pub inputs: LinkInputs,
    /// Whether `link-apply` is done.
    pub applied: bool,
    /// The output of `link-status`, or an error message.
    pub output: LinkOutput,
}

impl State {
    /// The link in the current cluster view.
    pub fn link_view(&self) -> Option<&LinkView> {
        self.view.as_ref()?.view.link.as_ref()
    }

    /// Returns the link's initial data copy that is in progress, if any.
    pub fn seed(&self) -> Option<&Seed> {
        self.link_view()
            .filter(|it| it.link.role == LinkRole::Seeding)?
            .seed
            .as_ref()
    }

    /// The mode in which an elected leader must run, given the link role.
    pub fn lead(&self) -> LeaderMode {
        LeaderMode::of(self.link_view().map(|it| it.link.role))
    }

    /// Whether the engine runs as the elected leader, writable or not.
    pub fn has_taken_lead(&self) -> bool {
        self.is_running()
            && self.session.has_led
            && matches!(self.session.under, Order::Lead { .. })
    }

    /// The current inputs of the link verbs. `None` while the engine is not running, or does not
    /// yet lead in the mode that the link requires.
    pub fn link_inputs(&self) -> Option<LinkInputs> {
        let (link, session) = (&self.link_view()?.link, &self.session);
        let leads = matches!(session.under, Order::Lead { .. });
        let is_settled = !leads || session.has_led && session.lead == self.lead();
        (self.is_running() && is_settled).then(|| LinkInputs {
            link: link.clone(),
            starts: session.starts,
            leads,
        })
    }

    /// The link status that is reported to the operator.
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
