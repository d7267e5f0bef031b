//! Queries about a pod: its revision, whether it has started, and what prevents it from running.

use backlot_api::Reason;
use backlot_api::labels;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated, Pod};
use kube::ResourceExt;

use crate::model::reason::{Activity, stuck};
use crate::model::snapshot::label;

/// Name of the main container of member and inspection pods. Webhooks can add others in any
/// position.
pub const ENGINE_CONTAINER: &str = "engine";
/// Name of the main container of backup, restore and data masking pods.
pub const MOVER_CONTAINER: &str = "mover";
/// Name of the init container that Velero adds to a pod for a file-system restore.
pub(crate) const VELERO_CONTAINER: &str = "restore-wait";
/// Number of a group's first pod revision. Also assumed for pods without a revision label.
const FIRST_REVISION: u32 = 1;
/// Revision label of a pod during an in-place resize. It never equals a desired revision.
pub const BETWEEN_REVISIONS: u32 = 0;
/// Seconds that a new pod has for volume binding and scheduling before problems are reported.
const PLACEMENT_GRACE_SECONDS: i64 = 10;
/// Seconds in which a scheduler assigns a node or reports why it cannot, including volume
/// provisioning.
const SCHEDULING_TIMEOUT_SECONDS: i64 = 120;
/// Seconds after the grace period before a terminating pod is reported as stuck.
const TERMINATION_MARGIN_SECONDS: i64 = 60;

/// Number of the revision (version of the pod configuration) that a pod was created from.
pub fn revision(pod: &Pod) -> u32 {
    let number = label(pod, labels::REVISION).and_then(|number| number.parse().ok());
    number.unwrap_or(FIRST_REVISION)
}

/// Image of the engine's container.
pub(crate) fn image(pod: &Pod) -> Option<&String> {
    let mut containers = pod.spec.as_ref()?.containers.iter();
    containers
        .find(|it| it.name == ENGINE_CONTAINER)?
        .image
        .as_ref()
}

/// Whether a pod was created with an agent from an operator image other than `image`.
pub fn has_other_agent(pod: &Pod, image: &str) -> bool {
    pod.annotations()
        .get(labels::AGENT)
        .is_some_and(|it| it != image)
}

/// How a container ended. The pod's phase does not show this while an injected sidecar runs.
pub fn termination<'a>(pod: &'a Pod, container: &str) -> Option<&'a ContainerStateTerminated> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    containers
        .find(|it| it.name == container)?
        .state
        .as_ref()?
        .terminated
        .as_ref()
}

/// Whether the work of a backup or restore pod (a mover) has ended, successfully or not.
pub fn has_mover_ended(pod: &Pod) -> bool {
    has_ended(pod) || termination(pod, MOVER_CONTAINER).is_some()
}

/// Whether the engine's container has ever started in this pod.
pub(crate) fn has_started(pod: &Pod) -> bool {
    let Some(status) = &pod.status else {
        return false;
    };
    let Some(containers) = &status.container_statuses else {
        return status.pod_ip.is_some();
    };
    let engine = containers.iter().find(|it| it.name == ENGINE_CONTAINER);
    engine.is_some_and(|container| {
        let has_run =
            |state: &ContainerState| state.running.is_some() || state.terminated.is_some();
        container.restart_count > 0 || container.state.as_ref().is_some_and(has_run)
    })
}

/// Whether a file-system restore of Velero has yet to fill the pod's volumes. Velero adds an init
/// container that waits for the files, and a replacement pod would start without them.
pub(crate) fn awaits_restored_files(pod: &Pod) -> bool {
    let mut containers = pod
        .spec
        .iter()
        .flat_map(|it| it.init_containers.iter().flatten());
    let statuses = pod
        .status
        .iter()
        .flat_map(|it| it.init_container_statuses.iter().flatten());
    let has_finished = statuses
        .filter(|it| it.name == VELERO_CONTAINER)
        .filter_map(|it| it.state.as_ref()?.terminated.as_ref())
        .any(|it| it.exit_code == 0);
    // The pod keeps that container, and its status can be lost after the engine has run.
    containers.any(|it| it.name == VELERO_CONTAINER) && !has_finished && !has_started(pod)
}

