//! Prepares a kind cluster for the demo. Images are imported into its nodes, so no registry is
//! needed.

use std::fs::File;
use std::process::Command;

use anyhow::{Context as _, Result};
use backlot_dev_cluster::Layout;
use backlot_dev_cluster::process::{capture, run_attached};
use backlot_e2e::profile::Profile;
use serde_json::json;

use super::target::{Kubeconfig, NAMESPACE, Target, recreate_namespace};
use crate::image::{Store, UserEngine};
use crate::install;

/// Selects kind's container engine.
const KIND_PROVIDER: &str = "KIND_EXPERIMENTAL_PROVIDER";

/// Creates the cluster unless it exists, and installs Backlot.
///
/// # Errors
///
/// Fails if the cluster setup, a build or the installation fails.
pub fn prepare(name: &str, profiles: &[Profile]) -> Result<Target> {
    let (store, engine) = (Store::open()?, UserEngine::detect()?);
    let mut up = Command::new(std::env::current_exe()?);
    up.args(["cluster", "up", "--provider=kind", "--name", name]);
    run_attached(up.env(KIND_PROVIDER, engine.program()))?;

    let cluster = Layout::new(name)?.network();
    let get = |what| {
        capture(
            Command::new("kind")
                .env(KIND_PROVIDER, engine.program())
                .args(["get", what, "--name", &cluster]),
        )
    };
    let (kubeconfig, nodes) = (Kubeconfig::new(&get("kubeconfig")?)?, get("nodes")?);
    let nodes: Vec<_> = nodes.lines().collect();
    let (images, client_image) =
        install::deliver_with_client(profiles, |name| load(&store, engine, &nodes, name))?;
    let mut values = json!({});
    images.pin(&store, &mut values)?;
    install::install_chart(&kubeconfig.kubectl(install::NAMESPACE), &values)?;

    let kind = format!("{KIND_PROVIDER}={} kind", engine.program());
    Ok(Target {
        kubectl: recreate_namespace(kubeconfig.kubectl(NAMESPACE))?,
        client_image,
        connect_command: format!("{kind} export kubeconfig --name {cluster}"),
        removal: format!("{kind} delete cluster --name {cluster}"),
        _kubeconfig: Some(kubeconfig),
    })
}

/// Builds an image, imports it into the nodes and returns it as `REPOSITORY@DIGEST`. The operator
/// refers to images by that name, which `kind load` does not register.
fn load(store: &Store, engine: UserEngine, nodes: &[&str], name: &str) -> Result<String> {
    let repository = format!("localhost/backlot/{name}");
    let tagged = format!("{repository}:demo");
    engine.build_local(store, name, &tagged)?;
    let folder = tempfile::tempdir()?;
    let archive = folder.path().join("image.tar");
    engine.run(&["save", "--output", &archive.to_string_lossy(), &tagged])?;
    let mut pinned = None;
    for node in nodes {
        let images = |arguments: &[&str]| {
            let mut ctr = Command::new(engine.program());
            ctr.args([
                "exec",
                "--interactive",
                node,
                "ctr",
                "--namespace=k8s.io",
                "images",
            ]);
            ctr.args(arguments);
            ctr
        };
        capture(images(&["import", "-"]).stdin(File::open(&archive)?))?;
        let listing = capture(&mut images(&["list", &format!("name=={tagged}")]))?;
        let digest = listing
            .split_whitespace()
            .find(|word| word.starts_with("sha256:"));
        let digest =
            digest.with_context(|| format!("node {node} lacks {tagged} after its import"))?;
        let reference = format!("{repository}@{digest}");
        capture(&mut images(&["tag", "--force", &tagged, &reference]))?;
        pinned = Some(reference);
    }
    pinned.context("the kind cluster has no nodes: delete it and run the demo again")
}
