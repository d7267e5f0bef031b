//! Determines the zones of members. Some engines store the zone permanently on the volume, so it
//! must be known before the engine first starts. A cluster uses zones from its bootstrap onwards or
//! not at all.

use backlot_api::Reason;

use crate::model::reason::working;
use crate::model::snapshot::{Observed, Question, belongs_to};
use crate::planning::cluster::Group;
use crate::planning::plan::Plan;

/// Whether the database is zone-aware, that is, its first member had an availability zone when the
/// cluster was bootstrapped.
pub(super) fn are_known(group: &Group<'_>) -> bool {
    let own = group.record.bootstrap_member.as_ref();
    let bootstrap_member = own.or_else(|| group.bootstrap_group()?.bootstrap_member.as_ref());
    bootstrap_member.is_some_and(|bootstrap_member| bootstrap_member.zone.is_some())
}

/// Returns the zone of the member's node, or an empty string if the node has none. Returns `None`
/// while the zone is unknown, and adds the query or its error to the plan.
pub(super) fn of(group: &Group<'_>, member: &str, plan: &mut Plan) -> Option<String> {
    let pod = group.snapshot.objects.pod(member);
    let pod = pod.filter(|pod| belongs_to(*pod, &group.desired.cluster_uid))?;
    let node = pod.spec.as_ref()?.node_name.clone()?;
    match group.snapshot.answers.zones.get(&node) {
        Some(Observed::Known(zone)) => return Some(zone.clone()),
        // The node no longer exists, so the pod will be deleted too.
        Some(Observed::Absent) => {}
        Some(Observed::Unknown(why)) => plan.activities.push(working(
            Reason::WaitingForMembers,
            format!("the zone of {node} is not known yet: {why}"),
        )),
        None => plan.questions.push(Question::Zone { node }),
    }
    None
}
