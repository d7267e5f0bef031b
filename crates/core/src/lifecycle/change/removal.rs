//! Removes members. This is the only module that decides whether a member may leave and whether it
//! has left.
//!
//! Invariants: removal from the engine's membership is confirmed before the pod is deleted, and the
//! pod is gone before its volume is deleted. Reverting the spec cancels a removal as long as no
//! executor is recorded for it, or if the verb refused it.

use std::cmp::Reverse;

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::manifest::MembershipChange;
use backlot_standard::operation::{OperationAction, OperationReport, OperationState};
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::{DataState, Exit, MembershipOutput};
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::{RunsOn, Verb};

use super::bootstrap;
use super::joining::is_in_progress;
use super::leading::may_vote;
use super::membership::{self, ListError};
use super::misplacement::{Misplacement, misplacement};
use super::{Progress, failure_message, progress_suffix};
use crate::lifecycle::adoption::has_older_volume;
use crate::lifecycle::objects;
use crate::model::reason::{Activity, stuck, working};
use crate::model::snapshot::Question;
use crate::planning::cluster::{Group, stays};
use crate::planning::plan::{Event, Plan};

/// Maximum number of times that a removal is repeated while the engine still lists the member.
const MAX_ROUNDS: u32 = 20;

/// Returns the members that are not leaving, in removal order: members with a lost volume, members
/// that never joined, members that would need new volumes anyway, then by descending ordinal. The
/// leader is last.
pub(crate) fn in_leaving_order(group: &Group<'_>, record: &GroupStatus) -> Vec<MemberRecord> {
    let staying = record.members.iter().filter(|member| stays(member));
    let mut members: Vec<_> = staying.cloned().collect();
    members.sort_by_cached_key(|member| {
        let is_lost = group.has_lost_volume(member);
        let is_leader = !is_lost && group.is_leader(&member.name);
        let has_joined = member.state == MemberState::Joined;
        let is_placed = !matches!(
            misplacement(group, member),
            Some(Misplacement::Class(_) | Misplacement::Size(_))
        );
        (
            !is_lost,
            is_leader,
            has_joined,
            is_placed,
            Reverse(member.ordinal),
        )
    });
    members
}

/// Marks surplus members as leaving, as many at a time as the manifest allows. Returns the reason
/// if a removal is blocked.
pub(super) fn choose(
    group: &Group<'_>,
    next: &mut GroupStatus,
    surplus: usize,
) -> Option<Activity> {
    if !group.record.bootstrapped && group.record.bootstrap_member.is_some() {
        // The bootstrap may be in progress. Choose the members to remove once its result is known.
        return None;
    }
    let at_a_time = match group.desired.manifest.membership.change {
        MembershipChange::One => 1,
        MembershipChange::Set => usize::MAX,
    };
    let departing = next.members.iter().filter(|member| !stays(member)).count();
    let mut candidates = in_leaving_order(group, next);
    candidates.truncate(surplus.min(at_a_time.saturating_sub(departing)));
    if let Some((candidate, why)) = bootstrap::unexplained_data(group, &candidates)
        .or_else(|| first_reason_to_stay(group, &candidates))
    {
        return Some(stuck(
            Reason::ScaleDownBlocked,
            format!("cannot remove {candidate}: {why}"),
        ));
    }
    for candidate in &candidates {
        mark(group, next, candidate);
    }
    None
}

/// Marks a member as `Leaving`, or as `Left` if it is certain that the member never joined the
/// engine's cluster.
pub(super) fn mark(group: &Group<'_>, next: &mut GroupStatus, candidate: &MemberRecord) {
    let has_run = group.record.bootstrapped && may_have_joined(group, candidate);
    let mut members = next.members.iter_mut();
    let state = if has_run {
        MemberState::Leaving
    } else {
        MemberState::Left
    };
    if let Some(member) = members.find(|member| member.name == candidate.name) {
        if member.state == MemberState::Joining && !group.has_lost_volume(candidate) {
            // The member may never have joined, so cancelling the removal must not mark it as
            // joined.
            member.incarnation = None;
        }
        member.state = state;
    }
    if next.leader.as_ref() == Some(&candidate.name) && group.has_lost_volume(candidate) {
        // The lost leader cannot return. The member with the newest data is assigned instead.
        next.leader = None;
    }
    if has_run {
        let change = Change::new(ChangeKind::Leave, &candidate.name);
        next.changes.push(change);
    }
}