/// Whether a pod is in a terminal phase, as after an eviction. Such a pod still reports its former
/// IP address.
pub(crate) fn has_ended(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Failed" | "Succeeded"))
}

/// Reports a pod that is stuck terminating. `deletionTimestamp` is the end of the grace period.
pub(crate) fn stuck_terminating(pod: &Pod, now: Timestamp) -> Option<Activity> {
    let due = pod.metadata.deletion_timestamp.as_ref()?.0.as_second();
    let spec = pod.spec.as_ref();
    let node = spec.and_then(|spec| spec.node_name.as_deref());
    let node = node.map_or("its node".to_owned(), |node| format!("node {node}"));
    (now.as_second() > due + TERMINATION_MARGIN_SECONDS).then(|| {
        stuck(
            Reason::PodTerminating,
            format!(
                "pod {} is stuck terminating: {node} is unreachable or cannot stop it. If that \
                 machine is permanently lost, make sure that it stays powered off; then delete its Node \
                 object, or taint it node.kubernetes.io/out-of-service",
                pod.name_any()
            ),
        )
    })
}

/// Whether a pod is unready although its kubelet last reported ready containers, as on an
/// unreachable node.
pub(crate) fn has_stale_status(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|it| it.conditions.iter().flatten());
    conditions
        .clone()
        .any(|it| it.type_ == "Ready" && it.status != "True")
        && conditions.any(|it| it.type_ == "ContainersReady" && it.status == "True")
}

/// Returns the problem that prevents a pod from running, as the scheduler or kubelet reports it.
pub fn startup_problem(pod: &Pod) -> Option<String> {
    if let Some(message) = unschedulable(pod) {
        return Some(message);
    }
    let status = pod.status.as_ref()?;
    let containers = status.container_statuses.iter().flatten();
    let all = status
        .init_container_statuses
        .iter()
        .flatten()
        .chain(containers);
    let mut waiting = all.filter_map(|container| container.state.as_ref()?.waiting.as_ref());
    let is_normal = |reason: Option<&str>| {
        matches!(reason, None | Some("ContainerCreating" | "PodInitializing"))
    };
    let waiting = waiting.find(|waiting| !is_normal(waiting.reason.as_deref()))?;
    let reason = waiting.reason.clone().unwrap_or_default();
    let message = waiting.message.as_deref().unwrap_or_default();
    let is_pull_error = matches!(&*reason, "ErrImagePull" | "ImagePullBackOff");
    let hint = pull_secret_hint(pod).filter(|_| is_pull_error);
    Some(format!("{reason}: {message}{}", hint.unwrap_or_default()))
}

/// Returns a hint to check the pod's image pull Secrets. The kubelet skips a missing Secret, so the
/// pod's status shows only the registry's error.
fn pull_secret_hint(pod: &Pod) -> Option<String> {
    let secrets = pod.spec.as_ref()?.image_pull_secrets.as_ref()?;
    let names: Vec<_> = secrets.iter().map(|secret| &*secret.name).collect();
    let (names, namespace) = (names.join(", "), pod.namespace()?);
    (!names.is_empty()).then(|| {
        format!(
            ". Check that each pull Secret ({names}) exists in namespace {namespace} and is valid"
        )
    })
}

/// Returns the problem that prevents a pod from running. New pods are exempt because volume binding
/// and scheduling take a few seconds.
pub(crate) fn persistent_startup_problem(pod: &Pod, now: Timestamp) -> Option<String> {
    let created = pod.metadata.creation_timestamp.as_ref();
    // The age is negative if the operator's clock is behind.
    let is_new = created.is_some_and(|created| {
        (0..PLACEMENT_GRACE_SECONDS).contains(&(now.as_second() - created.0.as_second()))
    });
    let reported = startup_problem(pod).filter(|_| !is_new);
    reported.or_else(|| ignored_by_scheduler(pod, now))
}

