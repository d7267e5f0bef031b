//! Assigns generations and digests to cluster views, the configuration that members receive. A view
//! is sent only when needed, so that an operator restart does not cause a write to every member's
//! volume.
//!
//! Generations are kept in memory only. They increase across restarts and leader changes because
//! their upper 32 bits are the operator epoch, and a process never reuses one. A new generation is
//! sent to all members of a Database, so that their reports are comparable.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use backlot_api::Reason;
use backlot_core::model::snapshot::{Observed, Snapshot};
use backlot_core::planning::plan::{Activity, stuck, working};
use backlot_standard::status::{EnginePhase, MemberStatus};
use backlot_standard::view::ClusterView;
use sha2::{Digest, Sha256};

/// The latest member configuration (cluster view) of one Database, and the members that rejected
/// it.
#[derive(Default)]
pub(crate) struct Views {
    digest: String,
    number: u64,
    /// Digest of the view's components and durability.
    settings: [u8; 32],
    /// Whether the engine settings have changed and some members may not have applied them yet.
    are_settings_new: bool,
    /// The error message of each member that rejected the last configuration sent to it.
    refused: BTreeMap<String, String>,
}

/// Digest of a `ClusterView`, the configuration sent to members. It excludes addresses: members
/// resolve each other by name, so a new pod IP does not require a new view.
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
    /// Sets the digest and generation of the members' configuration `view`. The generation changes
    /// only if the content or the operator's leader election epoch has changed. `numbers` is the
    /// counter for new generations.
    pub(crate) fn number(&mut self, mut view: ClusterView, numbers: &AtomicU64) -> ClusterView {
        let digest = digest(&view);
        if self.digest != digest || self.number >> 32 != view.operator_epoch {
            let count = numbers.fetch_add(1, Ordering::Relaxed) + 1;
            self.number = (view.operator_epoch << 32) | count;
            // After an operator restart, settings count as new until members report them as
            // applied.
            let settings = serde_json::to_vec(&(&view.components, view.durability));
            let settings: [u8; 32] = Sha256::digest(settings.unwrap_or_default()).into();
            self.are_settings_new |= self.settings != settings;
            self.settings = settings;
            self.digest.clone_from(&digest);
        }
        view.generation = self.number;
        view.digest = digest;
        view
    }

    /// Reports members that rejected their configuration, failed to apply it, or are still applying
    /// it.
    pub(crate) fn activity(&mut self, snapshot: &Snapshot, view: &ClusterView) -> Option<Activity> {
        let has_view = |member: &Observed<MemberStatus>| {
            let status = member.known();
            status.is_some_and(|status| holds(status, view))
        };
        self.refused.retain(|member, _| {
            let member = snapshot.agents.get(member);
            member.is_some_and(|member| !has_view(member))
        });
        if let Some((member, why)) = self.refused.first_key_value() {
            return Some(stuck(
                Reason::ViewRefused,
                format!("{member} rejected the member list and settings from the operator: {why}"),
            ));
        }
        let failed = |(member, status): (&String, &MemberStatus)| {
            let error = status.config.error.as_ref()?;
            Some(format!("{member} failed to apply its settings: {error}"))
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
                    "{late} of {} members are applying the settings",
                    running(snapshot).count()
                ),
            )
        })
    }

    /// Records whether a member accepted its configuration, and the error message if it did not.
    pub(crate) fn record_response(&mut self, member: &str, refusal: Option<String>) {
        match refusal {
            Some(message) => drop(self.refused.insert(member.to_owned(), message)),
            None => drop(self.refused.remove(member)),
        }
    }
}

fn holds(status: &MemberStatus, view: &ClusterView) -> bool {
    status.view_generation == Some(view.generation)
        || status.view_digest.as_ref() == Some(&view.digest)
}

/// Returns the generation under which all reachable members have stored the configuration `view`,
/// or `None` if it must be sent again. If `has_operations` is set, the current operator leader must
/// have issued that generation, so that members reject a former leader that is still running.
pub(crate) fn stored_generation(
    snapshot: &Snapshot,
    view: &ClusterView,
    has_operations: bool,
) -> Option<u64> {
    let number = known(snapshot)
        .next()
        .map_or(Some(view.generation), |(_, status)| status.view_generation)?;
    let is_held = known(snapshot)
        .all(|(_, status)| holds(status, view) && status.view_generation == Some(number));
    let is_ours = number >> 32 == view.operator_epoch;
    (is_held && (is_ours || !has_operations)).then_some(number)
}

/// The highest epoch (sequence number) of the operator's leader election that any member's agent
/// has reported.
pub(crate) fn seen_epoch(snapshot: &Snapshot) -> u64 {
    let statuses = snapshot.agents.values().filter_map(Observed::known);
    let numbers = statuses.filter_map(|status| status.view_generation);
    numbers.max().unwrap_or(0) >> 32
}
