//! Upgrades to another release line: the record of how far back the way is open, and the last step. Members take the new
//! image up as any other revision.
//!
//! Invariant: that the point of no return is passed is recorded before `upgrade-step` is asked for.

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord, PendingPlan, UpgradeRecord};
use backlot_api::labels;
use backlot_standard::changes::{PointOfNoReturn, UpgradeRange, line};
use backlot_standard::operation::{Act, OperationState};
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use serde_json::json;

use super::{Progress, how_far, why_not_done};
use crate::model::reason::{Activity, paused, stuck, working};
use crate::model::snapshot::{Snapshot, label};
use crate::model::{gates, pods};
use crate::planning::cluster::{Group, member_status};
use crate::planning::plan::{Event, Plan};

/// When and why an upgrade cannot be taken back any more, in words.
pub fn point_of_no_return(range: &UpgradeRange, to: &str) -> Option<String> {
    let when = match range.point_of_no_return {
        PointOfNoReturn::None => return None,
        PointOfNoReturn::FirstMember => format!("when the first member runs {to}"),
        PointOfNoReturn::LastMember => format!("when the last member runs {to}"),
        PointOfNoReturn::UpgradeStep => format!("the last step, after all members run {to}"),
    };
    Some(format!("{when}: {}", range.why.trim_end_matches('.')))
}

/// The engine version of a member's pod, or of its record when it has none.
fn version<'a>(group: &'a Group<'_>, member: &MemberRecord) -> Option<&'a str> {
    let number = group.snapshot.objects.pod(&member.name).map(pods::revision);
    let runs = group.revisions.iter().find(|it| Some(it.number) == number);
    runs.or_else(|| group.revision_of(member))
        .map(|it| &*it.version)
}

