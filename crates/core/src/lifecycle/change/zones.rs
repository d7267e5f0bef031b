//! Zones of members. Some engines write them into their volumes for ever: a member's zone is known before its engine
//! first starts, and a cluster has zones from its founding on, or never.

use backlot_api::Reason;

use crate::model::reason::working;
use crate::model::snapshot::{Observed, Question, belongs_to};
use crate::planning::cluster::Group;
use crate::planning::plan::Plan;

/// Whether the cluster that the group is part of was founded in a zone.
pub(super) fn are_known(group: &Group<'_>) -> bool {
    let own = group.record.bootstrap_member.as_ref();
    let founder = own.or_else(|| group.founding_group()?.bootstrap_member.as_ref());
    founder.is_some_and(|founder| founder.zone.is_some())
}

/// The zone of the node that has a member's pod, empty where nodes have none. Nothing while it is not known: it is asked
/// for, and tells of what stands in the way.
pub(super) fn of(group: &Group<'_>, member: &str, plan: &mut Plan) -> Option<String> {
    let pod = group.snapshot.objects.pod(member);
    let pod = pod.filter(|pod| belongs_to(*pod, &group.wanted.cluster_uid))?;
    let node = pod.spec.as_ref()?.node_name.clone()?;
    match group.snapshot.answers.zones.get(&node) {
        Some(Observed::Known(zone)) => return Some(zone.clone()),
        // The pod goes with its node.
        Some(Observed::Absent) => {}
        Some(Observed::Unknown(why)) => plan.activities.push(working(
            Reason::WaitingForMembers,
            format!("the zone of {node} is not known yet: {why}"),
        )),
        None => plan.questions.push(Question::Zone { node }),
    }
    None
}