/// Reports a pod that stays pending without an error, because its scheduler is not running or it
/// has a scheduling gate.
fn ignored_by_scheduler(pod: &Pod, now: Timestamp) -> Option<String> {
    let age = now.as_second() - pod.creation_timestamp()?.0.as_second();
    let scheduler = pod.spec.as_ref()?.scheduler_name.as_ref()?;
    (!has_node(pod) && !has_started(pod) && age >= SCHEDULING_TIMEOUT_SECONDS).then(|| {
        format!(
            "scheduler {scheduler} has not assigned a node. Check that the scheduler runs, that the \
             pod has no scheduling gates, and that its claims are bound"
        )
    })
}

/// Whether the pod is assigned to a node, so that its containers may be running.
pub(crate) fn has_node(pod: &Pod) -> bool {
    pod.spec
        .as_ref()
        .is_some_and(|spec| spec.node_name.is_some())
}

/// Returns the scheduler's message if the pod is unschedulable.
pub(crate) fn unschedulable(pod: &Pod) -> Option<String> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let condition = conditions.find(|condition| {
        condition.type_ == "PodScheduled"
            && condition.status == "False"
            && condition.reason.as_deref() == Some("Unschedulable")
    })?;
    Some(condition.message.clone().unwrap_or_default())
}

/// Whether the pod's `Ready` condition is `True`.
pub fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// The primary IP address of a pod. Returns `None` for a deleted or terminated pod, whose address
/// may have been reassigned.
pub(crate) fn address(pod: &Pod) -> Option<&str> {
    let runs = pod.metadata.deletion_timestamp.is_none() && !has_ended(pod);
    pod.status.as_ref()?.pod_ip.as_deref().filter(|_| runs)
}

/// Every address of a running pod, the primary one first. A dual-stack pod has one per family.
pub(crate) fn addresses(pod: &Pod) -> impl Iterator<Item = &str> {
    let primary = address(pod);
    let all = primary
        .and(pod.status.as_ref())
        .and_then(|it| it.pod_ips.as_ref());
    primary
        .into_iter()
        .chain(all.into_iter().flatten().map(|it| it.ip.as_str()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with_sidecar(sidecar_state: &str, name: &str, state: &str) -> Pod {
        serde_json::from_value(json!({
            "spec": {"containers": [{"name": "agent", "image": "other"}, {"name": name, "image": "own"}]},
            "status": {"phase": "Running", "containerStatuses": [
                {"name": "agent", "state": {sidecar_state: {}}}, {"name": name, "state": {state: {}}},
            ]},
        }))
        .unwrap()
    }

    #[test]
    fn a_pod_that_no_scheduler_handles_is_reported() {
        let pod = serde_json::from_value(json!({
            "metadata": {"creationTimestamp": Timestamp::UNIX_EPOCH},
            "spec": {"containers": [], "schedulerName": "typo"},
        }))
        .unwrap();
        let after =
            |seconds| persistent_startup_problem(&pod, Timestamp::from_second(seconds).unwrap());
        assert_eq!(after(30), None);
        assert!(after(180).unwrap().starts_with("scheduler typo has not"));
    }

    #[test]
    fn an_injected_sidecar_is_not_mistaken_for_the_main_container() {
        assert!(has_mover_ended(&with_sidecar(
            "running",
            "mover",
            "terminated"
        )));
        assert!(!has_mover_ended(&with_sidecar(
            "terminated",
            "mover",
            "running"
        )));
        assert!(has_started(&with_sidecar("waiting", "engine", "running")));
        let member = with_sidecar("running", "engine", "waiting");
        assert!(!has_started(&member));
        assert_eq!(image(&member).unwrap(), "own");
    }
}