/// Begins the record of an upgrade with the revision that causes it, and notes when members have passed its point.
pub(crate) fn note_upgrade(groups: &[Group<'_>], next: &mut [GroupStatus], plan: &mut Plan) {
    for (group, next) in groups
        .iter()
        .zip(next)
        .filter(|(group, _)| group.record.bootstrap_member.is_some())
    {
        let manifest = &group.wanted.manifest;
        let peers = groups
            .iter()
            .filter(|peer| peer.engine_cluster() == group.engine_cluster());
        let members =
            peers.flat_map(|peer| peer.record.members.iter().map(move |member| (peer, member)));
        let mut versions = members.filter_map(|(peer, member)| version(peer, member));
        if let (None, Some(from)) = (
            &next.upgrade,
            versions.find(|it| line(it) != line(&manifest.version)),
        ) {
            let range = manifest.upgrade.from(from);
            next.upgrade = Some(UpgradeRecord {
                from: from.to_owned(),
                to: manifest.version.clone(),
                point_of_no_return: range.map_or(PointOfNoReturn::None, |it| it.point_of_no_return),
                point_of_no_return_passed: false,
                executor: None,
            });
            let message = format!(
                "members go from {from} to {}, one at a time",
                manifest.version
            );
            plan.events.push(Event {
                reason: Reason::Upgrading,
                message,
            });
        }
        let Some(upgrade) = next
            .upgrade
            .as_mut()
            .filter(|it| !it.point_of_no_return_passed)
        else {
            continue;
        };
        upgrade.point_of_no_return_passed = has_passed(group.snapshot, upgrade);
        plan.events
            .extend(upgrade.point_of_no_return_passed.then(|| passed(upgrade)));
    }
}

/// Whether the point of no return is passed: by the record, or by what members run now.
pub(crate) fn has_passed(snapshot: &Snapshot, upgrade: &UpgradeRecord) -> bool {
    let groups = snapshot
        .database
        .status
        .iter()
        .flat_map(|status| &status.groups);
    let mut members =
        groups.flat_map(|group| group.members.iter().map(move |member| (group, member)));
    let is_new = |member: &MemberRecord| {
        let version = snapshot
            .objects
            .pod(&member.name)
            .and_then(|pod| label(pod, labels::VERSION));
        version.map(line) == Some(line(&upgrade.to))
    };
    let is_up = |member: &MemberRecord| {
        member_status(snapshot, member).is_some_and(|it| it.engine.phase == EnginePhase::Running)
    };
    // An engine that is down now may have been up; only the one whose turn it is has not yet.
    let was_up = |group: &GroupStatus, member: &MemberRecord| {
        is_up(member) || group.changes.iter().all(|it| it.member != member.name)
    };
    upgrade.point_of_no_return_passed
        || match upgrade.point_of_no_return {
            PointOfNoReturn::None | PointOfNoReturn::UpgradeStep => false,
            PointOfNoReturn::FirstMember => {
                members.any(|(_, member)| is_new(member) && is_up(member))
            }
            PointOfNoReturn::LastMember => {
                members.clone().count() > 0
                    && members.all(|(group, member)| is_new(member) && was_up(group, member))
            }
        }
}

/// The upgrade of a group's engine cluster that has not ended.
pub(super) fn upgrade_of<'a>(group: &'a Group<'_>) -> Option<&'a UpgradeRecord> {
    group
        .peers
        .iter()
        .chain([&group.record])
        .find_map(|it| it.upgrade.as_ref())
}

/// Why an upgrade does not go on towards its point of no return: somebody wants another version, or the backup has grown old.
pub(super) fn why_halted(group: &Group<'_>) -> Option<Activity> {
    let upgrade = upgrade_of(group).filter(|it| {
        !it.point_of_no_return_passed && line(&it.to) == line(&group.wanted.manifest.version)
    })?;
    if group.wanted.is_superseded {
        return Some(paused(
            Reason::WaitingForApproval,
            "the upgrade does not go on while a plan for another version waits",
        ));
    }
    let is_near = matches!(
        upgrade.point_of_no_return,
        PointOfNoReturn::FirstMember | PointOfNoReturn::LastMember
    );
    let what = format!("the upgrade to {}", upgrade.to);
    gates::lacks_backup(group.snapshot, &group.wanted.policy, &what).filter(|_| is_near)
}

fn passed(upgrade: &UpgradeRecord) -> Event {
    Event {
        reason: Reason::PointOfNoReturnPassed,
        message: format!("members cannot go back to {} any more", upgrade.from),
    }
}

/// Ends an upgrade whose members all run what is wanted. Called only when no group has anything else to do.
pub(super) fn finish(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    let Some(upgrade) = group.record.upgrade.as_ref() else {
        return Progress::Settled;
    };
    let to = &group.wanted.manifest.version;
    let is_ready = |member: &&MemberRecord| {
        member.state == MemberState::Joined && group.is_healthy(&member.name)
    };
    // With nothing else to do, a healthy member runs the wanted revision.
    if let Some(sick) = group.cluster_members().find(|member| !is_ready(member)) {
        plan.activities.push(working(
            Reason::Upgrading,
            format!("the upgrade ends when {} is healthy", sick.name),
        ));
        return Progress::Busy;
    }
    let is_reverted = line(to) == line(&upgrade.from);
    if !is_reverted
        && upgrade.point_of_no_return == PointOfNoReturn::UpgradeStep
        && !last_step(group, next, plan, upgrade)
    {
        return Progress::Busy;
    }
    next.upgrade = None;
    let message = format!(
        "all members run {to}{}",
        if is_reverted { " again" } else { "" }
    );
    plan.events.push(Event {
        reason: Reason::UpgradeCompleted,
        message,
    });
    Progress::Settled
}

/// The last step as a person approves it.
fn last_plan(group: &Group<'_>, from: &str) -> PendingPlan {
    let (wanted, to) = (group.wanted, &group.wanted.manifest.version);
    PendingPlan {
        hash: gates::hash(&json!([
            wanted.cluster_uid,
            from,
            wanted.image,
            group.revision
        ])),
        changes: vec![format!("the last step of the upgrade from {from}")],
        point_of_no_return: wanted
            .manifest
            .upgrade
            .from(from)
            .and_then(|range| point_of_no_return(range, to)),
    }
}

/// Whether `upgrade-step` is done.
fn last_step(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    upgrade: &UpgradeRecord,
) -> bool {
    let (wanted, from) = (group.wanted, &upgrade.from);
    let to = &wanted.manifest.version;
    if let Some(why) = why_halted(group) {
        plan.activities.push(why);
        return false;
    }
    if !upgrade.point_of_no_return_passed {
        let held = last_plan(group, from);
        if let Some(why) = gates::why_held(group.snapshot, &wanted.policy, &held) {
            plan.activities.push(why);
            plan.held = Some(held);
            return false;
        }
        plan.events.push(passed(upgrade));
    }
    let id = format!(
        "upgrade-step/{}/{}/{}",
        group.id_part(),
        line(from),
        line(to)
    );
    let asked = upgrade
        .executor
        .as_ref()
        .filter(|asked| group.is_running(asked));
    let report = asked.and_then(|asked| group.operation_report(asked, &id));
    plan.activities.push(match report {
        Some(report) if report.state == OperationState::Done => return true,
        Some(report) if report.state == OperationState::Failed => {
            stuck(Reason::UpgradeStepFailed, why_not_done(report))
        }
        other => working(
            Reason::Upgrading,
            format!("the cluster takes up the formats of {to}{}", how_far(other)),
        ),
    });
    if let Some(asked) = asked {
        let mut operation = group.operation(
            asked,
            &id,
            Act::Verb(Verb::UpgradeStep),
            CallReason::Upgrade,
            asked,
        );
        operation
            .request
            .params
            .insert("from".to_owned(), json!(from));
        plan.operations.push(operation);
    } else {
        let first = group.record.members.first().map(|it| &it.name);
        let asked = first
            .and_then(|first| group.place(Verb::UpgradeStep, first))
            .or(first.cloned());
        next.upgrade = Some(UpgradeRecord {
            point_of_no_return_passed: true,
            executor: asked,
            ..upgrade.clone()
        });
    }
    false
}
