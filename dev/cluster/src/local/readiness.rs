//! Checks and waits for node readiness.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use crate::kubectl::Kubectl;
use crate::layout::NODES;

/// Polls `ready` until it returns `true`. `description` names the condition in the error.
///
/// # Errors
/// The timeout expires. The error includes the last error from `ready`, if any.
pub fn wait_for(
    description: &str,
    timeout: Duration,
    ready: impl Fn() -> Result<bool>,
) -> Result<()> {
    let started = Instant::now();
    let mut last_error = None;
    while started.elapsed() < timeout {
        match ready() {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => last_error = Some(error),
        }
        std::thread::sleep(Duration::from_millis(250));
    }
    match last_error {
        Some(error) => {
            Err(error).with_context(|| format!("waited {} s for {description}", timeout.as_secs()))
        }
        None => bail!(
            "waited {} s for {description}: run `cargo xtask cluster status`",
            timeout.as_secs()
        ),
    }
}

/// Whether all nodes are ready and have their storage drivers.
///
/// # Errors
/// kubectl fails.
pub fn nodes_ready(kubectl: &Kubectl) -> Result<bool> {
    let nodes = kubectl.json(&["get", "nodes"])?;
    let drivers = kubectl.json(&["get", "csinodes"])?;
    Ok(NODES
        .iter()
        .all(|(name, _)| is_ready(&nodes, name) && has_driver(&drivers, name)))
}

/// A snapshot of the kubelets' leases. A node's `Ready` condition can be stale after a crash, so
/// readiness counts only once the lease has been renewed.
#[derive(Debug)]
pub struct Leases(Value);

impl Leases {
    /// Reads the nodes' leases.
    ///
    /// # Errors
    /// kubectl fails.
    pub fn read(kubectl: &Kubectl) -> Result<Self> {
        kubectl
            .json(&["get", "leases", "-n", "kube-node-lease"])
            .map(Self)
    }

    /// Whether each of `nodes` has renewed its lease since this snapshot, or had no lease then.
    ///
    /// # Errors
    /// kubectl fails.
    pub fn renewed(&self, kubectl: &Kubectl, nodes: &[&str]) -> Result<bool> {
        let now = Self::read(kubectl)?;
        Ok(nodes
            .iter()
            .all(|node| self.time(node).is_none() || now.time(node) != self.time(node)))
    }

    fn time(&self, node: &str) -> Option<&str> {
        item(&self.0, node)?["spec"]["renewTime"].as_str()
    }
}

/// Whether the node `name` is ready according to the node list `nodes`.
pub fn is_ready(nodes: &Value, name: &str) -> bool {
    item(nodes, name)
        .and_then(|node| node["status"]["conditions"].as_array())
        .is_some_and(|conditions| {
            conditions
                .iter()
                .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        })
}

fn has_driver(csinodes: &Value, name: &str) -> bool {
    item(csinodes, name)
        .and_then(|node| node["spec"]["drivers"].as_array())
        .is_some_and(|drivers| !drivers.is_empty())
}

fn item<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list["items"]
        .as_array()?
        .iter()
        .find(|item| item["metadata"]["name"] == name)
}
