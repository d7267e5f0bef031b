//! Gives images to the nodes of a local cluster, so that a pod may name them by tag or by digest.
//!
//! How pinning works without a registry: for `NAME@sha256:…` the kubelet asks the node's containerd
//! whether it knows an image under exactly that name, and under `IfNotPresent` pulls only when it
//! does not. An import by itself records the tag alone, so the digest's name has to be recorded
//! too: `ctr images import --base-name NAME --digests` does both, and the digest is the archive's
//! own, because the archive is in OCI format and its manifest is taken over unchanged. containerd's
//! CRI plug-in sees both names by the events of the import, without a restart.
//!
//! Invariant: after [`load`] every node knows the image under both names.

use anyhow::{Result, bail};
use backlot_dev_cluster::{Layout, Node, ctr, on_every_node};

use super::build::{Built, build};
use super::store::Store;

/// Builds the image `name` and imports it into every node of the local cluster `cluster`.
///
/// # Errors
///
/// Fails if the build or an import fails.
pub fn load(store: &Store, cluster: &str, name: &str) -> Result<Built> {
    let built = build(store, name)?;
    on_every_node(&Layout::new(cluster)?, |node| import(node, &built))?;
    eprintln!("{name}: on every node of the cluster {cluster}");
    Ok(built)
}

/// Imports an image unless the node knows it.
fn import(node: &Node, built: &Built) -> Result<()> {
    if knows(node, built)? {
        return Ok(());
    }
    let name = ["--base-name", &built.repository(), "--digests"];
    let archive = built.archive.to_string_lossy();
    ctr(
        node,
        &[&["images", "import"], &name[..], &[&archive]].concat(),
    )?;
    if !knows(node, built)? {
        bail!(
            "{} does not know {} after its import",
            node.name,
            built.pinned()
        );
    }
    Ok(())
}

/// Whether the node has this build of the image under both its tag and its digest reference.
fn knows(node: &Node, built: &Built) -> Result<bool> {
    let names = ctr(node, &["images", "list"])?;
    let has = |name: &str| {
        names.lines().any(|line| {
            let mut words = line.split_whitespace();
            words.next() == Some(name) && words.any(|word| word == built.digest)
        })
    };
    Ok(has(&built.reference) && has(&built.pinned()))
}
