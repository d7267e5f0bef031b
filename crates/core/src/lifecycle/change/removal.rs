//! Removing a member. The only place that decides whether a member may leave, and what proves that
//! it has left.
//!
//! Invariants: a member's removal from the engine's membership is proven before its pod goes, its
//! pod is gone before its volume is touched. Until a member was asked to carry a leave out, and when
//! that was refused, reverting the spec takes it back.

use std::cmp::Reverse;

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::manifest::MembershipChange;
use backlot_standard::operation::{Act, OperationReport, OperationState};
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::{DataState, Exit, MembershipOutput};
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::{RunsOn, Verb};

use super::bootstrap;
use super::joining::is_at_work;
use super::leading::may_vote;
use super::membership::{self, Unread};
use super::misplacement::{Misplacement, misplacement};
use super::{Progress, how_far, why_not_done};
use crate::lifecycle::adoption::has_older_volume;
use crate::lifecycle::objects;
use crate::model::reason::{Activity, stuck, working};
use crate::model::snapshot::Question;
use crate::planning::cluster::{Group, stays};
use crate::planning::plan::{Event, Plan};

/// How often a leave that the engine undoes is begun anew before a person must look.
const ROUNDS: u32 = 20;

/// Members that stay, the next to go first: those whose volume is lost, then those that never joined, then those that would
/// have to move, then the highest ordinals, the leader last.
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

/// Marks members that are to go, as many at a time as the type allows. Answers why one stays.
pub(super) fn choose(
    group: &Group<'_>,
    next: &mut GroupStatus,
    surplus: usize,
) -> Option<Activity> {
    if !group.record.bootstrapped && group.record.bootstrap_member.is_some() {
        // The founder may be at work: who goes is decided when it is known what there is.
        return None;
    }
    let at_a_time = match group.wanted.manifest.membership.change {
        MembershipChange::One => 1,
        MembershipChange::Set => usize::MAX,
    };
    let going = next.members.iter().filter(|member| !stays(member)).count();
    let mut victims = in_leaving_order(group, next);
    victims.truncate(surplus.min(at_a_time.saturating_sub(going)));
    if let Some((victim, why)) = bootstrap::unexplained_data(group, &victims)
        .or_else(|| first_reason_to_stay(group, &victims))
    {
        return Some(stuck(
            Reason::ScaleDownBlocked,
            format!("{victim} stays: {why}"),
        ));
    }
    for victim in &victims {
        mark(group, next, victim);
    }
    None
}

/// Marks a member as leaving, or as gone if it never ran.
pub(super) fn mark(group: &Group<'_>, next: &mut GroupStatus, victim: &MemberRecord) {
    let has_run = group.record.bootstrapped && may_have_joined(group, victim);
    let mut members = next.members.iter_mut();
    let state = if has_run {
        MemberState::Leaving
    } else {
        MemberState::Left
    };
    if let Some(member) = members.find(|member| member.name == victim.name) {
        if member.state == MemberState::Joining && !group.has_lost_volume(victim) {
            // One that may never have joined is not taken back as joined.
            member.incarnation = None;
        }
        member.state = state;
    }
    if next.leader.as_ref() == Some(&victim.name) && group.has_lost_volume(victim) {
        // Another one is named by its data; the lost one cannot come back.
        next.leader = None;
    }
    if has_run {
        let change = Change::new(ChangeKind::Leave, &victim.name);
        next.changes.push(change);
    }
}

/// Why a member that nobody asked to remove cannot go.
pub(super) fn why_it_stays(group: &Group<'_>, member: &MemberRecord) -> Option<String> {
    let is_counted = group.wanted.manifest.membership.quorum;
    if is_counted && removing_verb(group, member).is_none() {
        return Some("its image cannot remove a member".to_owned());
    }
    first_reason_to_stay(group, std::slice::from_ref(member)).map(|(_, why)| why)
}

/// What must hold before a joined member is marked: the others carry on without it, and it can hand
/// over what it has.
fn first_reason_to_stay(group: &Group<'_>, victims: &[MemberRecord]) -> Option<(String, String)> {
    let is_joined = |member: &&MemberRecord| member.state == MemberState::Joined;
    let is_victim = |name: &str| victims.iter().any(|victim| victim.name == name);
    let mut others = group.cluster_members().filter(is_joined).filter(|member| {
        // Who is lost cannot become healthy: waiting for it would keep it for ever.
        !is_victim(&member.name) && !group.has_lost_volume(member)
    });
    let first = victims.iter().find(is_joined)?;
    // Without their leader the others cannot be ready. They run, so that one of them can lead.
    let is_lost_leader =
        |victim: &MemberRecord| group.is_leader(&victim.name) && group.has_lost_volume(victim);
    let has_lost_leader = victims.iter().any(is_lost_leader);
    let is_well =
        |name: &str| group.is_healthy(name) || (has_lost_leader && group.is_running(name));
    if let Some(unhealthy) = others.find(|member| !is_well(&member.name)) {
        let why = format!("{} must be healthy first", unhealthy.name);
        return Some((first.name.clone(), why));
    }
    let mut joined = victims.iter().filter(is_joined);
    let stuck = joined.find(|victim| !can_hand_over(group, victim))?;
    let why = "it must run to move its data and duties away".to_owned();
    Some((stuck.name.clone(), why))
}

