//! Removes all processes, mounts, loop devices, network namespaces, cgroups and files of a cluster.
//!
//! Resources are looked up in the kernel by name instead of in a stored list, so cleanup also works
//! after a crash.

use std::fs;

use anyhow::{Context as _, Result, bail};

use crate::layout::Layout;
use crate::local::up::lock_cluster;
use crate::machine::cgroup::Hierarchies;
use crate::machine::slots::{Slot, check_name};
use crate::machine::{mounts, network, shared};
use crate::progress::{note, step};

/// Removes the cluster and its data.
///
/// # Errors
/// A resource cannot be removed, or a cluster of this name runs from a different cache.
pub fn down(layout: &Layout) -> Result<()> {
    println!("Removing cluster {}", layout.name);
    let lock = lock_cluster(layout)?;
    let hierarchies = Hierarchies::detect()?;
    check_name(layout)?;
    let slot = Slot::of(layout);
    step("processes", || hierarchies.kill(&layout.cgroup()))?;
    step("mounts and loop devices", || {
        mounts::release(&layout.directory)
    })?;
    step("network namespaces", || network::remove(layout, slot))?;
    step("control groups", || hierarchies.remove(&layout.cgroup()))?;
    step("files", || {
        layout
            .nodes()
            .iter()
            .try_for_each(shared::remove_node_files)?;
        if layout.directory.exists() {
            fs::remove_dir_all(&layout.directory)
                .with_context(|| format!("remove {}", layout.directory.display()))?;
        }
        Ok(())
    })?;
    if let Some(slot) = slot {
        slot.release()?;
    }
    Slot::when_all_are_free(shared::restore)?;
    drop(lock);
    let _ = fs::remove_file(layout.directory.with_extension("lock"));
    let resources = leftover_resources(layout)?;
    if !resources.is_empty() {
        bail!(
            "these resources of cluster {} could not be removed:\n{}",
            layout.name,
            resources.join("\n")
        );
    }
    note("all resources removed");
    Ok(())
}

/// Describes each resource of the cluster that still exists on the host.
///
/// # Errors
/// The host's cgroups, mounts or loop devices cannot be listed.
pub fn leftover_resources(layout: &Layout) -> Result<Vec<String>> {
    let hierarchies = Hierarchies::detect()?;
    let mut resources: Vec<String> = hierarchies
        .members(&layout.cgroup())
        .iter()
        .map(|pid| format!("process {pid}"))
        .collect();
    resources.extend(
        hierarchies
            .existing(&layout.cgroup())
            .iter()
            .map(|folder| format!("control group {}", folder.display())),
    );
    resources.extend(
        mounts::mounts_below(&layout.directory)?
            .iter()
            .map(|path| format!("mount {}", path.display())),
    );
    resources.extend(
        mounts::loops_below(&layout.directory)?
            .iter()
            .map(|device| format!("loop device {device}")),
    );
    resources.extend(
        network::existing(layout)
            .iter()
            .map(|name| format!("network namespace {name}")),
    );
    for node in layout.nodes() {
        resources.extend(
            shared::node_files(&node)
                .iter()
                .map(|path| format!("file {}", path.display())),
        );
    }
    if let Some(slot) = Slot::of(layout) {
        resources.push(format!("network device {}", slot.device()));
    }
    if layout.directory.exists() {
        resources.push(format!("folder {}", layout.directory.display()));
    }
    Ok(resources)
}