/// Returns the reason why a member cannot be removed for a move, rebuild or replacement.
pub(super) fn removal_blocker(group: &Group<'_>, member: &MemberRecord) -> Option<String> {
    let is_counted = group.desired.manifest.membership.quorum;
    if is_counted && removing_verb(group, member).is_none() {
        return Some("the database image does not support removing a member".to_owned());
    }
    first_reason_to_stay(group, std::slice::from_ref(member)).map(|(_, why)| why)
}

/// Returns the reason why removing `member` must wait, if another member's join is under way.
pub(super) fn join_blocker(group: &Group<'_>, member: &MemberRecord) -> Option<String> {
    let mut joins = group.changes(ChangeKind::Join);
    let join = joins.find(|it| it.member != member.name && it.executor.is_some())?;
    Some(format!(
        "{} must finish joining the cluster first",
        join.member
    ))
}

/// Returns the first joined member that cannot be removed, and the reason. The other members must
/// be healthy, and the member must be able to hand over its data.
fn first_reason_to_stay(
    group: &Group<'_>,
    candidates: &[MemberRecord],
) -> Option<(String, String)> {
    let is_joined = |member: &&MemberRecord| member.state == MemberState::Joined;
    let is_candidate = |name: &str| candidates.iter().any(|candidate| candidate.name == name);
    let mut others = group.cluster_members().filter(is_joined).filter(|member| {
        // A member with a lost volume never becomes healthy, so waiting for it would block forever.
        !is_candidate(&member.name) && !group.has_lost_volume(member)
    });
    let first = candidates.iter().find(is_joined)?;
    // Without a leader the other members cannot be ready. It is enough that they are running, so
    // that one of them can become the leader.
    let is_lost_leader = |candidate: &MemberRecord| {
        group.is_leader(&candidate.name) && group.has_lost_volume(candidate)
    };
    let has_lost_leader = candidates.iter().any(is_lost_leader);
    let is_healthy =
        |name: &str| group.is_healthy(name) || (has_lost_leader && group.is_running(name));
    if let Some(unhealthy) = others.find(|member| !is_healthy(&member.name)) {
        let why = format!("{} must be healthy first", unhealthy.name);
        return Some((first.name.clone(), why));
    }
    let mut joined = candidates.iter().filter(is_joined);
    let stuck = joined.find(|candidate| !can_hand_over(group, candidate))?;
    let why = "the member must be running to hand over its data and roles".to_owned();
    Some((stuck.name.clone(), why))
}

/// Whether the image's command to remove a member can run now. `leave` needs a running engine if it
/// runs on the member itself. For an unrecoverable member, another member runs `forget`.
fn can_hand_over(group: &Group<'_>, member: &MemberRecord) -> bool {
    let image = group.image(&member.name);
    !image.has(Verb::Leave)
        || image.rule(Verb::Leave).runs_on != RunsOn::Self_
        || group.is_running(&member.name)
        || (is_unrecoverable(group, member)
            && (image.has(Verb::Forget) || !image.manifest.membership.quorum))
}

