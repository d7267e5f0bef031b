//! Members that get other volumes, for an edit or by a person's order: a successor joins, then the member leaves.
//!
//! Invariants: one at a time; a healthy member is not marked as leaving before its successor and all others are healthy, so
//! there are never fewer copies. Until then reverting the spec takes the move back.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::changes::Forbidden;
use backlot_standard::manifest::{Elections, Leadership};
use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;

use super::misplacement::{Misplacement, claims, misplacement};
use super::turns::{in_turn, window_is_closed};
use super::upgrading::upgrade_of;
use super::{Progress, corruption, removal};
use crate::lifecycle::volumes;
use crate::model::reason::{counted, stuck, working};
use crate::planning::cluster::{Group, stays};
use crate::planning::plan::{Event, Plan};

/// Percent in use from which a successor's smaller volume is not trusted with the member's place.
const TOO_FULL: u8 = 90;

/// Why no member of the group can be moved.
pub(crate) fn why_nobody_moves(group: &Group<'_>) -> Option<String> {
    let (manifest, declared) = (&group.wanted.manifest, &group.component.declared);
    let has = |verb| group.wanted.has(verb);
    let (engine, most) = (&manifest.engine, declared.members.max);
    let has_leader = declared.leader != Leadership::None;
    if upgrade_of(group).is_some() && manifest.upgrade.forbids.contains(&Forbidden::Membership) {
        Some(format!(
            "{engine} moves no member until its upgrade has ended"
        ))
    } else if group.component.members >= most {
        Some(format!(
            "a move needs one member more for a while, and {engine} has at most {most}"
        ))
    } else if has_leader
        && manifest.elections == Elections::Agent
        && group.record.lease_milliseconds.is_none()
    {
        Some("this Database was made without elections, so its leader cannot hand over".to_owned())
    } else if !has(Verb::Leave)
        && (!has_leader || manifest.membership.quorum && !has(Verb::Forget))
        && !declared.stateless
    {
        Some(format!("a member of {engine} cannot hand over what it has"))
    } else {
        None
    }
}

/// Why its members cannot be moved one after the other without a person.
pub(crate) fn why_not_all_move(group: &Group<'_>) -> Option<String> {
    let (name, declared) = (&group.record.component, &group.component.declared);
    let are_voters = declared.members.min == 0 && group.wanted.root(name) == name;
    let why = || {
        format!(
            "the others may look for {name} only under the names that they know from their start"
        )
    };
    are_voters.then(why).or_else(|| why_nobody_moves(group))
}

/// Takes back what is not wanted any more, and takes up a person's order. Also while other changes wait.
pub(super) fn review(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    for member in group.record.members.iter().filter(|member| stays(member)) {
        let why = misplacement(group, member);
        if let Some(change) = group
            .change(ChangeKind::Move, &member.name)
            .filter(|it| it.operation.is_none())
        {
            match &why {
                None => next.changes.retain(|known| known != change),
                Some(Misplacement::Unsure(questions)) => plan.questions.extend(questions.clone()),
                Some(_) => {}
            }
        }
        if !next
            .members
            .iter()
            .any(|it| it.name == member.name && stays(it))
        {
            continue;
        }
        let is_empty = member.incarnation.is_none()
            && claims(group, member)
                .iter()
                .all(|claim| volumes::capacity(claim).is_none());
        if matches!(why, Some(Misplacement::Class(_)))
            && is_empty
            && next
                .bootstrap_member
                .as_ref()
                .is_none_or(|it| it.member != member.name)
        {
            // It waits for a volume of a class that is no longer wanted, and may never get one.
            removal::mark(group, next, member);
        } else if let Some(order) = group.change(ChangeKind::Rebuild, &member.name)
            && next.changes.contains(order)
        {
            rebuild(group, next, plan, member, order);
        }
    }
    let is_too_large =
        |member: &MemberRecord| matches!(misplacement(group, member), Some(Misplacement::Size(_)));
    next.shrinks_volumes &= group.record.members.iter().any(is_too_large);
}

/// A healthy member is moved. Another one leaves first: beside it a successor might not get in.
fn rebuild(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    member: &MemberRecord,
    order: &Change,
) {
    let name = &member.name;
    if corruption::is_delayed(group, order) {
        let message = format!("{name} has unreadable data and will be rebuilt from the others");
        return plan
            .activities
            .push(working(Reason::RebuildPending, message));
    }
    let is_well = group.is_healthy(name) && member.state == MemberState::Joined;
    // A move waits for a sick member, which therefore does not wait for the move.
    let is_moving = is_well && next.changes.iter().any(|it| it.kind == ChangeKind::Move);
    let is_turn = next.members.iter().all(stays) && !is_moving;
    let why = if !is_turn {
        Some("another member goes first".to_owned())
    } else if is_well {
        why_nobody_moves(group)
    } else {
        why_sick_one_stays(group, member)
    };
    if let Some(why) = why {
        let tell = if is_turn { stuck } else { working };
        plan.activities
            .push(tell(Reason::RebuildPending, format!("{name} stays: {why}")));
    } else if is_well {
        for change in next.changes.iter_mut().filter(|known| *known == order) {
            change.kind = ChangeKind::Move;
        }
    } else {
        removal::mark(group, next, member);
        let message = format!("{name} is not well and leaves first; its claims are kept");
        plan.events.push(Event {
            reason: Reason::Rebuilding,
            message,
        });
    }
}

