//! Prepares the cluster of the current kubeconfig context for the demo.
//!
//! This may be a production cluster. Nothing is deleted here, and the only installation that is
//! upgraded is an unused one from an earlier demo.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::capture;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::profile::Profile;
use serde_json::{Value, json};

use super::target::{Kubeconfig, NAMESPACE, Target, search_path};
use crate::image::{Store, UserEngine};
use crate::{install, push};

const PULL_SECRET: &str = "backlot-demo-registry";
const REMOVAL: &str = "see docs/install.md#remove-the-demo";

/// The registry for `CLUSTER=current`.
#[derive(clap::Args, Debug)]
pub struct Registry {
    /// With CLUSTER=current: a registry that you can push to and the nodes can pull from.
    #[arg(long, env = "REGISTRY")]
    registry: Option<String>,
    /// With CLUSTER=current: a Docker config.json with the nodes' registry login. It is stored in a
    /// Secret.
    #[arg(long, env = "PULL_SECRET_FILE")]
    pull_secret_file: Option<PathBuf>,
}

/// Checks the cluster, pushes the images and installs Backlot.
///
/// # Errors
///
/// Fails if a precondition is not met, or the push or installation fails.
pub fn prepare(options: &Registry, profiles: &[Profile]) -> Result<Target> {
    let registry = options.registry.as_deref().context(
        "CLUSTER=current needs a registry that the nodes can pull from: add REGISTRY=registry.example.com/backlot",
    )?;
    let registry = push::parse_registry(registry)?;
    let login = options
        .pull_secret_file
        .as_ref()
        .map(std::fs::read_to_string);
    let login = login.transpose().context("cannot read PULL_SECRET_FILE")?;
    let ambient = Kubectl::with(vec![("PATH", search_path()?)], NAMESPACE);
    let kubeconfig =
        Kubeconfig::new(&ambient.run(&["config", "view", "--minify", "--flatten"])?)?;
    let (system, demo) = (
        kubeconfig.kubectl(install::NAMESPACE),
        kubeconfig.kubectl(NAMESPACE),
    );
    let context = system.run(&["config", "current-context"])?;
    println!("  using the kubeconfig context {}", context.trim());
    check_no_conflict(&system)?;
    check_default_storage_class(&system)?;

    let (store, engine) = (Store::open()?, UserEngine::detect()?);
    let platforms = node_platforms(&system)?;
    // A new tag, so that no image in the registry is replaced.
    let tag = format!(
        "demo-{}",
        SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs()
    );
    let (images, client_image) = install::deliver_with_client(profiles, |name| {
        let digest = engine.push(
            &store,
            name,
            &platforms,
            &format!("{registry}/{name}:{tag}"),
        )?;
        Ok(format!("{registry}/{name}@{digest}"))
    })?;

    // The builds took minutes.
    check_no_conflict(&system)?;
    let mut values = json!({});
    images.pin(&store, &mut values)?;
    let pull_secrets = json!([{"name": PULL_SECRET}]);
    if let Some(login) = &login {
        system.make_namespace()?;
        apply_pull_secret(&system, login)?;
        values["imagePullSecrets"] = pull_secrets.clone();
    }
    install::install_chart(&system, &values)?;
    // Unlike apply, create fails if the namespace exists.
    demo.run(&["create", "namespace", NAMESPACE])?;
    if let Some(login) = &login {
        apply_pull_secret(&demo, login)?;
        // For the client pods, which the operator does not create.
        let patch = json!({"imagePullSecrets": pull_secrets});
        wait_for("the default ServiceAccount", Duration::from_mins(1), || {
            demo.patch("serviceaccount", "default", &patch).map(Some)
        })?;
    }
    Ok(Target {
        kubectl: demo,
        client_image,
        connect_command: format!("kubectl config use-context {}", context.trim()),
        removal: REMOVAL.to_owned(),
        _kubeconfig: Some(kubeconfig),
    })
}

/// Fails if the demo would change anything that it did not create.
fn check_no_conflict(system: &Kubectl) -> Result<()> {
    let refusal = |problem: &str| {
        format!(
            "{problem}, so the demo has not changed this cluster. Use another cluster or CLUSTER=kind. To remove an earlier demo, {REMOVAL}"
        )
    };
    ensure!(
        system.get("namespace", NAMESPACE)?.is_none(),
        refusal("namespace demo already exists")
    );
    if is_demo_release(system) {
        let databases = system.run(&[
            "get",
            "databases.backlot.dev",
            "--all-namespaces",
            "-o=name",
        ])?;
        ensure!(
            databases.is_empty(),
            refusal("Backlot already manages databases")
        );
        return Ok(());
    }
    let crds = system.run(&["get", "crds", "-o=name"])?;
    ensure!(
        !crds.lines().any(|name| name.ends_with(".backlot.dev")),
        refusal("Backlot is already installed")
    );
    ensure!(
        system.get("namespace", install::NAMESPACE)?.is_none(),
        refusal("namespace backlot-system already exists")
    );
    Ok(())
}

fn is_demo_release(system: &Kubectl) -> bool {
    let status = capture(&mut system.helm(&["status", "backlot", "--output=json"]));
    let status = status
        .ok()
        .and_then(|text| serde_json::from_str::<Value>(&text).ok());
    status.is_some_and(|status| status["info"]["description"] == install::DESCRIPTION)
}

fn check_default_storage_class(kubectl: &Kubectl) -> Result<()> {
    const DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
    let classes = kubectl.list("storageclasses", "")?;
    ensure!(
        classes
            .iter()
            .any(|class| class["metadata"]["annotations"][DEFAULT] == "true"),
        "the cluster has no default StorageClass: annotate one with {DEFAULT}=true"
    );
    Ok(())
}

fn node_platforms(kubectl: &Kubectl) -> Result<Vec<String>> {
    let nodes = kubectl.list("nodes", "kubernetes.io/os=linux")?;
    let architectures: BTreeSet<_> = nodes
        .iter()
        .filter_map(|node| node["status"]["nodeInfo"]["architecture"].as_str())
        .collect();
    ensure!(
        !architectures.is_empty(),
        "the cluster has no Linux nodes: add some"
    );
    Ok(architectures
        .iter()
        .map(|name| format!("linux/{name}"))
        .collect())
}

fn apply_pull_secret(kubectl: &Kubectl, login: &str) -> Result<()> {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": PULL_SECRET},
        "type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": login},
    });
    // A client-side apply would copy the login into an annotation.
    kubectl
        .run_with(&["apply", "--server-side", "-f", "-"], &secret.to_string())
        .map(drop)
}