/// Whether the verb that makes a member leave can run: on itself it needs the engine, elsewhere it
/// does not. One that has nothing left is forgotten by others.
fn can_hand_over(group: &Group<'_>, member: &MemberRecord) -> bool {
    let image = group.image(&member.name);
    !image.has(Verb::Leave)
        || image.rule(Verb::Leave).runs_on != RunsOn::Self_
        || group.is_running(&member.name)
        || (is_given_up(group, member)
            && (image.has(Verb::Forget) || !image.manifest.membership.quorum))
}

/// Whether a member may ever have been part of the engine's membership. One that was never admitted
/// cannot; of one that was admitted the engine tells, or else that its container never started.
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
    let is_old = || has_older_volume(group.snapshot, &group.wanted.manifest, name);
    match member.state {
        // Also when status was lost: then nobody knows who had been admitted, but the engine.
        MemberState::New => is_old() || (group.image(name).has(Verb::Membership) && is_up()),
        MemberState::Joining => {
            let is_counted_on = member.incarnation.is_some();
            is_counted_on || group.image(name).has(Verb::Membership) || is_up() || is_old()
        }
        MemberState::Joined | MemberState::Leaving | MemberState::Left | MemberState::Dead => true,
    }
}

/// Takes back up to `wanted` leaves that removed nobody; answers how many members are still missing.
pub(super) fn take_back(group: &Group<'_>, next: &mut GroupStatus, wanted: usize) -> usize {
    let may_stay = |member: &&MemberRecord| {
        member.state == MemberState::Leaving
            && member.incarnation.is_some()
            && !group.has_lost_volume(member)
            && group.has_lost_node(&member.name).is_some()
            && group
                .change(ChangeKind::Leave, &member.name)
                .is_some_and(|change| has_removed_nobody(group, change))
    };
    let members = group.record.members.iter().filter(may_stay).take(wanted);
    let names: Vec<_> = members.map(|member| member.name.clone()).collect();
    let back = next.members.iter_mut();
    for member in back.filter(|member| names.contains(&member.name)) {
        member.state = MemberState::Joined;
        // A leave that is refused in the end may have moved data away: it is spread anew.
        next.rebalanced_for = None;
    }
    next.changes
        .retain(|change| change.kind != ChangeKind::Leave || !names.contains(&change.member));
    wanted - names.len()
}

fn has_removed_nobody(group: &Group<'_>, change: &Change) -> bool {
    let Some(report) = report(group, change) else {
        return change.executor.is_none();
    };
    // SPEC §7.1: after these the verb has refused or given up; after others nobody knows.
    let is_known = |exit| {
        use Exit::{Conflict, Failed, Invalid, Unsafe, Unsupported};
        matches!(exit, Invalid | Unsupported | Unsafe | Conflict | Failed)
    };
    report.state == OperationState::Failed && report.exit.is_some_and(is_known)
}

fn report<'a>(group: &Group<'a>, change: &Change) -> Option<&'a OperationReport> {
    group.operation_report(change.executor.as_ref()?, change.operation.as_ref()?)
}

/// Moves members on that leave or have left. Busy while there are any.
pub(super) fn remove(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    let going = group.record.members.iter().filter(|member| !stays(member));
    // Those that were taken back in this reconcile stay.
    let going: Vec<_> = going
        .filter(|member| next.members.iter().any(|known| known == *member))
        .collect();
    let is_any_going = !going.is_empty();
    for member in going {
        if member.state == MemberState::Leaving {
            let step = next_step(group, member);
            take(group, next, plan, member, step);
        } else {
            plan.activities.push(working(
                Reason::Leaving,
                format!("{} left and is removed", member.name),
            ));
            if objects::remove_member(group, member, plan) {
                next.members.retain(|known| known.name != member.name);
                next.changes.retain(|change| change.member != member.name);
            }
        }
    }
    let is_marking = next
        .members
        .iter()
        .any(|member| member.state == MemberState::Leaving);
    if is_marking && !is_any_going {
        plan.activities
            .push(working(Reason::ScalingDown, "a member is to leave"));
    }
    if is_marking || is_any_going {
        Progress::Busy
    } else {
        Progress::Settled
    }
}

/// What comes next for a member that is to leave.
enum Step {
    /// Members must answer first.
    Ask(Vec<Question>),
    /// It stays for now.
    Stay(Activity),
    /// The verb is to run, in this round.
    Call(Verb, u32),
    /// Its removal is proven.
    HasLeft,
}

