//! Adds running members to the engine's membership, one at a time unless the manifest allows
//! changing a set of members at once (SPEC.md §5.2).

use backlot_api::Reason;
use backlot_api::database::{BootstrapMember, Change, ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::manifest::{MembershipChange, StartOrder};
use backlot_standard::operation::{OperationAction, OperationReport, OperationState};
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::{DataState, JoinOutput};
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;

use super::{Progress, failure_message, progress_suffix, zones};
use crate::model::reason::{stuck, working};
use crate::model::snapshot::Observed;
use crate::model::{pods, progress};
use crate::planning::cluster::{self, Group};
use crate::planning::plan::{Event, Plan};

/// Adds new members to the engine's cluster. Returns `Busy` while any member is new or joining.
pub(super) fn join(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    admit(group, next, plan);
    for change in group.changes(ChangeKind::Join) {
        continue_join(group, next, plan, change);
    }
    start_joins(group, next, plan);
    let is_pending =
        |member: &&MemberRecord| matches!(member.state, MemberState::New | MemberState::Joining);
    let pending: Vec<_> = next.members.iter().filter(is_pending).collect();
    let is_joining = next.changes.iter().any(|change| is_under_way(next, change));
    if !pending.is_empty() && !is_joining {
        let describe = |name: &String| match progress::describe_loading(group.status(name)) {
            Some(loading) => format!("{name} ({loading})"),
            None => name.clone(),
        };
        let names: Vec<_> = pending.iter().map(|it| describe(&it.name)).collect();
        plan.activities.push(working(
            Reason::WaitingForMembers,
            format!(
                "waiting for {} to join the database cluster",
                names.join(", ")
            ),
        ));
    }
    if pending.is_empty() {
        Progress::Settled
    } else {
        Progress::Busy
    }
}

/// Whether `change` is a join whose member has not joined yet.
fn is_under_way(next: &GroupStatus, change: &Change) -> bool {
    let is_subject = |member: &&MemberRecord| member.name == change.member;
    let member = next.members.iter().find(is_subject);
    change.kind == ChangeKind::Join
        && member.is_none_or(|member| member.state != MemberState::Joined)
}

/// Allows new members to start and join: all at once, or one at a time if the start order is
/// serial. A member that is not admitted waits with its volume and image ready.
pub(super) fn admit(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    let is_serial = group.desired.manifest.membership.start == StartOrder::Serial;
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

/// Allows members with empty volumes to start together with the first member, if that member cannot
/// create the cluster alone. Their volume IDs are saved, because from then on the volumes may hold
/// acknowledged writes.
pub(super) fn admit_with_bootstrap_member(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    bootstrap_member: &BootstrapMember,
) {
    let members = next.members.iter_mut();
    for member in members
        .filter(|member| member.state == MemberState::New && member.name != bootstrap_member.member)
    {
        let status = group.status(&member.name);
        let is_fresh = |status: &&MemberStatus| status.data == Some(DataState::Fresh);
        let volume = status
            .filter(is_fresh)
            .and_then(|it| group.volume_identity(it));
        let Some(volume) = volume else { continue };
        if bootstrap_member.zone.is_some() {
            let Some(zone) = zones::of(group, &member.name, plan) else {
                continue;
            };
            member.zone = Some(zone).filter(|zone| !zone.is_empty());
        }
        member.incarnation = Some(volume);
        member.state = MemberState::Joining;
    }
}

/// Saves in the status which new members may start joining the cluster. The `join` requests are
/// sent in the next reconcile.
fn start_joins(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    let is_one_at_a_time = group.desired.manifest.membership.change == MembershipChange::One;
    let candidates = group.record.members.iter();
    for member in candidates.filter(|member| member.state == MemberState::Joining) {
        let name = &member.name;
        let in_progress: Vec<_> = next
            .changes
            .iter()
            .filter(|change| is_under_way(next, change))
            .collect();
        let is_any_in_progress = !in_progress.is_empty();
        let is_own_in_progress = in_progress.iter().any(|change| change.member == *name);
        if is_own_in_progress || (is_one_at_a_time && is_any_in_progress) || !group.is_running(name)
        {
            continue;
        }
        // A join may end within this reconcile: then the member's state is no longer `joining`.
        let is_pending =
            |known: &MemberRecord| known.name == *name && known.state == MemberState::Joining;
        let Some(volume) = group
            .status(name)
            .and_then(|status| group.volume_identity(status))
        else {
            continue;
        };
        if !next.members.iter().any(is_pending) {
            continue;
        }
        if !group.image(name).has(Verb::Join) {
            // Without a `join` verb, a member joins by starting.
            if group.is_ready(name) {
                mark_joined(next, plan, name, volume, None);
            }
            continue;
        }
        let Some(place) = group.executor_for(Verb::Join, name) else {
            let message =
                format!("{name} cannot join yet: no existing member is available to add it");
            plan.activities.push(working(Reason::JoinPending, message));
            if is_one_at_a_time {
                return;
            }
            continue;
        };
        plan.activities.push(working(
            Reason::Joining,
            format!("{name} is joining the database cluster"),
        ));
        // Record the volume identity: from now on the engine may rely on the writes that this
        // volume acknowledges, so no other volume may replace it.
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

/// Continues adding a member whose join is already recorded in the status.
fn continue_join(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan, change: &Change) {
    let name = &change.member;
    let member = group
        .record
        .members
        .iter()
        .find(|member| member.name == *name);
    if member.is_some_and(|member| member.state == MemberState::Joined) {
        return catch_up(group, next, plan, change);
    }
    let (Some(executor), Some(id)) = (&change.executor, &change.operation) else {
        return remove_change(next, change);
    };
    let report = group.operation_report(executor, id);
    if member.is_none_or(|member| member.state != MemberState::Joining) {
        // The member is no longer desired. Its removal waits until the join has ended.
        if !is_in_progress(group, change) {
            remove_change(next, change);
        }
        return;
    }
    if let Some(report) = report.filter(|report| report.state == OperationState::Done) {
        let volume = group
            .status(name)
            .and_then(|status| group.volume_identity(status));
        if let Some(volume) = volume {
            mark_joined(next, plan, name, volume, engine_id(report));
            remove_change(next, change);
            next.changes.extend(group.pending_join(name));
        }
        return;
    }
    if !group.is_running(name) {
        if is_in_progress(group, change) || may_be_running(group, name) {
            let message = format!("{name} is joining the database cluster but is not responding");
            plan.activities.push(working(Reason::Joining, message));
        } else {
            // A member that does not start must not block other joins.
            remove_change(next, change);
        }
        return;
    }
    let Some(place) = group.executor_for(Verb::Join, name) else {
        let message = format!("{name} cannot join yet: no existing member is available to add it");
        plan.activities.push(working(Reason::JoinPending, message));
        return;
    };
    if place != *executor && !is_in_progress(group, change) {
        // Record the new executor now and send the operation in the next reconcile.
        for known in next.changes.iter_mut().filter(|known| *known == change) {
            known.executor = Some(place.clone());
        }
        plan.activities.push(working(
            Reason::Joining,
            format!("{name} is joining the database cluster"),
        ));
        return;
    }
    plan.activities.push(match report {
        Some(report) if report.state == OperationState::Failed => stuck(
            Reason::JoinFailed,
            format!("{name}: {}", failure_message(report)),
        ),
        other => working(
            Reason::Joining,
            format!(
                "{name} is joining the database cluster{}",
                progress_suffix(other)
            ),
        ),
    });
    plan.operations.push(group.operation(
        executor,
        id,
        OperationAction::Verb(Verb::Join),
        CallReason::Create,
        name,
    ));
}

/// Keeps a member's join marked as in progress until the member has caught up or its startup
/// timeout has elapsed.
fn catch_up(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan, change: &Change) {
    let name = &change.member;
    let serves = group.is_ready(name) && !group.is_catching_up(change);
    if serves || !cluster::is_coming_up(group.snapshot, &group.desired.manifest, change) {
        remove_change(next, change);
    } else {
        let message = if group
            .snapshot
            .objects
            .pod(name)
            .is_some_and(pods::has_started)
        {
            format!("{name} has joined and is catching up on replication")
        } else {
            format!("waiting for pod {name} to start")
        };
        plan.activities.push(working(Reason::Joining, message));
    }
}

/// Whether the member assigned to run the operation of `change` is running it, or is unreachable
/// and might be running it.
pub(super) fn is_in_progress(group: &Group<'_>, change: &Change) -> bool {
    let (Some(executor), Some(id)) = (&change.executor, &change.operation) else {
        return false;
    };
    match group.snapshot.agents.get(executor) {
        Some(Observed::Known(_)) => group
            .operation_report(executor, id)
            .is_some_and(|report| report.state == OperationState::Running),
        Some(Observed::Unknown(_)) => may_be_running(group, executor),
        Some(Observed::Absent) | None => false,
    }
}

/// Whether a member is unreachable although its pod has no problem, so that it may still be
/// running.
fn may_be_running(group: &Group<'_>, name: &str) -> bool {
    let is_unreachable = matches!(group.snapshot.agents.get(name), Some(Observed::Unknown(_)));
    let pod = group.snapshot.objects.pod(name);
    is_unreachable && pod.is_some_and(|pod| pods::startup_problem(pod).is_none())
}

fn remove_change(next: &mut GroupStatus, change: &Change) {
    next.changes.retain(|known| known != change);
}

fn mark_joined(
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
        message: format!("{name} joined the database cluster"),
    });
    plan.activities.push(working(
        Reason::Joining,
        format!("{name} joined the database cluster"),
    ));
}

/// Returns the engine's own member ID from the output of the image's `found` (bootstrap) or `join`
/// command.
pub(super) fn engine_id(report: &OperationReport) -> Option<String> {
    let output = report.result.output.clone()?;
    serde_json::from_value::<JoinOutput>(output).ok()?.engine_id
}

/// Whether a member has not joined and its `found` (bootstrap) or `join` operation has failed.
pub(super) fn has_failed(group: &Group<'_>, member: &MemberRecord) -> bool {
    let name = &member.name;
    let bootstrap = group.operation_report(name, &group.bootstrap_id());
    let join = group.change(ChangeKind::Join, name);
    let join = join
        .and_then(|join| group.operation_report(join.executor.as_ref()?, join.operation.as_ref()?));
    let mut reports = bootstrap.into_iter().chain(join);
    member.state != MemberState::Joined
        && reports.any(|report| report.state == OperationState::Failed)
}
