//! Replaces members whose volume is lost, if every other member has a full copy of the data.
//!
//! Invariant: a loss is proven only by the API server confirming that the claim, or the node of its
//! volume, does not exist. An unreachable member or node is no proof, and neither is a watch cache.

use backlot_api::Reason;
use backlot_api::database::{ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::manifest::{Elections, Leadership};
use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;

use super::leading::may_vote;
use super::{moving, removal};
use crate::model::pods;
use crate::model::reason::{Activity, stuck, working};
use crate::model::snapshot::{Observed, Question};
use crate::planning::cluster::{Group, stays};
use crate::planning::plan::{Event, Plan};

/// Starts removing members whose data is permanently lost, one at a time, so that new members can
/// replace them. Reports losses that require manual intervention.
pub(super) fn replace(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    for member in &group.record.members {
        query_volume_nodes(group, &member.name, plan);
        let name = &member.name;
        let is_staying = next.members.iter().any(|it| it.name == *name && stays(it));
        let Some(loss) = loss(group, member).filter(|_| is_staying) else {
            continue;
        };
        if next.members.iter().any(|it| !stays(it)) {
            // Another member is leaving. This replacement only has to wait for its turn.
            continue;
        }
        let obstacle = replacement_blocker(group, next, member).or_else(|| {
            loss.unconfirmed_reason(group, plan)
                .map(|why| why.to_string())
        });
        if let Some(why) = obstacle {
            plan.activities
                .push(loss.manual_intervention(group, member, &why));
        } else {
            removal::mark(group, next, member);
            let message = format!("{name} lost its volume and is being replaced");
            plan.events.push(Event {
                reason: Reason::Replacing,
                message: message.clone(),
            });
            plan.activities.push(working(Reason::Replacing, message));
        }
    }
}

/// Queries whether the nodes of a member's volumes still exist. Leaving members are included,
/// because the result determines how they are removed.
fn query_volume_nodes(group: &Group<'_>, member: &str, plan: &mut Plan) {
    for volume in group.unschedulable_volumes(member) {
        if !group.snapshot.answers.volume_nodes.contains_key(&volume) {
            plan.questions.push(Question::Home { volume });
        }
    }
}

/// Whether a member's data is permanently lost. Adds the necessary queries to the plan.
///
/// # Errors
/// Returns the reason if the data appears to be lost but the loss is not confirmed.
pub(crate) fn prove_loss(
    group: &Group<'_>,
    member: &MemberRecord,
    plan: &mut Plan,
) -> Result<bool, UnconfirmedLoss> {
    query_volume_nodes(group, &member.name, plan);
    let Some(loss) = loss(group, member) else {
        return Ok(false);
    };
    loss.unconfirmed_reason(group, plan).map_or(Ok(true), Err)
}

/// Why the apparent loss of a volume is not confirmed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnconfirmedLoss {
    #[error("the member's volume claim still exists, but has lost its Backlot labels")]
    ClaimUnlabeled,
    #[error("the operator is still checking whether the member's volume claim exists")]
    QueryPending,
    #[error("{0}")]
    QueryFailed(String),
}

/// The missing object that caused the loss of a volume.
enum Loss {
    /// The member's PersistentVolumeClaim with this name no longer exists.
    Claim(String),
    /// The node that held the member's local volume no longer exists.
    Node,
}

fn loss(group: &Group<'_>, member: &MemberRecord) -> Option<Loss> {
    let has_lost_node = || group.has_lost_node(&member.name) == Some(true);
    let claim = group.lost_claim(member).map(Loss::Claim);
    claim.or_else(|| (member.incarnation.is_some() && has_lost_node()).then_some(Loss::Node))
}

impl Loss {
    /// Returns the reason why the loss of a member's volume is not confirmed. Adds the necessary
    /// query to the plan.
    fn unconfirmed_reason(&self, group: &Group<'_>, plan: &mut Plan) -> Option<UnconfirmedLoss> {
        let Self::Claim(claim) = self else {
            return None;
        };
        match group.snapshot.answers.claims.get(claim) {
            Some(Observed::Absent) => None,
            Some(Observed::Known(())) => Some(UnconfirmedLoss::ClaimUnlabeled),
            Some(Observed::Unknown(why)) => Some(UnconfirmedLoss::QueryFailed(why.clone())),
            None => {
                let name = claim.clone();
                plan.questions.push(Question::Claim { name });
                Some(UnconfirmedLoss::QueryPending)
            }
        }
    }