fn next_step(group: &Group<'_>, member: &MemberRecord) -> Step {
    let name = &member.name;
    let stays = |why: &str| {
        Step::Stay(stuck(
            Reason::ScaleDownBlocked,
            format!("{name} stays: {why}"),
        ))
    };
    if may_vote(group, name) {
        let why = format!("{name} stays until the leader says that it does not vote any more");
        return Step::Stay(working(Reason::Leaving, why));
    }
    let lists = match membership::read(group, name) {
        Ok(lists) => lists,
        Err(Unread::Ask(questions)) => return Step::Ask(questions),
        Err(Unread::Silent(why)) => return stays(&why),
    };
    let is_listed = |list: &MembershipOutput| membership::names(list, member);
    if let Some(first) = lists.first() {
        if !lists.iter().any(is_listed) {
            let why = lists
                .iter()
                .find_map(|list| membership::why_unproven(group, list, member));
            return why.map_or(Step::HasLeft, |why| stays(&why));
        }
        if group.wanted.manifest.membership.quorum
            && let Some(why) = membership::why_quorum_breaks(group, first)
        {
            return stays(&why);
        }
    }
    let Some(verb) = removing_verb(group, member) else {
        let engine = &group.wanted.manifest.engine;
        return if group.wanted.manifest.membership.quorum {
            Step::Stay(stuck(
                Reason::ScaleDownUnsupported,
                format!(
                    "{name} stays: the image of {engine} has no verb that could remove it. Set the \
                     members back"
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
        // The image cannot tell; its own check in the verb is the proof.
        (true, None) => Step::HasLeft,
        (true, Some(first)) if !is_listed(first) => Step::Stay(working(
            Reason::Leaving,
            format!("{name} left; not every member knows it yet"),
        )),
        // An old peer brought it back: it is removed once more, under another id.
        (true, Some(_)) if round < ROUNDS => Step::Call(verb, round + 1),
        (true, Some(_)) => stays(&format!(
            "it was removed {} times, and the engine still lists it. See the engine's own log",
            round + 1
        )),
    }
}

fn take(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    member: &MemberRecord,
    step: Step,
) {
    let name = &member.name;
    match step {
        Step::Ask(questions) => plan.questions.extend(questions),
        Step::Stay(why) => plan.activities.push(why),
        Step::Call(verb, round) => call(group, next, plan, member, verb, round),
        Step::HasLeft => {
            let mut members = next.members.iter_mut();
            if let Some(member) = members.find(|known| known.name == *name) {
                member.state = MemberState::Left;
            }
            next.changes
                .retain(|change| change.member != *name || change.kind == ChangeKind::Rebuild);
            plan.events.push(Event {
                reason: Reason::MemberLeft,
                message: format!("{name} left"),
            });
            plan.activities.push(working(
                Reason::Leaving,
                format!("{name} left; its pod goes next"),
            ));
        }
    }
}

/// Records who is to run the verb; once that is stored, asks for it.
fn call(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    member: &MemberRecord,
    verb: Verb,
    round: u32,
) {
    let (name, verb_name) = (&member.name, verb.name());
    let Some(place) = group.place(verb, name) else {
        let why = format!("{name} stays: no member answers that could carry out its {verb_name}");
        plan.activities.push(stuck(Reason::ScaleDownBlocked, why));
        return;
    };
    let recorded = group.change(ChangeKind::Leave, name);
    // A member that never was recorded as joined has no volume on record. Its name may come again, so
    // that the time of its removal tells one from the next.
    let begun =
        recorded.and_then(|change| Some(change.start_time.as_ref()?.0.as_second().to_string()));
    let volume = member.incarnation.clone().or(begun);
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
            format!("{name} is not removed: {}", why_not_done(report)),
        ),
        other => working(Reason::Leaving, format!("{name} leaves{}", how_far(other))),
    });
    if is_recorded {
        plan.operations.push(group.operation(
            &place,
            &id,
            Act::Verb(verb),
            CallReason::Leave,
            name,
        ));
        return;
    }
    if recorded.is_some_and(|change| is_at_work(group, change)) {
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

/// The verb that ends the member's membership: `leave` while it has something to hand over, `forget`
/// on a survivor otherwise. `None` = nobody keeps a membership, or nobody can end it.
fn removing_verb(group: &Group<'_>, member: &MemberRecord) -> Option<Verb> {
    let image = group.image(&member.name);
    let has_nothing = has_nothing(group, member);
    let leaves_itself = image.rule(Verb::Leave).runs_on == RunsOn::Self_;
    if image.has(Verb::Forget) && (has_nothing || !image.has(Verb::Leave)) {
        Some(Verb::Forget)
    } else if image.has(Verb::Leave) && !(has_nothing && leaves_itself) {
        Some(Verb::Leave)
    } else {
        None
    }
}

/// Whether a member's engine cannot run any more, and there is nothing that it could move away.
fn has_nothing(group: &Group<'_>, member: &MemberRecord) -> bool {
    let is_empty = group.status(&member.name).is_some_and(|status| {
        status.data == Some(DataState::Fresh) && status.engine.phase == EnginePhase::Waiting
    });
    is_empty || is_given_up(group, member)
}

/// Whether nothing is expected of a member any more: its volume is lost, or it is down and a person has ordered its rebuild.
fn is_given_up(group: &Group<'_>, member: &MemberRecord) -> bool {
    let is_ordered = group.change(ChangeKind::Rebuild, &member.name).is_some();
    group.has_lost_volume(member) || is_ordered && !group.is_running(&member.name)
}
