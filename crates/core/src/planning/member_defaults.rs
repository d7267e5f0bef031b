//! How changed pod defaults reach existing members without causing an outage.

use backlot_api::Reason;
use backlot_api::database::{MemberRecord, Revision};
use k8s_openapi::api::core::v1::Pod;

use crate::model::reason::stuck;
use crate::model::snapshot::{Observed, Question};
use crate::model::{names, pods};
use crate::planning::cluster::Group;
use crate::planning::plan::Plan;
use crate::planning::volume_locality;

/// Whether to recreate a pod that has never started, because its outdated pod defaults or operator
/// image may be what prevents it from starting.
pub(crate) fn needs_new_pod(group: &Group<'_>, member: &MemberRecord, pod: &Pod) -> bool {
    if pods::has_started(pod) || group.may_be_needed(member) {
        return false;
    }
    if pods::has_other_agent(pod, &group.snapshot.operator.agent_image) {
        return true;
    }
    let platform = &group.snapshot.operator.platform;
    group
        .revision_of(member)
        .and_then(|revision| group.snapshot.images.get(&revision.image))
        .is_some_and(|image| !platform.is_applied_to(pod, &image.pull_secrets))
}

/// Whether the default node selector applies to a member's next pod. It does not if no selected
/// node can mount the member's volumes, because the pod could never be scheduled. `None` while that
/// is unknown.
pub(crate) fn use_default_nodes(
    group: &Group<'_>,
    member: &MemberRecord,
    revision: &Revision,
    plan: &mut Plan,
) -> Option<bool> {
    let snapshot = group.snapshot;
    let selector = &snapshot.operator.platform.pod_defaults.node_selector;
    // With a selector in the spec, `answers.reaches` refers to that one.
    let has_own = !group.component.placement.node_selector.is_empty()
        || !revision.placement.node_selector.is_empty();
    if selector.is_empty() || has_own {
        return Some(false);
    }
    let volumes = names::claims(&group.desired.manifest, &member.name)
        .into_values()
        .filter_map(|claim| {
            snapshot
                .objects
                .claim(&claim)?
                .spec
                .as_ref()?
                .volume_name
                .clone()
        });
    let mut decision = Some(true);
    for volume in volumes {
        match snapshot.answers.reaches.get(&volume) {
            Some(Observed::Known(())) => continue,
            Some(Observed::Absent) => return Some(false),
            Some(Observed::Unknown(error)) => {
                let name = &member.name;
                let message = format!(
                    "pod {name}: cannot determine which nodes can mount volume {volume}, retrying: {error}"
                );
                plan.activities.push(stuck(Reason::PodNotStarting, message));
            }
            None => plan.questions.push(Question::Reach {
                volume,
                selector: volume_locality::label_selector(selector),
            }),
        }
        decision = None;
    }
    decision
}