    fn manual_intervention(&self, group: &Group<'_>, lost: &MemberRecord, why: &str) -> Activity {
        let member = &lost.name;
        let (gone, object) = match self {
            Self::Claim(claim) => (
                format!("volume claim {claim} of {member} was deleted"),
                "the volume",
            ),
            Self::Node => (
                format!("the node with {member}'s volume was deleted"),
                "the node",
            ),
        };
        let remedy = manual_remedy(group, lost);
        stuck(
            Reason::VolumeLost,
            format!(
                "{gone}, along with the member's data. The member cannot be replaced \
                 automatically: {why}. Recover {object}, or {remedy}"
            ),
        )
    }
}

/// Describes how a user can continue without the volume of a lost member.
fn manual_remedy(group: &Group<'_>, lost: &MemberRecord) -> String {
    let members = group.record.members.iter();
    let (all_lost, survivors): (Vec<_>, Vec<_>) = members
        .filter(|member| member.state == MemberState::Joined)
        .partition(|member| group.has_lost_volume(member));
    // Not every member votes, so a healthy survivor shows that there still is a quorum.
    let lacks_quorum =
        survivors.len() <= all_lost.len() && !survivors.iter().any(|it| group.is_healthy(&it.name));
    let (database, namespace) = (&group.desired.name, &group.desired.namespace);
    let component = &group.record.component;
    let is_optional_pool =
        group.component.declared.members.min == 0 && group.desired.root(component) != component;
    if survivors.is_empty() && is_optional_pool {
        format!(
            "set the members of {component} in spec.components to 0 and then back. Data that only \
             {component} held is then lost, and must be restored from a backup"
        )
    } else if survivors.is_empty() || lacks_quorum && group.desired.manifest.membership.quorum {
        "restore a backup into a new Database".to_owned()
    } else if lacks_quorum && group.record.lease_milliseconds.is_some() {
        "create a DatabaseOperation with spec.recoverQuorum".to_owned()
    } else if group.is_leader(&lost.name) {
        // A leader cannot be rebuilt while it is unhealthy.
        "scale down by one member and then scale up again. To scale down to two members, first \
         remove spec.durability if it is Quorum"
            .to_owned()
    } else if group.change(ChangeKind::Rebuild, &lost.name).is_some() {
        let why = moving::unhealthy_removal_blocker(group, lost);
        let why = why.map_or_else(String::new, |why| format!(": {why}"));
        format!("wait for the requested rebuild{why}")
    } else {
        let member = &lost.name;
        format!("run kubectl backlot rebuild {database} {member} -n {namespace}")
    }
}

/// Returns the reason why a lost member cannot be replaced automatically.
fn replacement_blocker(
    group: &Group<'_>,
    next: &GroupStatus,
    lost: &MemberRecord,
) -> Option<String> {
    if group.image(&lost.name).has(Verb::Rebalance) {
        return Some("the member's data is not replicated to every other member".to_owned());
    }
    let has_assigned_leader = group.desired.manifest.elections == Elections::Agent
        && group.component.declared.leader != Leadership::None
        && group.record.lease_milliseconds.is_none();
    if has_assigned_leader {
        return Some("the other members may not have the lost member's newest data".to_owned());
    }
    let pod = group.snapshot.objects.pod(&lost.name);
    if pod.is_some_and(pods::has_node) || group.status(&lost.name).is_some() {
        return Some("the member's pod still exists".to_owned());
    }
    let is_elected = group.record.lease_milliseconds.is_some();
    if is_elected && !may_vote(group, &lost.name) && group.acting_leader().is_some() {
        // The member no longer counts towards the quorum.
        return None;
    }
    // A member that has not joined is no copy of the data. It is not awaited either, because some
    // engines admit no member while another is down.
    let (all_lost, mut others): (Vec<_>, Vec<_>) =
        (next.members.iter()).partition(|member| group.has_lost_volume(member));
    others.retain(|member| member.state == MemberState::Joined);
    if others.len() < 2 || others.len() <= all_lost.len() {
        let names = all_lost.iter().map(|member| member.name.as_str());
        let also_lost: Vec<_> = names.filter(|name| *name != lost.name).collect();
        return Some(match &also_lost[..] {
            [] => "too few other members have a copy of this member's data".to_owned(),
            _ => format!(
                "other members' volumes are also lost: {}; too few copies of the data are left",
                also_lost.join(", ")
            ),
        });
    }
    if let Some(other) = others.iter().find(|member| !group.is_healthy(&member.name)) {
        return Some(format!("{} must be healthy first", other.name));
    }
    removal::join_blocker(group, lost).or_else(|| removal::removal_blocker(group, lost))
}
