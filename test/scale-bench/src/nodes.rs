//! Simulated nodes. Pods run as soon as they are scheduled and terminate as soon as they are
//! deleted. Pod addresses route to [`crate::agents`] in this process.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Container, Node, Pod};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::log_progress;

/// Pod CIDR, from the range that is reserved for benchmarks.
pub const PODS: &str = "198.18.0.0/15";
/// The first IP address in the pod CIDR [`PODS`].
const FIRST: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
/// Number of nodes, each with capacity for 1000 pods.
const NODES: usize = 24;
/// Pods that are started at the same time.
const CONCURRENCY: usize = 32;
/// An arbitrary past timestamp, reported as the start time of simulated pods.
const STARTED: &str = "2026-01-01T00:00:00Z";

/// Returns the Node objects, which are always ready.
///
/// # Errors
///
/// Fails if a Node cannot be deserialized.
pub fn all() -> Result<Vec<Node>> {
    let room = json!({"cpu": "1000", "memory": "1000Gi", "pods": "1000"});
    let node = |number| {
        let name = format!("node-{number}");
        json!({
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "status": {
                "allocatable": room,
                "capacity": room,
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        })
    };
    let nodes = (0..NODES).map(|number| serde_json::from_value(node(number)));
    nodes
        .collect::<Result<_, _>>()
        .context("describe the nodes")
}

/// Simulates the kubelets and, with `schedules`, the scheduler. Never returns.
pub async fn run_pods(client: Client, schedules: bool) {
    let pods = Api::<Pod>::all(client.clone());
    let mut addresses = HashMap::<Option<String>, Ipv4Addr>::new();
    watcher(pods, watcher::Config::default())
        .default_backoff()
        .applied_objects()
        .for_each_concurrent(CONCURRENCY, |pod| {
            // The watch may deliver a pod twice before its status has an address.
            let next = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
            let address = pod.as_ref().ok().filter(|pod| is_new(pod)).map(|pod| {
                let next = Ipv4Addr::from_bits(FIRST.to_bits().saturating_add(next));
                *addresses.entry(pod.uid()).or_insert(next)
            });
            let client = client.clone();
            async move {
                let done = match (pod, address) {
                    (Ok(pod), _) if pod.metadata.deletion_timestamp.is_some() => {
                        remove(&client, &pod).await
                    }
                    (Ok(pod), Some(address)) => start(&client, &pod, address).await,
                    (Ok(pod), None) if schedules && !is_scheduled(&pod) => {
                        bind(&client, &pod).await
                    }
                    (Ok(_), None) => Ok(()),
                    (Err(error), _) => Err(error.into()),
                };
                if let Err(error) = done {
                    log_progress(&format!("a pod: {error:#}"));
                }
            }
        })
        .await;
}

fn is_scheduled(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|it| it.node_name.is_some())
}

/// Whether a pod has been scheduled but has no IP address yet.
fn is_new(pod: &Pod) -> bool {
    is_scheduled(pod) && pod.status.as_ref().is_none_or(|it| it.pod_ip.is_none())
}

/// Assigns a pod to a node. The members of a Database get consecutive nodes.
async fn bind(client: &Client, pod: &Pod) -> Result<()> {
    let name = pod.name_any();
    let numbers = name.split('-').filter_map(|it| it.parse::<u32>().ok());
    let node = format!(
        "node-{}",
        numbers.map(|it| it as usize).sum::<usize>() % NODES
    );
    let binding = json!({"metadata": {"name": name}, "target": {"name": node}});
    let (api, params) = (api(client, pod), PostParams::default());
    let _: Value = api
        .create_subresource("binding", &name, &params, &binding)
        .await?;
    Ok(())
}

async fn start(client: &Client, pod: &Pod, address: Ipv4Addr) -> Result<()> {
    let spec = pod.spec.as_ref().context("a pod without a spec")?;
    let running = json!({"running": {"startedAt": STARTED}});
    let ended = json!({"terminated": {"exitCode": 0, "reason": "Completed"}});
    let describe = |containers: &[Container], state: &Value| -> Vec<Value> {
        let state_of = |container: &Container| {
            json!({
                "name": container.name,
                "image": container.image,
                "imageID": "",
                "ready": true,
                "restartCount": 0,
                "state": state,
            })
        };
        containers.iter().map(state_of).collect()
    };
    let conditions = ["Initialized", "ContainersReady", "Ready"];
    let conditions = conditions.map(|kind| json!({"type": kind, "status": "True"}));
    let status = json!({"status": {
        "phase": "Running",
        "conditions": conditions,
        "podIP": address,
        "podIPs": [{"ip": address}],
        "startTime": STARTED,
        "containerStatuses": describe(&spec.containers, &running),
        "initContainerStatuses": describe(spec.init_containers.as_deref().unwrap_or_default(), &ended),
    }});
    let status = Patch::Strategic(status);
    let params = PatchParams::default();
    api(client, pod)
        .patch_status(&pod.name_any(), &params, &status)
        .await?;
    Ok(())
}

async fn remove(client: &Client, pod: &Pod) -> Result<()> {
    let now = DeleteParams::default().grace_period(0);
    match api(client, pod).delete(&pod.name_any(), &now).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        other => other.map(drop).map_err(Into::into),
    }
}

fn api(client: &Client, pod: &Pod) -> Api<Pod> {
    Api::namespaced(client.clone(), &pod.namespace().unwrap_or_default())
}
