//! Members that are lost with their volume: another one takes their place, where every other member has all
//! data.
//!
//! Invariant: only a claim that the API server does not have proves a loss, or a volume whose node it does not
//! have. Silence of a member or its node does not, and neither does a watch.

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord};
use backlot_standard::manifest::{Elections, Leadership};
use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;

use super::leading::may_vote;
use super::removal;
use crate::model::pods;
use crate::model::reason::{Activity, stuck, working};
use crate::model::snapshot::{Observed, Question};
use crate::planning::cluster::{Group, stays};
use crate::planning::plan::{Event, Plan};

/// Marks a lost member as leaving, one at a time; its number is free when it has left. Tells of those that
/// need a person.
pub(super) fn replace(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    for member in &group.record.members {
        ask_for_node(group, &member.name, plan);
        let name = &member.name;
        let is_staying = next.members.iter().any(|it| it.name == *name && stays(it));
        let Some(loss) = loss(group, member).filter(|_| is_staying) else {
            continue;
        };
        if next.members.iter().any(|it| !stays(it)) {
            // Nothing holds it up but its turn.
            continue;
        }
        let obstacle = why_not(group, next, member).or_else(|| loss.doubt(group, plan));
        if let Some(why) = obstacle {
            plan.activities.push(loss.needs_a_person(name, &why));
        } else {
            removal::mark(group, next, member);
            let message = format!("{name} is lost with its volume; another one takes its place");
            plan.events.push(Event {
                reason: Reason::Replacing,
                message: message.clone(),
            });
            plan.activities.push(working(Reason::Replacing, message));
        }
    }
}

/// Also for one that leaves: what is left of it decides how.
fn ask_for_node(group: &Group<'_>, member: &str, plan: &mut Plan) {
    for volume in group.homeless_volumes(member) {
        if !group.snapshot.answers.homes.contains_key(&volume) {
            plan.questions.push(Question::Home { volume });
        }
    }
}

/// Whether a member's data is gone for good; `Err`: why that is not proven. Asks for the proof.
pub(crate) fn prove_loss(
    group: &Group<'_>,
    member: &MemberRecord,
    plan: &mut Plan,
) -> Result<bool, String> {
    ask_for_node(group, &member.name, plan);
    let Some(loss) = loss(group, member) else {
        return Ok(false);
    };
    loss.doubt(group, plan).map_or(Ok(true), Err)
}

/// What is gone.
enum Loss {
    /// This claim.
    Claim(String),
    /// The node that has the volume.
    Node,
}

fn loss(group: &Group<'_>, member: &MemberRecord) -> Option<Loss> {
    let has_lost_node = || group.has_lost_node(&member.name) == Some(true);
    let claim = group.lost_claim(member).map(Loss::Claim);
    claim.or_else(|| (member.incarnation.is_some() && has_lost_node()).then_some(Loss::Node))
}

impl Loss {
    /// Why it is not proven; asks for the proof.
    fn doubt(&self, group: &Group<'_>, plan: &mut Plan) -> Option<String> {
        let Self::Claim(claim) = self else {
            return None;
        };
        match group.snapshot.answers.claims.get(claim) {
            Some(Observed::Absent) => None,
            Some(Observed::Known(())) => Some("it is there without its labels".to_owned()),
            Some(Observed::Unknown(why)) => Some(why.clone()),
            None => {
                let name = claim.clone();
                plan.questions.push(Question::Claim { name });
                Some("it is looked for".to_owned())
            }
        }
    }

    fn needs_a_person(&self, member: &str, why: &str) -> Activity {
        let (gone, back) = match self {
            Self::Claim(claim) => (format!("claim {claim} of {member} is gone"), "the volume"),
            Self::Node => (
                format!("the node with {member}'s volume is gone"),
                "the node",
            ),
        };
        stuck(
            Reason::VolumeLost,
            format!(
                "{gone}, with its data, and no other member takes its place by itself: {why}. Take {back} \
                 back, or remove the member by one member less, then add one again"
            ),
        )
    }
}

/// Why a lost member is not replaced without a person.
fn why_not(group: &Group<'_>, next: &GroupStatus, lost: &MemberRecord) -> Option<String> {
    if group.image(&lost.name).has(Verb::Rebalance) {
        return Some("only some of the others have copies of what it had".to_owned());
    }
    let is_named = group.wanted.manifest.elections == Elections::Agent
        && group.component.declared.leader != Leadership::None
        && group.record.lease_milliseconds.is_none();
    if is_named {
        return Some("nobody knows whether the others have its newest data".to_owned());
    }
    let pod = group.snapshot.objects.pod(&lost.name);
    if pod.is_some_and(pods::has_node) || group.status(&lost.name).is_some() {
        return Some("its pod is still there".to_owned());
    }
    let is_elected = group.record.lease_milliseconds.is_some();
    if is_elected && !may_vote(group, &lost.name) && group.acting_leader().is_some() {
        // Nobody counts on it any more.
        return None;
    }
    let others = || {
        let members = next.members.iter();
        members.filter(|member| !group.has_lost_volume(member))
    };
    let is_well = |member: &&MemberRecord| {
        member.state == MemberState::Joined && group.is_healthy(&member.name)
    };
    if others().count() < 2 || others().count() * 2 <= next.members.len() {
        let members = next.members.iter();
        let too = members.filter(|it| it.name != lost.name && group.has_lost_volume(it));
        let too: Vec<_> = too.map(|member| member.name.as_str()).collect();
        return Some(match &too[..] {
            [] => "too few others have its data".to_owned(),
            _ => format!("also lost: {}; too few are left", too.join(", ")),
        });
    }
    if let Some(other) = others().find(|member| !is_well(member)) {
        return Some(format!("{} must be healthy first", other.name));
    }
    removal::why_it_stays(group, lost)
}
