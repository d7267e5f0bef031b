//! Injects and reverts faults: node crashes, network partitions and API server outages.

use std::time::Duration;

use anyhow::{Context as _, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::layout::{Layout, Node};
use crate::local::readiness::{Leases, is_ready, wait_for};
use crate::local::up::{configure, lock_cluster};
use crate::machine::cgroup::Hierarchies;
use crate::machine::network;
use crate::machine::slots::running;
use crate::programs::control_plane::Options;
use crate::programs::node::crash;
use crate::progress::step;

/// Simulates a power failure: disconnects a node and kills its processes. Written data is kept.
///
/// # Errors
/// The cluster is not running, or the node cannot be disconnected or cleaned up.
pub fn kill_node(node: &Node) -> Result<()> {
    let _lock = lock_cluster(&node.layout)?;
    running(&node.layout)?;
    let hierarchies = Hierarchies::detect()?;
    step(&format!("kill {}", node.name), || {
        network::disconnect(node)?;
        crash(node, &hierarchies)
    })
}

/// Restarts a killed node and waits until Kubernetes reports it as ready.
///
/// # Errors
/// The cluster is not running, or the node fails to start or to become ready in two minutes.
pub fn restore_node(node: &Node) -> Result<()> {
    let _lock = lock_cluster(&node.layout)?;
    let slot = running(&node.layout)?;
    let initial_leases = Leases::read(&node.layout.kubectl())?;
    let cluster = configure(&node.layout, slot, Options::default())?;
    step(&format!("start {}", node.name), || {
        let mut programs = cluster
            .nodes
            .iter()
            .zip(node.layout.nodes())
            .filter(|(_, other)| other.name == node.name);
        programs.try_for_each(|(programs, _)| {
            programs
                .start(&cluster.hierarchies, &cluster.image)
                .map(drop)
        })
    })?;
    wait_until_ready(node, &initial_leases)
}

/// Disconnects a node from the network. Its processes keep running.
///
/// # Errors
/// The cluster is not running, or `ip` fails.
pub fn partition(node: &Node) -> Result<()> {
    running(&node.layout)?;
    step(&format!("disconnect {}", node.name), || {
        network::disconnect(node)
    })
}

/// Drops traffic from `node` to pods on other nodes.
///
/// # Errors
/// The cluster is not running, or `ip` fails.
pub fn mute(node: &Node) -> Result<()> {
    running(&node.layout)?;
    step(&format!("mute {}", node.name), || network::mute(node))
}

/// Sends `signal` to the API server, to suspend or resume it.
///
/// # Errors
/// The cluster or its API server is not running, or the signal cannot be sent.
pub fn signal_api_server(layout: &Layout, signal: Signal) -> Result<()> {
    let slot = running(layout)?;
    let cluster = configure(layout, slot, Options::default())?;
    let pid = cluster.control_plane.api_server.pid(layout);
    let pid = pid.context("the API server is not running")?;
    step(&format!("{signal} to the API server"), || {
        Ok(kill(Pid::from_raw(pid), signal)?)
    })
}

/// Reconnects a partitioned or muted node and waits until it is ready.
///
/// # Errors
/// The cluster is not running, `ip` fails, or the node is not ready within two minutes.
pub fn heal(node: &Node) -> Result<()> {
    running(&node.layout)?;
    let initial_leases = Leases::read(&node.layout.kubectl())?;
    step(&format!("connect {}", node.name), || network::connect(node))?;
    wait_until_ready(node, &initial_leases)
}

fn wait_until_ready(node: &Node, initial_leases: &Leases) -> Result<()> {
    let kubectl = node.layout.kubectl();
    step(&format!("{} ready", node.name), || {
        wait_for(
            &format!("{} to be ready", node.name),
            Duration::from_mins(2),
            || {
                Ok(initial_leases.renewed(&kubectl, &[node.name])?
                    && is_ready(&kubectl.json(&["get", "nodes"])?, node.name))
            },
        )
    })
}