/// Whether a member may ever have joined the engine's cluster. False if the operator never allowed
/// it to start. Otherwise the engine's member list decides or, without a list, whether the member's
/// container has started.
fn may_have_joined(group: &Group<'_>, member: &MemberRecord) -> bool {
    let name = &member.name;
    let is_up = || {
        let pod = group
            .snapshot
            .objects
            .pod(name)
            .and_then(|pod| pod.status.as_ref());
        group.status(name).is_some() || pod.is_some_and(|status| status.pod_ip.is_some())
    };
    let is_old = || has_older_volume(group.snapshot, &group.desired.manifest, name);
    match member.state {
        // After a loss of status, only the engine knows whether a `New` member had been admitted.
        MemberState::New => is_old() || (group.image(name).has(Verb::Membership) && is_up()),
        MemberState::Joining => {
            let is_counted_on = member.incarnation.is_some();
            is_counted_on || group.image(name).has(Verb::Membership) || is_up() || is_old()
        }
        MemberState::Joined | MemberState::Leaving | MemberState::Left | MemberState::Dead => true,
    }
}

/// Cancels up to `desired` member removals that have not taken effect, for members whose volume and
/// node are known not to be lost. Returns `desired` minus the number cancelled.
pub(super) fn cancel_removals(group: &Group<'_>, next: &mut GroupStatus, desired: usize) -> usize {
    let may_stay = |member: &&MemberRecord| {
        member.state == MemberState::Leaving
            && member.incarnation.is_some()
            && !group.has_lost_volume(member)
            && group.has_lost_node(&member.name).is_some()
            && group
                .change(ChangeKind::Leave, &member.name)
                .is_some_and(|change| is_cancellable(group, change))
    };
    let members = group.record.members.iter().filter(may_stay).take(desired);
    let names: Vec<_> = members.map(|member| member.name.clone()).collect();
    let back = next.members.iter_mut();
    for member in back.filter(|member| names.contains(&member.name)) {
        member.state = MemberState::Joined;
        // A refused `leave` may already have moved data away, so rebalance again.
        next.rebalanced_for = None;
    }
    next.changes
        .retain(|change| change.kind != ChangeKind::Leave || !names.contains(&change.member));
    desired - names.len()
}

fn is_cancellable(group: &Group<'_>, change: &Change) -> bool {
    let Some(report) = report(group, change) else {
        return change.executor.is_none();
    };
    // SPEC.md §7.1: these exit codes mean that the verb refused or gave up. After any other exit
    // code the outcome is unknown.
    let is_known = |exit| {
        use Exit::{Conflict, Failed, Invalid, Unsafe, Unsupported};
        matches!(exit, Invalid | Unsupported | Unsafe | Conflict | Failed)
    };
    report.state == OperationState::Failed && report.exit.is_some_and(is_known)
}

fn report<'a>(group: &Group<'a>, change: &Change) -> Option<&'a OperationReport> {
    group.operation_report(change.executor.as_ref()?, change.operation.as_ref()?)
}

/// Advances the removal of members in the state `Leaving` or `Left`. Returns `Busy` while there are
/// any.
pub(super) fn remove(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    let departing = group.record.members.iter().filter(|member| !stays(member));
    // Skip members whose removal was cancelled in this reconcile.
    let departing: Vec<_> = departing
        .filter(|member| next.members.iter().any(|known| known == *member))
        .collect();
    let is_any_departing = !departing.is_empty();
    for member in departing {
        if member.state == MemberState::Leaving {
            let step = next_step(group, member);
            apply_step(group, next, plan, member, step);
        } else {
            plan.activities.push(working(
                Reason::Leaving,
                format!("{} left the cluster and is being cleaned up", member.name),
            ));
            if objects::remove_member(group, member, plan) {
                next.members.retain(|known| known.name != member.name);
                next.changes.retain(|change| change.member != member.name);
                // A replacement can get the same name, and must also receive its share of the data.
                next.rebalanced_for = None;
            }
        }
    }
    let marked = next
        .members
        .iter()
        .find(|member| member.state == MemberState::Leaving);
    if let Some(member) = marked.filter(|_| !is_any_departing) {
        plan.activities.push(working(
            Reason::ScalingDown,
            format!("preparing to remove {}", member.name),
        ));
    }
    if marked.is_some() || is_any_departing {
        Progress::Busy
    } else {
        Progress::Settled
    }
}

