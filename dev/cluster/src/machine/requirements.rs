//! Host prerequisites for a cluster: root, a container runtime, and network and file system tools.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::layout::checkout;
use crate::process::{capture, find};

/// Runs `dev/preflight` for the local cluster, and returns its list of changes to the host.
///
/// # Errors
/// The host does not meet a prerequisite.
pub fn check() -> Result<String> {
    let mut preflight = Command::new(checkout().join("dev/preflight"));
    capture(preflight.arg("cluster").env("CLUSTER", "local"))
}

/// Returns the entries that `dev/prerequisites.txt` lists for `purpose`. For `cluster` and
/// `images`, each entry is a program and the Debian package that provides it.
pub fn listed(purpose: &str) -> Vec<(&'static str, &'static str)> {
    let rows = include_str!("../../../prerequisites.txt").lines();
    rows.filter_map(|row| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [first, second, third] if first == purpose => Some((second, third)),
        _ => None,
    })
    .collect()
}

/// Returns the CNI plugin directory, which differs between distributions.
///
/// # Errors
/// The `ptp` plugin is not installed.
pub fn network_plugins() -> Result<PathBuf> {
    let plugin = find("ptp");
    let folder = plugin.as_deref().and_then(Path::parent);
    folder
        .map(Path::to_owned)
        .context("the CNI plugin ptp is not installed: run `make preflight`")
}
