//! Cluster views as they are given out: numbered and fingerprinted. A member is given a view only
//! when it holds another content, so that a new operator rewrites no volume.
//!
//! Numbers are kept in memory only. They rise across restarts and leaders, because the epoch in
//! their upper half does, and one process never uses a number twice. All members of a Database hold
//! the same number once one of them was given a new one: what they report can be compared.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use backlot_api::Reason;
use backlot_core::model::snapshot::{Observed, Snapshot};
use backlot_core::planning::plan::{Activity, stuck, working};
use backlot_standard::manifest::DurabilityLevel;
use backlot_standard::status::{EnginePhase, MemberStatus};
use backlot_standard::view::{ClusterView, ComponentView};
use sha2::{Digest, Sha256};

/// What members of one Database were last told, and who refused it.
#[derive(Default)]
pub(crate) struct Views {
    digest: String,
    number: u64,
    components: BTreeMap<String, ComponentView>,
    durability: Option<DurabilityLevel>,
    /// Whether members may still have to take up settings of the present view.
    are_settings_new: bool,
    /// Members that refused their last view, and what they said.
    refused: BTreeMap<String, String>,
}

/// Fingerprint of what a view says. Addresses are left out: members find each other by name, and a
/// pod's new address would otherwise be news to all of them.
fn digest(view: &ClusterView) -> String {
    let mut content = view.clone();
    (content.generation, content.operator_epoch) = (0, 0);
    content.digest.clear();
    for member in &mut content.members {
        member.address.clear();
    }
    let text = serde_json::to_vec(&content).unwrap_or_default();
    format!("{:x}", Sha256::digest(text))
}

fn running(snapshot: &Snapshot) -> impl Iterator<Item = (&String, &MemberStatus)> {
    known(snapshot).filter(|(_, status)| status.engine.phase == EnginePhase::Running)
}

pub(crate) fn known(snapshot: &Snapshot) -> impl Iterator<Item = (&String, &MemberStatus)> {
    let agents = snapshot.agents.iter();
    agents.filter_map(|(member, status)| Some((member, status.known()?)))
}

impl Views {
    /// The view with fingerprint and number: the last number while epoch and content are the same,
    /// else a new one from `numbers`.
    pub(crate) fn number(&mut self, mut view: ClusterView, numbers: &AtomicU64) -> ClusterView {
        let digest = digest(&view);
        if self.digest != digest || self.number >> 32 != view.operator_epoch {
            let count = numbers.fetch_add(1, Ordering::Relaxed) + 1;
            self.number = (view.operator_epoch << 32) | count;
            // A process that has just started does not know whether the settings are: it looks.
            self.are_settings_new |=
                self.components != view.components || self.durability != view.durability;
            self.components.clone_from(&view.components);
            self.durability = view.durability;
            self.digest.clone_from(&digest);
        }
        view.generation = self.number;
        view.digest = digest;
        view
    }

    /// What keeps the view from being in force everywhere: members that refuse it, that still take
    /// up its settings, or cannot.
    pub(crate) fn activity(&mut self, snapshot: &Snapshot, view: &ClusterView) -> Option<Activity> {
        let holds_it = |member: &Observed<MemberStatus>| {
            let status = member.known();
            status.is_some_and(|status| holds(status, view))
        };
        self.refused.retain(|member, _| {
            let member = snapshot.agents.get(member);
            member.is_some_and(|member| !holds_it(member))
        });
        if let Some((member, why)) = self.refused.first_key_value() {
            return Some(stuck(
                Reason::ViewRefused,
                format!(
                    "{member} refuses the member list and settings that the operator sent: {why}"
                ),
            ));
        }
        let failed = |(member, status): (&String, &MemberStatus)| {
            let error = status.config.error.as_ref()?;
            Some(format!("{member} does not take up its settings: {error}"))
        };
        if let Some(message) = running(snapshot).find_map(failed) {
            return Some(stuck(Reason::SettingsNotApplied, message));
        }
        let is_late = |status: &MemberStatus| {
            !holds(status, view) || status.config.applied_generation < status.view_generation
        };
        let late = running(snapshot)
            .filter(|(_, status)| is_late(status))
            .count();
        self.are_settings_new &= late > 0;
        self.are_settings_new.then(|| {
            working(
                Reason::ApplyingSettings,
                format!(
                    "{late} of {} members take up the settings",
                    running(snapshot).count()
                ),
            )
        })
    }

    /// A member took its view, or refused it with these words.
    pub(crate) fn note(&mut self, member: &str, refusal: Option<String>) {
        match refusal {
            Some(words) => drop(self.refused.insert(member.to_owned(), words)),
            None => drop(self.refused.remove(member)),
        }
    }
}

fn holds(status: &MemberStatus, view: &ClusterView) -> bool {
    status.view_generation == Some(view.generation)
        || status.view_digest.as_ref() == Some(&view.digest)
}

/// The number under which every member that is heard of holds the view; `None` when some must be
/// given it. With `acts`, operations come next: then members must know of this operator's epoch, so
/// that they refuse a former one that is still at work.
pub(crate) fn held_number(snapshot: &Snapshot, view: &ClusterView, acts: bool) -> Option<u64> {
    let number = known(snapshot)
        .next()
        .map_or(Some(view.generation), |(_, status)| status.view_generation)?;
    let is_held = known(snapshot)
        .all(|(_, status)| holds(status, view) && status.view_generation == Some(number));
    let is_ours = number >> 32 == view.operator_epoch;
    (is_held && (is_ours || !acts)).then_some(number)
}

/// The highest epoch of an operator that members are known to have seen.
pub(crate) fn seen_epoch(snapshot: &Snapshot) -> u64 {
    let statuses = snapshot.agents.values().filter_map(Observed::known);
    let numbers = statuses.filter_map(|status| status.view_generation);
    numbers.max().unwrap_or(0) >> 32
}
