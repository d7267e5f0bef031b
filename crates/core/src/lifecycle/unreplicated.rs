//! Decides whether a planned leader change would lose data that only the leader has (SPEC §7.2,
//! `risks`; ADR 61). Switchovers, restarts, updates, moves and evictions wait while it would.
//!
//! Failovers, repairs, pod deletions and `spec.stopped` never wait.

use backlot_api::database::Disruption;
use backlot_standard::manifest::Elections;

use crate::model::pods;
use crate::planning::cluster::Group;

/// Describes what is lost if `member` gives up its leadership. Returns `None` unless it is the
/// running leader and reports such data.
pub(crate) fn lost_by_switchover(group: &Group<'_>, member: &str) -> Option<String> {
    if group.acting_leader()? != member {
        return None;
    }
    let risks: Vec<&str> = (group.status(member)?.warnings.iter())
        .filter(|it| it.applies_to == Some(Disruption::LeaderChange))
        .map(|it| it.message.trim_end_matches('.'))
        .collect();
    (!risks.is_empty()).then(|| format!("a leader change would lose data. {}", risks.join(". ")))
}

/// Like [`lost_by_switchover`], for a restart or an eviction of `member`. The only voter is still
/// the leader afterwards, so it loses nothing.
pub(crate) fn lost_by_restart(group: &Group<'_>, member: &str) -> Option<String> {
    let candidates = if group.desired.manifest.elections == Elections::Agent {
        group.status(member)?.election.as_ref()?.voters.len()
    } else {
        group.record.members.len()
    };
    lost_by_switchover(group, member).filter(|_| candidates > 1)
}

/// Whether a restart with `acceptDataLoss` has yet to replace the pod of `member`. The acceptance
/// does not extend to later updates.
pub(crate) fn is_loss_accepted(group: &Group<'_>, member: &str) -> bool {
    let number = group.snapshot.objects.pod(member).map(pods::revision);
    let revision = group.revisions.iter().find(|it| Some(it.number) == number);
    let status = group.snapshot.database.status.as_ref();
    // After a failed in-place resize, the pod matches no revision.
    status.is_some_and(|status| {
        status.restart_accepts_data_loss
            && revision.is_none_or(|it| it.restart_request_time < status.restart_request_time)
    })
}
