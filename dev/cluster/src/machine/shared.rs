//! Host state that all clusters share. It is restored when the last cluster is removed.
//!
//! The kubelet requires certain sysctl values and fixed directories under `/var`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::files::{lock_exclusive, write};
use crate::layout::Node;
use crate::machine::requirements::listed;

const SAVED_SYSCTLS: &str = "/run/backlot/kernel.json";
/// The sockets of containers' shims.
const SHIMS: &str = "/run/containerd/s";
/// The cached CNI result of each pod.
const NETWORK_RESULTS: &str = "/var/lib/cni/results";
/// Links to the logs of all containers.
const LOG_LINKS: &str = "/var/log/containers";
const DEVICE_PLUGINS: &str = "/var/lib/kubelet/device-plugins";

/// Saves the host's sysctl values before the first cluster changes them.
///
/// # Errors
/// The state file cannot be written.
pub fn save_sysctls() -> Result<()> {
    let file = Path::new(SAVED_SYSCTLS);
    // A second cluster must not save the values that the first one has already changed.
    let _lock = lock_exclusive(&file.with_extension("lock"))?;
    if file.exists() {
        return Ok(());
    }
    let read = |name: &str| Some((name.to_owned(), fs::read_to_string(sysctl_path(name)).ok()?));
    let settings: BTreeMap<String, String> = listed("sysctl")
        .iter()
        .filter_map(|(name, _)| read(name))
        .collect();
    write(file, serde_json::to_string_pretty(&settings)?)
}

/// Restores the saved sysctl values and removes the shared directories.
///
/// # Errors
/// The state file is invalid, a sysctl cannot be written, or a file cannot be removed.
pub fn restore() -> Result<()> {
    if let Ok(content) = fs::read(SAVED_SYSCTLS) {
        let settings: BTreeMap<String, String> =
            serde_json::from_slice(&content).with_context(|| format!("read {SAVED_SYSCTLS}"))?;
        for (name, value) in settings {
            fs::write(sysctl_path(&name), value).with_context(|| format!("restore {name}"))?;
        }
        fs::remove_file(SAVED_SYSCTLS).with_context(|| format!("remove {SAVED_SYSCTLS}"))?;
    }
    if Path::new(DEVICE_PLUGINS).exists() {
        fs::remove_dir_all(DEVICE_PLUGINS).with_context(|| format!("remove {DEVICE_PLUGINS}"))?;
    }
    for folder in [
        "/var/lib/kubelet",
        LOG_LINKS,
        NETWORK_RESULTS,
        "/var/lib/cni",
        "/run/containerd/runc",
        SHIMS,
        "/run/containerd",
    ] {
        // Directories that other software uses are not empty, and are kept.
        let _ = fs::remove_dir(folder);
    }
    Ok(())
}

/// Removes a node's files from the shared directories. The node's processes must have exited.
///
/// # Errors
/// A file cannot be removed.
pub fn remove_node_files(node: &Node) -> Result<()> {
    for path in node_files(node) {
        fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
    }
    Ok(())
}

/// Returns the node's files in the shared directories.
pub fn node_files(node: &Node) -> Vec<PathBuf> {
    let mut found = shim_sockets(
        &node
            .directory()
            .join("containerd-state/io.containerd.runtime.v2.task/k8s.io"),
    );
    let results = format!("{}-", node.network());
    found.extend(entries(Path::new(NETWORK_RESULTS)).filter(|path| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with(&results))
    }));
    found.extend(entries(Path::new(LOG_LINKS)).filter(|path| {
        fs::read_link(path).is_ok_and(|target| target.starts_with(node.directory()))
    }));
    found
}

/// Returns the shim sockets. Their names are hashes, which containerd records with each container.
fn shim_sockets(containers: &Path) -> Vec<PathBuf> {
    entries(containers)
        .filter_map(|container| fs::read_to_string(container.join("address")).ok())
        .filter_map(|address| address.trim().strip_prefix("unix://").map(PathBuf::from))
        .filter(|path| path.starts_with(SHIMS) && path.exists())
        .collect::<std::collections::BTreeSet<_>>()
        .into_iter()
        .collect()
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder)
        .into_iter()
        .flatten()
        .filter_map(Result::ok)
        .map(|entry| entry.path())
}

fn sysctl_path(name: &str) -> PathBuf {
    Path::new("/proc/sys").join(name.replace('.', "/"))
}
