//! Reads the engine's own member list to confirm that a member has left and that a quorum remains.
//!
//! Invariant: a removal is never confirmed by a single member if a second member can be queried.

use backlot_api::database::{ChangeKind, MemberRecord};
use backlot_standard::request::MemberState;
use backlot_standard::result::{EngineMember, MembershipOutput};
use backlot_standard::verb::{RunsOn, Verb};

use super::joining::is_in_progress;
use crate::model::snapshot::{Observed, Question};
use crate::planning::cluster::Group;

/// Number of members to query for the engine's member list, so that their lists can be compared.
/// Applies only if the list need not come from a specific member.
const WITNESSES: usize = 2;

/// The reason why the member list is not available.
pub(super) enum ListError {
    /// The engine's member list is not known yet. The operator must first run the contained
    /// queries.
    Query(Vec<Question>),
    /// The engine's member list cannot be read, for the given reason.
    Unavailable(String),
}

/// Why the queried members provided no usable list of the engine's members.
#[derive(Debug, thiserror::Error)]
enum WitnessError {
    #[error("no other member is responding")]
    NoneResponding,
    #[error("{0} does not list itself as a member of the cluster")]
    OmitsItself(String),
    #[error("{0} did not respond")]
    NoResponse(String),
    #[error("{0}")]
    QueryFailed(String),
}

/// Returns the engine's member list as seen by the remaining members, the leader's list first. The
/// result is empty if the image cannot report its membership.
///
/// # Errors
/// Fails if members must be queried first or do not return a valid list.
pub(super) fn read(group: &Group<'_>, subject: &str) -> Result<Vec<MembershipOutput>, ListError> {
    let image = group.image(subject);
    let can_report = |member: &String| group.image(member).has(Verb::Membership);
    let leader = group.acting_leader();
    let witnesses: Vec<String> = match image.rule(Verb::Membership).runs_on {
        _ if !image.has(Verb::Membership) || group.others_lack_verb(Verb::Membership, subject) => {
            return Ok(vec![]);
        }
        RunsOn::Leader if leader.as_ref().is_some_and(|leader| !can_report(leader)) => {
            return Ok(vec![]);
        }
        RunsOn::Leader => leader.into_iter().collect(),
        RunsOn::Self_ | RunsOn::Survivor | RunsOn::Any | RunsOn::Every => {
            let survivors = group.survivors(subject).into_iter();
            let survivors = survivors.filter(|member| can_report(&member.name));
            let survivors = survivors.take(WITNESSES);
            survivors.map(|member| member.name.clone()).collect()
        }
    };
    let unavailable = |why: WitnessError| {
        let message = format!("the engine's member list cannot be read ({why})");
        ListError::Unavailable(message)
    };
    if witnesses.is_empty() {
        return Err(unavailable(WitnessError::NoneResponding));
    }
    let (mut lists, mut questions) = (vec![], vec![]);
    for member in witnesses {
        match group.snapshot.answers.memberships.get(&member) {
            Some(answer) => lists.push(list_of(&member, answer)),
            None => questions.push(Question::Membership { member }),
        }
    }
    if !questions.is_empty() {
        return Err(ListError::Query(questions));
    }
    let lists = lists.into_iter().collect::<Result<_, WitnessError>>();
    lists.map_err(unavailable)
}

fn list_of(
    witness: &str,
    answer: &Observed<MembershipOutput>,
) -> Result<MembershipOutput, WitnessError> {
    let lists_itself = |list: &MembershipOutput| {
        let mut members = list.members.iter();
        members.any(|known| known.id.as_deref() == Some(witness))
    };
    match answer {
        Observed::Known(list) if lists_itself(list) => Ok(list.clone()),
        // A list that omits the reporting member, in particular an empty list, proves nothing.
        Observed::Known(_) => Err(WitnessError::OmitsItself(witness.to_owned())),
        Observed::Absent => Err(WitnessError::NoResponse(witness.to_owned())),
        Observed::Unknown(why) => Err(WitnessError::QueryFailed(why.clone())),
    }
}

/// Whether the engine's member list contains the member.
pub(super) fn names(list: &MembershipOutput, member: &MemberRecord) -> bool {
    list.members.iter().any(|known| is_same(known, member))
}

fn is_same(known: &EngineMember, member: &MemberRecord) -> bool {
    known.id.as_deref() == Some(&member.name)
        || member.engine_id.as_deref() == Some(known.engine_id.as_str())
}

/// Returns the reason why a member's absence from the engine's member list does not prove that it
/// has left: the list has an unidentified entry, or the member's join is still running.
pub(super) fn why_unproven(
    group: &Group<'_>,
    list: &MembershipOutput,
    member: &MemberRecord,
) -> Option<String> {
    let is_unidentified = |known: &&EngineMember| known.id.is_none() && member.engine_id.is_none();
    if let Some(unidentified) = list.members.iter().find(is_unidentified) {
        let id = &unidentified.engine_id;
        return Some(format!(
            "the engine's member list contains {id}, which cannot be matched to a member of \
             this Database"
        ));
    }
    let join = group.change(ChangeKind::Join, &member.name)?;
    is_in_progress(group, join).then(|| "the member is still being added to the cluster".to_owned())
}

/// Returns a message if the remaining voters in the engine's list would have no quorum. A voter
/// whose state is unknown counts as down.
pub(super) fn removal_quorum_blocker(group: &Group<'_>, list: &MembershipOutput) -> Option<String> {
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
            "only {up} of the {} remaining voters are up, but a quorum requires {majority}. Recover the \
             other members first",
            remaining.len()
        )
    })
}

/// Whether the operator must check that the other voters still form a quorum before it restarts the
/// member.
pub(super) fn counts_votes(group: &Group<'_>, member: &str) -> bool {
    let image = group.image(member);
    let has_others = group.record.members.len() >= 2;
    let can_report =
        image.has(Verb::Membership) && !group.others_lack_verb(Verb::Membership, member);
    image.manifest.membership.quorum && has_others && can_report
}

/// Returns a message if the engine would lose its quorum while the member restarts. With two voters
/// or fewer the loss is unavoidable, so the restart is allowed.
pub(super) fn restart_quorum_blocker(
    group: &Group<'_>,
    list: &MembershipOutput,
    member: &MemberRecord,
) -> Option<String> {
    let voters: Vec<_> = list.members.iter().filter(|known| known.vote).collect();
    let others = voters.iter().filter(|known| !is_same(known, member));
    let up = others.filter(|known| is_up(group, known)).count();
    let (all, majority) = (voters.len(), voters.len() / 2 + 1);
    (all > 2 && up < majority).then(|| {
        format!(
            "only {up} of {all} voters would be up, but a quorum requires {majority}. Recover the other \
             members first"
        )
    })
}

/// Whether a voting member from the engine's member list is known to be up.
fn is_up(group: &Group<'_>, known: &EngineMember) -> bool {
    match &known.id {
        Some(id) => known.up != Some(false) && group.is_running(id),
        None => known.up == Some(true),
    }
}