fn why_sick_one_stays(group: &Group<'_>, member: &MemberRecord) -> Option<String> {
    let image = group.image(&member.name);
    let mut others = group
        .record
        .members
        .iter()
        .filter(|it| it.name != member.name);
    if !others.any(|it| it.state == MemberState::Joined && !group.has_lost_volume(it)) {
        return Some("nobody else has its data. Restore a backup".to_owned());
    }
    if group.is_leader(&member.name) {
        return Some("it leads, and may have writes that nobody else has".to_owned());
    }
    if image.has(Verb::Rebalance) && !image.has(Verb::Forget) && !group.is_running(&member.name) {
        return Some("it must run to move its data away".to_owned());
    }
    let mut joins = group
        .changes(ChangeKind::Join)
        .filter(|it| it.member != member.name && it.executor.is_some());
    let join = joins.next().map(|it| format!("{} joins first", it.member));
    join.or_else(|| removal::why_it_stays(group, member))
}

/// Goes on with the move that has begun, or begins the next. Busy while any member is to move.
pub(super) fn advance(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    if let Some(change) = next
        .changes
        .iter()
        .find(|it| it.kind == ChangeKind::Move)
        .cloned()
    {
        hand_over(group, next, plan, &change.member);
        return Progress::Busy;
    }
    let misplaced = |member: &&MemberRecord| misplacement(group, member).is_some();
    let mut due: Vec<_> = group.record.members.iter().filter(misplaced).collect();
    in_turn(group, &mut due, &BTreeMap::new());
    // A restart that has begun ends first.
    let is_restart = |it: &Change| {
        matches!(
            it.kind,
            ChangeKind::Restart | ChangeKind::Update | ChangeKind::Resize
        )
    };
    let Some(member) = due.first().filter(|_| !next.changes.iter().any(is_restart)) else {
        return Progress::Settled;
    };
    let name = &member.name;
    let waits = |why: &str| {
        format!(
            "{} to move; {why}",
            counted(due.len(), "member is", "members are")
        )
    };
    let activity = match (window_is_closed(group, member), misplacement(group, member)) {
        (Some(closed), _) => closed,
        (None, Some(Misplacement::Unsure(_)) | None) => {
            for member in &due {
                if let Some(Misplacement::Unsure(questions)) = misplacement(group, member) {
                    plan.questions.extend(questions);
                }
            }
            working(
                Reason::MovePending,
                format!("it is not known yet which nodes can have the volumes of {name}"),
            )
        }
        (None, Some(why)) => match (why_not_all_move(group), first_unhealthy(group)) {
            (Some(impossible), _) => stuck(Reason::MoveRefused, waits(&impossible)),
            (None, Some(sick)) => working(
                Reason::MovePending,
                waits(&format!("{sick} must be healthy first")),
            ),
            (None, None) => {
                next.changes.push(Change::new(ChangeKind::Move, name));
                let message = format!(
                    "{name} gets a successor, for {why}; {} left",
                    counted(due.len(), "member", "members")
                );
                plan.events.push(Event {
                    reason: Reason::Moving,
                    message: message.clone(),
                });
                working(Reason::Moving, message)
            }
        },
    };
    plan.activities.push(activity);
    Progress::Busy
}

fn first_unhealthy<'a>(group: &'a Group<'_>) -> Option<&'a str> {
    let is_well = |member: &&MemberRecord| {
        member.state == MemberState::Joined
            && group.is_healthy(&member.name)
            && group.change(ChangeKind::Join, &member.name).is_none()
    };
    group
        .cluster_members()
        .find(|member| !is_well(member))
        .map(|member| &*member.name)
}

/// Marks the member as leaving, when its successor serves.
fn hand_over(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan, name: &str) {
    let (members, stays) = (&group.record.members, |why: &str| {
        format!("{name} stays: {why}")
    });
    let has_successor = members.len() > group.component.members as usize
        && group.change(ChangeKind::Move, name).is_some();
    let Some(member) = group.member(name).filter(|_| has_successor) else {
        return plan
            .activities
            .push(working(Reason::Moving, format!("{name} gets a successor")));
    };
    let fullest = |member: &MemberRecord| {
        group
            .status(&member.name)?
            .nearly_full
            .values()
            .max()
            .copied()
    };
    let is_smaller = matches!(misplacement(group, member), Some(Misplacement::Size(_)));
    let full = members.iter().find(|it| {
        is_smaller && misplacement(group, it).is_none() && fullest(it) >= Some(TOO_FULL)
    });
    let activity = if let Some(sick) = first_unhealthy(group) {
        working(
            Reason::MovePending,
            stays(&format!("{sick} must be healthy first")),
        )
    } else if let Some(full) = full {
        stuck(
            Reason::MovePending,
            stays(&format!(
                "the volume of {} is nearly full. Raise spec.storage.size",
                full.name
            )),
        )
    } else if let Some(why) = removal::why_it_stays(group, member) {
        stuck(Reason::MovePending, stays(&why))
    } else {
        removal::mark(group, next, member);
        working(
            Reason::Moving,
            format!("{name} has a successor, and leaves"),
        )
    };
    plan.activities.push(activity);
}
