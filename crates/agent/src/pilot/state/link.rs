//! What the pilot knows of its cluster's link.

use backlot_election::Order;
use backlot_member::election::Lead;
use backlot_standard::link::{Flow, Link, LinkOutput, LinkReport, LinkRole, LinkView, Seed};

use super::State;

/// File of the agent's state directory with [`LinkState::seeded`].
pub const SEEDED: &str = "seeded.json";

/// What this member has done and heard.
#[derive(Debug, Default)]
pub struct LinkState {
    /// The engine's last answer.
    pub answer: Option<LinkAnswer>,
    /// The last seed that was done on this volume.
    pub seeded: Option<Seed>,
    /// Whether the data is new, and the election is yet to begin anew with it.
    pub refounds: bool,
    /// Why the tunnel did not reach the peer last time.
    pub trouble: Option<String>,
}

impl LinkState {
    /// At the pilot's start.
    pub fn of(seeded: Option<Seed>) -> Self {
        Self {
            seeded,
            ..Self::default()
        }
    }
}

/// All that an answer of the engine depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkQuestion {
    /// The link.
    pub link: Link,
    /// Number of the engine's start.
    pub starts: u32,
    /// Whether it leads by an election.
    pub leads: bool,
}

/// What the engine has said.
#[derive(Debug)]
pub struct LinkAnswer {
    /// To what.
    pub question: LinkQuestion,
    /// Whether `link-apply` is done.
    pub applied: bool,
    /// That of `link-status`, or why there is none.
    pub output: LinkOutput,
}

impl State {
    /// The link, by the view held.
    pub fn link_view(&self) -> Option<&LinkView> {
        self.view.as_ref()?.view.link.as_ref()
    }

    /// The seed that is under way in the cluster.
    pub fn seed(&self) -> Option<&Seed> {
        self.link_view()
            .filter(|it| it.link.role == LinkRole::Seeding)?
            .seed
            .as_ref()
    }

    /// How an elected member is to lead now.
    pub fn lead(&self) -> Lead {
        Lead::of(self.link_view().map(|it| it.link.role))
    }

    /// Whether the engine leads by an election, with writes or without.
    pub fn has_taken_lead(&self) -> bool {
        self.is_running()
            && self.session.has_led
            && matches!(self.session.under, Order::Lead { .. })
    }

    /// What the engine is to be asked; `None` while it does not run, or does not lead as the link wants.
    pub fn link_question(&self) -> Option<LinkQuestion> {
        let (link, session) = (&self.link_view()?.link, &self.session);
        let leads = matches!(session.under, Order::Lead { .. });
        let is_settled = !leads || session.has_led && session.lead == self.lead();
        (self.is_running() && is_settled).then(|| LinkQuestion {
            link: link.clone(),
            starts: session.starts,
            leads,
        })
    }

    /// What the operator is told.
    pub fn link_report(&self) -> Option<LinkReport> {
        let (view, question) = (self.link_view()?, self.link_question());
        let answer = self
            .link
            .answer
            .as_ref()
            .filter(|it| Some(&it.question) == question.as_ref());
        let mut output = answer.map(|it| it.output.clone()).unwrap_or_default();
        let is_cut = answer.is_none() || output.flow == Some(Flow::Connecting);
        let trouble = self
            .link
            .trouble
            .clone()
            .filter(|_| is_cut && view.link.dials());
        let blocked = self.blocked.as_ref().map(|it| it.message.clone());
        output.message = trouble.or(output.message).or(blocked);
        let writes = self.role.as_ref().is_some_and(|it| it.value.writable);
        // With an older view on its volume it would take writes after a restart.
        let is_sure = !self.view_unsaved && (view.link.role.takes_writes() || !writes);
        Some(LinkReport {
            link: view.link.clone(),
            serial: view.serial,
            applied: is_sure && answer.is_some_and(|it| it.applied),
            seeded: self.link.seeded.clone(),
            output,
        })
    }
}
