//! The engine's own member list: what proves that a member has left, and whether a majority remains.
//!
//! Invariant: no single member's word removes another one where a second can be asked.

use backlot_api::database::{ChangeKind, MemberRecord};
use backlot_standard::request::MemberState;
use backlot_standard::result::{EngineMember, MembershipOutput};
use backlot_standard::verb::{RunsOn, Verb};

use super::joining::is_at_work;
use crate::model::snapshot::{Observed, Question};
use crate::planning::cluster::Group;

/// Members whose lists are compared, where any may tell.
const WITNESSES: usize = 2;

/// Why there is no list.
pub(super) enum Unread {
    /// Members must be asked first.
    Ask(Vec<Question>),
    /// It cannot be read, and why.
    Silent(String),
}

/// The engine's list as members that stay see it, the leader's first; none where the image cannot tell.
pub(super) fn read(group: &Group<'_>, subject: &str) -> Result<Vec<MembershipOutput>, Unread> {
    let image = group.image(subject);
    let can_tell = |member: &String| group.image(member).has(Verb::Membership);
    let leader = group.acting_leader();
    let witnesses: Vec<String> = match image.rule(Verb::Membership).runs_on {
        _ if !image.has(Verb::Membership) || group.is_alone_with(Verb::Membership, subject) => {
            return Ok(vec![]);
        }
        RunsOn::Leader if leader.as_ref().is_some_and(|leader| !can_tell(leader)) => {
            return Ok(vec![]);
        }
        RunsOn::Leader => leader.into_iter().collect(),
        RunsOn::Self_ | RunsOn::Survivor | RunsOn::Any | RunsOn::Every => {
            let survivors = group.survivors(subject).into_iter();
            let survivors = survivors.filter(|member| can_tell(&member.name));
            let survivors = survivors.take(WITNESSES);
            survivors.map(|member| member.name.clone()).collect()
        }
    };
    let silent = |why: &str| {
        let said = format!("the engine's member list cannot be read ({why})");
        Unread::Silent(said)
    };
    if witnesses.is_empty() {
        return Err(silent("no other member answers"));
    }
    let (mut lists, mut questions) = (vec![], vec![]);
    for member in witnesses {
        match group.snapshot.answers.memberships.get(&member) {
            Some(answer) => lists.push(list_of(&member, answer)),
            None => questions.push(Question::Membership { member }),
        }
    }
    if !questions.is_empty() {
        return Err(Unread::Ask(questions));
    }
    let lists = lists.into_iter().collect::<Result<_, String>>();
    lists.map_err(|why| silent(&why))
}

fn list_of(witness: &str, answer: &Observed<MembershipOutput>) -> Result<MembershipOutput, String> {
    let lists_itself = |list: &MembershipOutput| {
        let mut members = list.members.iter();
        members.any(|known| known.id.as_deref() == Some(witness))
    };
    match answer {
        Observed::Known(list) if lists_itself(list) => Ok(list.clone()),
        // A list without the member that gave it, an empty one above all, proves nothing.
        Observed::Known(_) => Err(format!("{witness} does not list itself")),
        Observed::Absent => Err(format!("{witness} gave no answer")),
        Observed::Unknown(why) => Err(why.clone()),
    }
}

/// Whether a list names the member.
pub(super) fn names(list: &MembershipOutput, member: &MemberRecord) -> bool {
    list.members.iter().any(|known| is_same(known, member))
}

fn is_same(known: &EngineMember, member: &MemberRecord) -> bool {
    known.id.as_deref() == Some(&member.name)
        || member.engine_id.as_deref() == Some(known.engine_id.as_str())
}

/// Why a list that does not name the member is no proof that it is gone.
pub(super) fn why_unproven(
    group: &Group<'_>,
    list: &MembershipOutput,
    member: &MemberRecord,
) -> Option<String> {
    let is_ghost = |known: &&EngineMember| known.id.is_none() && member.engine_id.is_none();
    if let Some(ghost) = list.members.iter().find(is_ghost) {
        let id = &ghost.engine_id;
        return Some(format!(
            "the engine lists {id}, and nobody knows which member that is"
        ));
    }
    let join = group.change(ChangeKind::Join, &member.name)?;
    is_at_work(group, join).then(|| "its join is still at work".to_owned())
}

/// Why the members that remain could not keep a majority, by the engine's own list. Who is not known
/// to be up is not.
pub(super) fn why_quorum_breaks(group: &Group<'_>, list: &MembershipOutput) -> Option<String> {
    let leaving = || {
        group
            .record
            .members
            .iter()
            .filter(|m| m.state == MemberState::Leaving)
    };
    let stays = |known: &&EngineMember| known.vote && !leaving().any(|m| is_same(known, m));
    let remaining: Vec<_> = list.members.iter().filter(stays).collect();
    let up = remaining.iter().filter(|known| is_up(group, known)).count();
    let majority = remaining.len() / 2 + 1;
    (up < majority).then(|| {
        format!(
            "only {up} of the {} voters that remain are up, {majority} are needed. Bring the others \
             back first",
            remaining.len()
        )
    })
}

/// Whether votes are counted before the member goes down.
pub(super) fn counts_votes(group: &Group<'_>, member: &str) -> bool {
    let image = group.image(member);
    let has_others = group.record.members.len() >= 2;
    let can_tell = image.has(Verb::Membership) && !group.is_alone_with(Verb::Membership, member);
    image.manifest.membership.quorum && has_others && can_tell
}

/// Why the engine would have no majority while a member restarts. One of two voters is missed in any case.
pub(super) fn why_quorum_waits(
    group: &Group<'_>,
    list: &MembershipOutput,
    member: &MemberRecord,
) -> Option<String> {
    let voters: Vec<_> = list.members.iter().filter(|known| known.vote).collect();
    let others = voters.iter().filter(|known| !is_same(known, member));
    let up = others.filter(|known| is_up(group, known)).count();
    let (all, majority) = (voters.len(), voters.len() / 2 + 1);
    (all > 2 && up < majority).then(|| {
        format!("only {up} of {all} voters would be up, {majority} are needed. Bring the others back first")
    })
}

/// Whether a voter is known to be up.
fn is_up(group: &Group<'_>, known: &EngineMember) -> bool {
    match &known.id {
        Some(id) => known.up != Some(false) && group.is_running(id),
        None => known.up == Some(true),
    }
}