/// The next step for a leaving member.
enum Step {
    /// The operator must run the contained queries before the member's removal can continue.
    Query(Vec<Question>),
    /// The member's removal from the cluster must wait.
    Wait(Activity),
    /// Run this command of the image to remove the member. The number counts repeated attempts.
    Call(Verb, u32),
    /// The member's removal from the cluster is confirmed.
    HasLeft,
}

fn next_step(group: &Group<'_>, member: &MemberRecord) -> Step {
    let name = &member.name;
    let stays = |why: &str| {
        Step::Wait(stuck(
            Reason::ScaleDownBlocked,
            format!("cannot remove {name}: {why}"),
        ))
    };
    if may_vote(group, name) {
        let why = format!(
            "waiting for the leader to confirm that {name} no longer votes in leader elections"
        );
        return Step::Wait(working(Reason::Leaving, why));
    }
    let lists = match membership::read(group, name) {
        Ok(lists) => lists,
        Err(ListError::Query(questions)) => return Step::Query(questions),
        Err(ListError::Unavailable(why)) => return stays(&why),
    };
    let is_listed = |list: &MembershipOutput| membership::names(list, member);
    if let Some(first) = lists.first() {
        if !lists.iter().any(is_listed) {
            let why = lists
                .iter()
                .find_map(|list| membership::why_unproven(group, list, member));
            return why.map_or(Step::HasLeft, |why| stays(&why));
        }
        if group.desired.manifest.membership.quorum
            && let Some(why) = membership::removal_quorum_blocker(group, first)
        {
            return stays(&why);
        }
    }
    let Some(verb) = removing_verb(group, member) else {
        let engine = &group.desired.manifest.engine;
        return if group.desired.manifest.membership.quorum {
            Step::Wait(stuck(
                Reason::ScaleDownUnsupported,
                format!(
                    "cannot remove {name}: the image of {engine} does not support removing a \
                     member. Set the number of members back to its previous value"
                ),
            ))
        } else {
            Step::HasLeft
        };
    };
    let change = group.change(ChangeKind::Leave, name);
    let round = change.map_or(0, |change| change.round);
    let done = change
        .and_then(|change| report(group, change))
        .is_some_and(|report| report.state == OperationState::Done);
    match (done, lists.first()) {
        (false, _) => Step::Call(verb, round),
        // The image has no member list, so the verb's own check confirms the removal.
        (true, None) => Step::HasLeft,
        (true, Some(first)) if !is_listed(first) => Step::Wait(working(
            Reason::Leaving,
            format!(
                "{name} left the cluster; waiting for the other members to confirm the removal"
            ),
        )),
        // A peer with stale state added the member back. Remove it again with a new operation ID.
        (true, Some(_)) if round < MAX_ROUNDS => Step::Call(verb, round + 1),
        (true, Some(_)) => stays(&format!(
            "the engine still lists the member as part of the database cluster after {} attempts \
             to remove it. See the engine's own log",
            round + 1
        )),
    }
}

fn apply_step(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    member: &MemberRecord,
    step: Step,
) {
    let name = &member.name;
    match step {
        Step::Query(questions) => plan.questions.extend(questions),
        Step::Wait(why) => plan.activities.push(why),
        Step::Call(verb, round) => call(group, next, plan, member, verb, round),
        Step::HasLeft => {
            let mut members = next.members.iter_mut();
            if let Some(member) = members.find(|known| known.name == *name) {
                member.state = MemberState::Left;
            }
            // A healthy member is rebuilt by a move. The cleanup must still retain its claims.
            for change in next.changes.iter_mut().filter(|it| it.member == *name) {
                if change.kind == ChangeKind::Move && change.operation.is_some() {
                    change.kind = ChangeKind::Rebuild;
                }
            }
            next.changes
                .retain(|change| change.member != *name || change.kind == ChangeKind::Rebuild);
            plan.events.push(Event {
                reason: Reason::MemberLeft,
                message: format!("{name} left the database cluster"),
            });
            plan.activities.push(working(
                Reason::Leaving,
                format!("{name} left the cluster; deleting its pod"),
            ));
        }
    }
}

