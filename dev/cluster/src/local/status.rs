//! Reports the state of a cluster's components and nodes.

use anyhow::{Result, bail};

use crate::layout::{Layout, NODES};
use crate::local::readiness::is_ready;
use crate::local::up::configure;
use crate::machine::cgroup::Hierarchies;
use crate::machine::slots::running;
use crate::programs::control_plane::Options;
use crate::programs::node::NodePrograms;

/// Prints the state of every component and node.
///
/// # Errors
/// The cluster or one of its components is not running, or a node is not ready.
pub fn status(layout: &Layout) -> Result<()> {
    let slot = running(layout)?;
    let cluster = configure(layout, slot, Options::default())?;
    let mut unhealthy = Vec::new();
    println!(
        "cluster {}: https://{}:6443, {}",
        layout.name,
        slot.api_server(),
        layout.directory.display()
    );
    let nodes = cluster.nodes.iter().flat_map(NodePrograms::daemons);
    for daemon in cluster.control_plane.daemons().into_iter().chain(nodes) {
        let state = daemon.pid(layout).map_or_else(
            || "not running".to_owned(),
            |pid| format!("running, process {pid}"),
        );
        println!("  {:<14} {:<24} {state}", daemon.owner, daemon.name);
        if !daemon.is_running(layout) {
            unhealthy.push(format!("{} of {}", daemon.name, daemon.owner));
        }
    }
    let processes = Hierarchies::detect()?.members(&layout.cgroup()).len();
    println!("  {processes} processes in total, including containers");
    let list = layout
        .kubectl()
        .json(&["get", "nodes", "--request-timeout=5s"])?;
    for (name, zone) in NODES {
        let ready = is_ready(&list, name);
        println!(
            "  {name:<14} zone {zone:<19} {}",
            if ready { "ready" } else { "not ready" }
        );
        if !ready {
            unhealthy.push(name.to_owned());
        }
    }
    if !unhealthy.is_empty() {
        bail!(
            "unhealthy: {}; run `cargo xtask cluster up --name {}` to restart stopped components",
            unhealthy.join(", "),
            layout.name
        );
    }
    Ok(())
}
