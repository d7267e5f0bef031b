//! Decides whether a planned leader change would lose data that only the leader has (SPEC §7.2,
//! `risks`; ADR 61). Switchovers, restarts, updates, moves and evictions wait while it would.
//!
//! Failovers, repairs, pod deletions and `spec.stopped` never wait.

use backlot_api::database::Disruption;
use backlot_standard::manifest::Elections;

use crate::model::pods;
use crate::model::snapshot::Snapshot;
use crate::planning::cluster::{
    Group, latest_warnings, reports_leader_role, serves_without_report,
};

/// Describes what is lost if `member` gives up its leadership. Returns `None` unless it is the
/// running leader and reports such data. While the leader's pod is ready but its agent is
/// unreachable, as after a restart of the operator, its last report applies.
pub(crate) fn lost_by_switchover(group: &Group<'_>, member: &str) -> Option<String> {
    let snapshot = group.snapshot;
    let is_serving = group.is_running(member) || serves_without_report(snapshot, member);
    let last_leader = || {
        let status = snapshot.database.status.as_ref()?;
        Some(status.last_leader.as_ref()?.member.clone())
    };
    if !is_serving || group.leader().or_else(last_leader)? != member {
        return None;
    }
    let risks = describe_risks(snapshot, member, &[Disruption::LeaderChange])?;
    Some(format!("a leader change would lose data. {risks}"))
}

/// Like [`lost_by_switchover`], for a restart or an eviction of `member`. The only voter is still
/// the leader afterwards, so it loses nothing.
pub(crate) fn lost_by_restart(group: &Group<'_>, member: &str) -> Option<String> {
    let election = (group.status(member).and_then(|it| it.election.as_ref()))
        .filter(|_| group.desired.manifest.elections == Elections::Agent);
    let candidates = election.map_or(group.record.members.len(), |it| it.voters.len());
    lost_by_switchover(group, member).filter(|_| candidates > 1)
}

/// Returns the member of `group` whose restart would lose data, and a description of the loss.
pub(crate) fn member_at_risk<'a>(group: &'a Group<'_>) -> Option<(&'a str, String)> {
    let mut names = group.record.members.iter().map(|it| it.name.as_str());
    names.find_map(|name| Some((name, lost_by_restart(group, name)?)))
}

/// Describes what is lost if the Database's mirror takes over. An unreachable leader needs no
/// special case, because it blocks a link switchover anyway.
pub(crate) fn lost_by_link_switchover(snapshot: &Snapshot) -> Option<String> {
    let disruptions = [Disruption::LinkSwitchover, Disruption::LeaderChange];
    let mut leaders = (snapshot.agents.keys()).filter(|it| reports_leader_role(snapshot, it));
    leaders.find_map(|leader| describe_risks(snapshot, leader, &disruptions))
}

fn describe_risks(snapshot: &Snapshot, member: &str, disruptions: &[Disruption]) -> Option<String> {
    let warnings = latest_warnings(snapshot, member);
    let risks: Vec<&str> = (warnings.iter())
        .filter(|it| it.applies_to.is_some_and(|on| disruptions.contains(&on)))
        .map(|it| it.message.trim_end_matches('.'))
        .collect();
    (!risks.is_empty()).then(|| risks.join(". "))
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
