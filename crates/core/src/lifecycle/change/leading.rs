//! Who leads (`elections: agent`). Where members elect, what they say. Else the founder, until its volume
//! is lost or the database is taken back; then the member with the newest data.
//!
//! An old record of who led is never obeyed by itself: it may be older than the data.

use std::cmp::Reverse;

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord};
use backlot_standard::manifest::{Elections, Leadership};
use backlot_standard::request::MemberState;
use backlot_standard::result::DataState;
use backlot_standard::status::{EnginePhase, MemberStatus};

use super::Progress;
use crate::lifecycle::adoption::has_older_volume;
use crate::model::pods;
use crate::model::reason::{Activity, stuck, working};
use crate::model::snapshot::Observed;
use crate::planning::cluster::Group;
use crate::planning::plan::{Event, Plan};
use crate::records::bootstrap_record;

/// The lease that the leader has applied.
fn reported_lease(group: &Group<'_>) -> Option<u64> {
    let leader = group.status(&group.acting_leader()?)?;
    leader.election.as_ref()?.lease_milliseconds
}

/// Names a leader when there is none. Busy until then.
pub(super) fn lead(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    let is_ours = group.wanted.manifest.elections == Elections::Agent
        && group.component.declared.leader != Leadership::None;
    let elects = group.record.lease_milliseconds.is_some();
    if elects {
        tell_of_promises(group, plan);
        next.lease_milliseconds = reported_lease(group).or(next.lease_milliseconds);
    }
    if !is_ours || elects || group.record.leader.is_some() {
        return Progress::Settled;
    }
    let voters: Vec<_> = (group.record.members.iter())
        .filter(|member| may_have_data(group, member))
        .collect();
    let heard: Vec<_> = voters
        .iter()
        .filter(|member| group.is_running(&member.name))
        .filter_map(|member| Some((*member, group.status(&member.name)?)))
        .filter(|(_, status)| status.role.is_some())
        .collect();
    let recorded = recorded_leader(group);
    let is_voter = |name: &String| voters.iter().any(|member| member.name == *name);
    if let Some(former) = recorded.as_ref().filter(|former| !is_voter(former))
        && may_take_writes(group, former)
    {
        plan.activities.push(waits_for_former(former));
        return Progress::Busy;
    }
    let newest = heard.iter().max_by_key(|(member, status)| {
        let is_recorded = recorded.as_deref() == Some(&member.name);
        (
            takes_writes(status),
            status.role.as_ref().and_then(|role| role.term),
            position(status),
            is_recorded,
            Reverse(member.ordinal),
        )
    });
    let (all, majority) = (heard.len() == voters.len(), heard.len() * 2 > voters.len());
    match newest.map(|(member, _)| member) {
        // One that is not heard of could have newer data, unless it is the recorded leader itself
        // that is ahead of a majority.
        Some(member) if all || (majority && recorded.as_ref() == Some(&member.name)) => {
            let message = format!("{} has the newest data and leads", member.name);
            next.leader = Some(member.name.clone());
            next.epoch = group.record.epoch + 1;
            plan.events.push(Event {
                reason: Reason::LeaderAssigned,
                message: message.clone(),
            });
            plan.activities
                .push(working(Reason::LeaderAssigned, message));
        }
        Some(_) | None => {
            let is_silent =
                |member: &&&MemberRecord| !heard.iter().any(|(known, _)| known.name == member.name);
            let silent = voters
                .iter()
                .find(is_silent)
                .map(|member| member.name.as_str());
            plan.activities.push(working(
                Reason::WaitingForMembers,
                format!(
                    "who leads is decided when {} answers: it may have the newest data",
                    silent.unwrap_or("a member")
                ),
            ));
        }
    }
    Progress::Busy
}

