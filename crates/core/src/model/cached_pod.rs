//! The fields of a pod that the operator caches.
//!
//! Planning sees no other field. The simulated cluster of this crate's tests applies the same
//! function, so that a decision that needs a dropped field fails there too.

use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStatus,
    Pod, PodCondition, PodSpec, PodStatus,
};

use super::pods;

/// Keeps a member pod's labels, image, node, phase, addresses, readiness, scheduling state and
/// container states. Changes to other fields would trigger needless reconciles.
pub fn strip(pod: &mut Pod) {
    if pods::revision(pod) == pods::BETWEEN_REVISIONS {
        // During an in-place resize, planning also reads the pod's resources.
        return;
    }
    strip_spec(pod);
    pod.status = pod.status.take().map(|status| PodStatus {
        phase: status.phase,
        pod_ip: status.pod_ip,
        pod_ips: status.pod_ips.filter(|all| all.len() > 1),
        conditions: status.conditions.map(strip_conditions),
        container_statuses: status.container_statuses.map(strip_containers),
        init_container_statuses: status.init_container_statuses.map(strip_containers),
        ..PodStatus::default()
    });
}

/// Keeps the parts of a pod's spec that planning reads.
pub fn strip_spec(pod: &mut Pod) {
    pod.spec = pod.spec.take().map(|spec| PodSpec {
        scheduler_name: spec.scheduler_name.filter(|_| spec.node_name.is_none()),
        node_name: spec.node_name,
        image_pull_secrets: spec.image_pull_secrets,
        init_containers: (spec.init_containers).and_then(|it| only(pods::VELERO_CONTAINER, it)),
        containers: only(pods::ENGINE_CONTAINER, spec.containers).unwrap_or_default(),
        ..PodSpec::default()
    });
}

/// Keeps the name and the image of the container `name`.
fn only(name: &str, containers: Vec<Container>) -> Option<Vec<Container>> {
    let container = containers.into_iter().find(|it| it.name == name)?;
    Some(vec![Container {
        name: container.name,
        image: container.image,
        ..Container::default()
    }])
}

fn strip_conditions(conditions: Vec<PodCondition>) -> Vec<PodCondition> {
    const KEPT: [&str; 3] = ["Ready", "ContainersReady", "PodScheduled"];
    let is_read = |condition: &PodCondition| KEPT.contains(&&*condition.type_);
    let slim = |condition: PodCondition| PodCondition {
        type_: condition.type_,
        status: condition.status,
        reason: condition.reason,
        message: condition.message,
        ..PodCondition::default()
    };
    conditions.into_iter().filter(is_read).map(slim).collect()
}

fn strip_containers(containers: Vec<ContainerStatus>) -> Vec<ContainerStatus> {
    let state = |state: ContainerState| ContainerState {
        waiting: state.waiting,
        running: state.running.map(|_| ContainerStateRunning::default()),
        terminated: state.terminated.map(|it| ContainerStateTerminated {
            exit_code: it.exit_code,
            ..ContainerStateTerminated::default()
        }),
    };
    let slim = |container: ContainerStatus| ContainerStatus {
        name: container.name,
        restart_count: container.restart_count,
        state: container.state.map(state),
        ..ContainerStatus::default()
    };
    containers.into_iter().map(slim).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_pod_keeps_its_scheduler() {
        let pod = serde_json::json!({"spec": {"containers": [], "schedulerName": "custom"}});
        let mut pod = serde_json::from_value(pod).unwrap();
        strip(&mut pod);
        assert_eq!(pod.spec.unwrap().scheduler_name.unwrap(), "custom");
    }
}