/// Saves in the status which member will run the removal command. Sends the command only after that
/// choice has been stored.
fn call(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    member: &MemberRecord,
    verb: Verb,
    round: u32,
) {
    let (name, verb_name) = (&member.name, verb.name());
    let Some(place) = group.executor_for(verb, name) else {
        if group.image(name).rule(verb).runs_on == RunsOn::Leader {
            // This is normal after the leaving member has handed over its leadership.
            let why = format!("waiting for a leader, which must remove {name}");
            return plan.activities.push(working(Reason::Leaving, why));
        }
        let why = format!(
            "cannot remove {name}: no member is available to run the image's `{verb_name}` command"
        );
        plan.activities.push(stuck(Reason::ScaleDownBlocked, why));
        return;
    };
    let recorded = group.change(ChangeKind::Leave, name);
    // A member that was never recorded as joined has no volume identity. Its name may be reused, so
    // the start time of the removal keeps the operation ID unique.
    let start_time =
        recorded.and_then(|change| Some(change.start_time.as_ref()?.0.as_second().to_string()));
    let volume = member.incarnation.clone().or(start_time);
    let volume = volume.as_deref().unwrap_or("none");
    let id = match round {
        0 => format!("{verb_name}/{name}/{volume}"),
        round => format!("{verb_name}/{name}/{volume}/{round}"),
    };
    let is_recorded = recorded.is_some_and(|change| {
        change.operation.as_ref() == Some(&id) && change.executor.as_ref() == Some(&place)
    });
    let report = recorded.and_then(|change| report(group, change));
    plan.activities.push(match report {
        Some(report) if report.state == OperationState::Failed => stuck(
            Reason::LeaveFailed,
            format!("failed to remove {name}: {}", failure_message(report)),
        ),
        other => working(
            Reason::Leaving,
            format!(
                "{name} is leaving the database cluster{}",
                progress_suffix(other)
            ),
        ),
    });
    if is_recorded {
        plan.operations.push(group.operation(
            &place,
            &id,
            OperationAction::Verb(verb),
            CallReason::Leave,
            name,
        ));
        return;
    }
    if recorded.is_some_and(|change| is_in_progress(group, change)) {
        return;
    }
    let since = recorded.and_then(|change| change.start_time.clone());
    next.changes
        .retain(|change| change.kind != ChangeKind::Leave || change.member != *name);
    next.changes.push(Change {
        executor: Some(place),
        operation: Some(id),
        round,
        start_time: since,
        ..Change::new(ChangeKind::Leave, name)
    });
}

/// Returns the image command (verb) that removes the member: `leave` if it has data to hand over,
/// otherwise `forget` on a remaining member. `None` if the engine has no membership or no verb
/// applies.
fn removing_verb(group: &Group<'_>, member: &MemberRecord) -> Option<Verb> {
    let image = group.image(&member.name);
    let has_no_data = has_no_data(group, member);
    let leaves_itself = image.rule(Verb::Leave).runs_on == RunsOn::Self_;
    if image.has(Verb::Forget) && (has_no_data || !image.has(Verb::Leave)) {
        Some(Verb::Forget)
    } else if image.has(Verb::Leave) && !(has_no_data && leaves_itself) {
        Some(Verb::Leave)
    } else {
        None
    }
}

/// Whether a member's engine can no longer run and has no data to hand over.
fn has_no_data(group: &Group<'_>, member: &MemberRecord) -> bool {
    let is_empty = group.status(&member.name).is_some_and(|status| {
        status.data == Some(DataState::Fresh) && status.engine.phase == EnginePhase::Waiting
    });
    is_empty || is_unrecoverable(group, member)
}

/// Whether a member is unrecoverable: its volume is lost, or it is down and a rebuild was
/// requested.
fn is_unrecoverable(group: &Group<'_>, member: &MemberRecord) -> bool {
    let is_ordered = group.change(ChangeKind::Rebuild, &member.name).is_some();
    group.has_lost_volume(member) || is_ordered && !group.is_running(&member.name)
}