/// Takes note of who won the newest election.
pub(super) fn note_election(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    if group.record.lease_milliseconds.is_none() {
        return;
    }
    let members = group.record.members.iter();
    let known = members.filter_map(|member| group.status(&member.name)?.election.as_ref());
    let Some(newest) = known.max_by_key(|election| election.term) else {
        return;
    };
    if newest.term <= next.epoch {
        return;
    }
    if next.leader.as_ref() != Some(&newest.leader) {
        plan.events.push(Event {
            reason: Reason::LeaderElected,
            message: format!("{} leads since election {}", newest.leader, newest.term),
        });
    }
    next.leader = Some(newest.leader.clone());
    next.epoch = newest.term;
}

/// Tells until as many members vote as shall, and writes are as durable as wanted: so long fewer copies of a
/// write are waited for.
fn tell_of_promises(group: &Group<'_>, plan: &mut Plan) {
    let leader = group.record.leader.as_deref().unwrap_or_default();
    let Some(status) = group.status(leader).filter(|_| group.record.bootstrapped) else {
        return;
    };
    let members = group.record.members.iter();
    let stay =
        members.filter(|member| !matches!(member.state, MemberState::Leaving | MemberState::Dead));
    // An even number would be worse than one less.
    let wanted = stay.count().saturating_sub(1) / 2 * 2 + 1;
    if let Some(vote) = status
        .election
        .as_ref()
        .map(|election| election.voters.len())
        && vote < wanted
    {
        let message = format!("{vote} of {wanted} members vote; the others catch up first");
        plan.activities.push(working(Reason::VotesMissing, message));
    }
    if let (Some(level), Some(wanted)) = (status.config.durability, group.wanted.durability)
        && level != wanted
    {
        let message =
            format!("writes are {level:?} until a majority has everything, then {wanted:?}");
        plan.activities
            .push(working(Reason::DurabilityPending, message));
    }
}

/// Whether a member still votes, or may: only the leader's word that it does not is proof.
pub(super) fn may_vote(group: &Group<'_>, member: &str) -> bool {
    let leader = group.record.leader.as_deref();
    let word = leader.and_then(|leader| group.status(leader)?.election.as_ref());
    let is_free = word.is_some_and(|election| {
        Some(election.leader.as_str()) == leader
            && !election.voters.iter().any(|voter| voter == member)
    });
    group.record.lease_milliseconds.is_some() && !is_free
}

/// Whether a member's data counts when a leader is named: also one that is taken back and not known to
/// have joined may hold the newest.
fn may_have_data(group: &Group<'_>, member: &MemberRecord) -> bool {
    // One that says that its volume is empty waits to be admitted, and so for a leader.
    let is_empty = group.status(&member.name).is_some_and(|status| {
        status.data == Some(DataState::Fresh) && status.engine.phase == EnginePhase::Waiting
    });
    let is_old = || has_older_volume(group.snapshot, &group.wanted.manifest, &member.name);
    let has_joined = member.state == MemberState::Joined || (!is_empty && is_old());
    has_joined && !group.has_lost_volume(member)
}

fn waits_for_former(leader: &str) -> Activity {
    stuck(
        Reason::WaitingForMembers,
        format!(
            "{leader} led and may still take writes: another one leads when its pod is gone. If its \
             node is lost, make sure that the machine is off and stays off, then delete the pod by force"
        ),
    )
}

/// Whether a member's engine may take writes now: its pod has started, and its agent does not deny it.
fn may_take_writes(group: &Group<'_>, name: &str) -> bool {
    let agent = group.snapshot.agents.get(name).and_then(Observed::known);
    let pod = group.snapshot.objects.pod(name);
    pod.is_some_and(pods::has_started) && agent.is_none_or(takes_writes)
}

fn takes_writes(status: &MemberStatus) -> bool {
    status.role.as_ref().is_some_and(|role| role.writable)
}

/// How new a member's data is within its term; a member that does not say counts as oldest.
fn position(status: &MemberStatus) -> Option<u64> {
    Some(status.role.as_ref()?.position.as_ref()?.offset)
}

fn recorded_leader(group: &Group<'_>) -> Option<String> {
    let record = bootstrap_record::read(group.snapshot).ok()??;
    let own = record.groups.into_iter().find(|known| {
        known.component == group.record.component && known.shard == group.record.shard
    });
    own?.leader
}
