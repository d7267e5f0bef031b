//! Growing: members that run become part of the engine's membership, one at a time unless the type
//! takes sets.

use backlot_api::Reason;
use backlot_api::database::{BootstrapMember, Change, ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::manifest::{MembershipChange, StartOrder};
use backlot_standard::operation::{Act, OperationReport, OperationState};
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::{DataState, JoinOutput};
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;

use super::{Progress, how_far, why_not_done, zones};
use crate::model::pods;
use crate::model::reason::{stuck, working};
use crate::model::snapshot::Observed;
use crate::planning::cluster::{self, Group};
use crate::planning::plan::{Event, Plan};

/// Joins members that come. Busy while there are any.
pub(super) fn join(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    admit(group, next, plan);
    for change in group.changes(ChangeKind::Join) {
        go_on(group, next, plan, change);
    }
    begin(group, next, plan);
    let is_coming =
        |member: &&MemberRecord| matches!(member.state, MemberState::New | MemberState::Joining);
    let coming: Vec<_> = next.members.iter().filter(is_coming).collect();
    let is_joining = next.changes.iter().any(|change| is_under_way(next, change));
    if !coming.is_empty() && !is_joining {
        let names: Vec<_> = coming.iter().map(|member| member.name.as_str()).collect();
        plan.activities.push(working(
            Reason::WaitingForMembers,
            format!("waits for {}", names.join(", ")),
        ));
    }
    if coming.is_empty() {
        Progress::Settled
    } else {
        Progress::Busy
    }
}

/// Whether a recorded join still is to end in membership.
fn is_under_way(next: &GroupStatus, change: &Change) -> bool {
    let is_it = |member: &&MemberRecord| member.name == change.member;
    let member = next.members.iter().find(is_it);
    change.kind == ChangeKind::Join
        && member.is_none_or(|member| member.state != MemberState::Joined)
}

/// Lets new members start and join: all of them, or one after the other where the type wants that.
/// A member that is not admitted waits with its volume and image ready.
pub(super) fn admit(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    let is_serial = group.wanted.manifest.membership.start == StartOrder::Serial;
    let is_joining = |member: &MemberRecord| member.state == MemberState::Joining;
    let mut may_admit = !(is_serial && next.members.iter().any(is_joining));
    let new = next
        .members
        .iter_mut()
        .filter(|member| member.state == MemberState::New);
    let has_zones = zones::are_known(group);
    for member in new {
        if !may_admit {
            break;
        }
        if has_zones {
            let Some(zone) = zones::of(group, &member.name, plan) else {
                may_admit = !is_serial;
                continue;
            };
            member.zone = Some(zone).filter(|zone| !zone.is_empty());
        }
        member.state = MemberState::Joining;
        may_admit = !is_serial;
    }
}

/// Lets members start beside a founder that cannot create the engine's cluster alone: those whose
/// volume is known to be empty. From then on the engine may count on what this volume confirms, so
/// that no other takes its place.
pub(super) fn admit_beside(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    founder: &BootstrapMember,
) {
    let members = next.members.iter_mut();
    for member in
        members.filter(|member| member.state == MemberState::New && member.name != founder.member)
    {
        let status = group.status(&member.name);
        let is_fresh = |status: &&MemberStatus| status.data == Some(DataState::Fresh);
        let volume = status
            .filter(is_fresh)
            .and_then(|it| group.volume_identity(it));
        let Some(volume) = volume else { continue };
        if founder.zone.is_some() {
            let Some(zone) = zones::of(group, &member.name, plan) else {
                continue;
            };
            member.zone = Some(zone).filter(|zone| !zone.is_empty());
        }
        member.incarnation = Some(volume);
        member.state = MemberState::Joining;
    }
}

/// Records the joins that may begin now; members are asked in the next reconcile.
fn begin(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    let is_one_at_a_time = group.wanted.manifest.membership.change == MembershipChange::One;
    let candidates = group.record.members.iter();
    for member in candidates.filter(|member| member.state == MemberState::Joining) {
        let name = &member.name;
        let at_work: Vec<_> = next
            .changes
            .iter()
            .filter(|change| is_under_way(next, change))
            .collect();
        let is_any_at_work = !at_work.is_empty();
        let is_own_at_work = at_work.iter().any(|change| change.member == *name);
        if is_own_at_work || (is_one_at_a_time && is_any_at_work) || !group.is_running(name) {
            continue;
        }
        // A join may end within this reconcile: then the member's state is no longer `joining`.
        let is_coming =
            |known: &MemberRecord| known.name == *name && known.state == MemberState::Joining;
        let Some(volume) = group
            .status(name)
            .and_then(|status| group.volume_identity(status))
        else {
            continue;
        };
        if !next.members.iter().any(is_coming) {
            continue;
        }
        if !group.image(name).has(Verb::Join) {
            // Starting was joining.
            if group.is_ready(name) {
                enter(next, plan, name, volume, None);
            }
            continue;
        }
        let Some(place) = group.place(Verb::Join, name) else {
            let message = format!("{name} waits for a member to join through");
            plan.activities.push(working(Reason::JoinPending, message));
            if is_one_at_a_time {
                return;
            }
            continue;
        };
        plan.activities
            .push(working(Reason::Joining, format!("{name} joins")));
        // From now on the engine may count on what this volume confirms: no other takes its place.
        let mut members = next.members.iter_mut();
        if let Some(member) = members.find(|member| member.name == *name) {
            member.incarnation = Some(volume.clone());
        }
        next.changes.push(Change {
            executor: Some(place),
            operation: Some(format!("join/{name}/{volume}")),
            ..Change::new(ChangeKind::Join, name)
        });
    }
}

/// Goes on with a recorded join.
fn go_on(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan, change: &Change) {
    let name = &change.member;
    let member = group
        .record
        .members
        .iter()
        .find(|member| member.name == *name);
    if member.is_some_and(|member| member.state == MemberState::Joined) {
        return catch_up(group, next, plan, change);
    }
    let (Some(asked), Some(id)) = (&change.executor, &change.operation) else {
        return forget(next, change);
    };
    let report = group.operation_report(asked, id);
    if member.is_none_or(|member| member.state != MemberState::Joining) {
        // It is no longer wanted. Its removal waits until the join has ended.
        if !is_at_work(group, change) {
            forget(next, change);
        }
        return;
    }
    if let Some(report) = report.filter(|report| report.state == OperationState::Done) {
        let volume = group
            .status(name)
            .and_then(|status| group.volume_identity(status));
        if let Some(volume) = volume {
            enter(next, plan, name, volume, engine_id(report));
            forget(next, change);
            next.changes.extend(group.arrival(name));
        }
        return;
    }
    if !group.is_running(name) {
        if is_at_work(group, change) || may_be_running(group, name) {
            let said = format!("{name} joins, and does not answer now");
            plan.activities.push(working(Reason::Joining, said));
        } else {
            // Others need not wait for a member that does not come up.
            forget(next, change);
        }
        return;
    }
    let Some(place) = group.place(Verb::Join, name) else {
        let message = format!("{name} waits for a member to join through");
        plan.activities.push(working(Reason::JoinPending, message));
        return;
    };
    if place != *asked && !is_at_work(group, change) {
        // Recorded first, asked next.
        for known in next.changes.iter_mut().filter(|known| *known == change) {
            known.executor = Some(place.clone());
        }
        plan.activities
            .push(working(Reason::Joining, format!("{name} joins")));
        return;
    }
    plan.activities.push(match report {
        Some(report) if report.state == OperationState::Failed => stuck(
            Reason::JoinFailed,
            format!("{name}: {}", why_not_done(report)),
        ),
        other => working(Reason::Joining, format!("{name} joins{}", how_far(other))),
    });
    plan.operations.push(group.operation(
        asked,
        id,
        Act::Verb(Verb::Join),
        CallReason::Create,
        name,
    ));
}

/// A member that has joined is on record until it serves.
fn catch_up(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan, change: &Change) {
    let name = &change.member;
    let serves = group.is_ready(name) && !group.is_catching_up(change);
    if serves || !cluster::is_coming_up(group.snapshot, &group.wanted.manifest, change) {
        forget(next, change);
    } else {
        let said = format!("{name} has joined and catches up");
        plan.activities.push(working(Reason::Joining, said));
    }
}

/// Whether the member that was asked is at it, or cannot be heard.
pub(super) fn is_at_work(group: &Group<'_>, change: &Change) -> bool {
    let (Some(asked), Some(id)) = (&change.executor, &change.operation) else {
        return false;
    };
    match group.snapshot.agents.get(asked) {
        Some(Observed::Known(_)) => group
            .operation_report(asked, id)
            .is_some_and(|report| report.state == OperationState::Running),
        Some(Observed::Unknown(_)) => may_be_running(group, asked),
        Some(Observed::Absent) | None => false,
    }
}

/// Whether a member is silent although nothing is wrong with its pod, so that it may be at work.
fn may_be_running(group: &Group<'_>, name: &str) -> bool {
    let is_silent = matches!(group.snapshot.agents.get(name), Some(Observed::Unknown(_)));
    let pod = group.snapshot.objects.pod(name);
    is_silent && pod.is_some_and(|pod| pods::trouble(pod).is_none())
}

fn forget(next: &mut GroupStatus, change: &Change) {
    next.changes.retain(|known| known != change);
}

fn enter(
    next: &mut GroupStatus,
    plan: &mut Plan,
    name: &str,
    incarnation: String,
    engine_id: Option<String>,
) {
    if let Some(member) = next.members.iter_mut().find(|member| member.name == name) {
        member.state = MemberState::Joined;
        member.incarnation = Some(incarnation);
        member.engine_id = engine_id;
    }
    plan.events.push(Event {
        reason: Reason::MemberJoined,
        message: format!("{name} joined"),
    });
    plan.activities
        .push(working(Reason::Joining, format!("{name} joined")));
}

/// The engine's own id that `found` or `join` answered.
pub(super) fn engine_id(report: &OperationReport) -> Option<String> {
    let output = report.result.output.clone()?;
    serde_json::from_value::<JoinOutput>(output).ok()?.engine_id
}

/// Whether a member cannot become part of the cluster as it is: what it was asked to do for that has
/// failed.
pub(super) fn has_failed(group: &Group<'_>, member: &MemberRecord) -> bool {
    let name = &member.name;
    let founding = group.operation_report(name, &group.founding_id());
    let join = group.change(ChangeKind::Join, name);
    let join = join
        .and_then(|join| group.operation_report(join.executor.as_ref()?, join.operation.as_ref()?));
    let mut reports = founding.into_iter().chain(join);
    member.state != MemberState::Joined
        && reports.any(|report| report.state == OperationState::Failed)
}
