//! Commands for a kind cluster, which runs on the host's container engine.

use std::path::PathBuf;

use anyhow::{Result, bail};

use crate::arguments::ClusterCommand;
use crate::files::write;
use crate::kubectl::Kubectl;
use crate::layout::{Layout, NODES, cache};
use crate::process::{exists, run as execute};
use crate::programs::sources;
use crate::progress::step;

/// Runs `command` on the kind cluster.
///
/// # Errors
/// The command is unsupported, or kind, kubectl or the container engine fails.
pub fn run(layout: &Layout, command: ClusterCommand) -> Result<()> {
    let cluster = layout.network();
    match command {
        ClusterCommand::Up { .. } => up(layout, &cluster),
        ClusterCommand::Down => step(&format!("delete {cluster}"), || {
            kind(&["delete", "cluster", "--name", &cluster]).map(drop)
        }),
        ClusterCommand::Status => {
            print!("{}", kubectl(layout)?.run(&["get", "nodes", "-o", "wide"])?);
            Ok(())
        }
        ClusterCommand::LoadImage { archives } => archives.iter().try_for_each(|archive| {
            let path = archive.display().to_string();
            step(&format!("load {path}"), || {
                kind(&["load", "image-archive", &path, "--name", &cluster]).map(drop)
            })
        }),
        ClusterCommand::KillNode { node } => engine(&["kill", &container_name(&cluster, &node)?]),
        ClusterCommand::RestoreNode { node } => {
            engine(&["start", &container_name(&cluster, &node)?])
        }
        ClusterCommand::PauseApi | ClusterCommand::ResumeApi => {
            bail!("CLUSTER=kind: use the local cluster to stop the API server")
        }
        ClusterCommand::Partition { .. }
        | ClusterCommand::Mute { .. }
        | ClusterCommand::Heal { .. } => {
            bail!(
                "CLUSTER=kind: partitions are unsupported, because a reconnected container gets a \
                 new address: use the local cluster"
            )
        }
    }
}

fn up(layout: &Layout, cluster: &str) -> Result<()> {
    if kind(&["get", "clusters"])?
        .lines()
        .any(|line| line == cluster)
    {
        println!("cluster {cluster} already exists");
        return Ok(());
    }
    let workers: Vec<_> = NODES
        .iter()
        .map(|(_, zone)| serde_json::json!({"role": "worker", "labels": {"topology.kubernetes.io/zone": zone}}))
        .collect();
    let mut nodes = vec![serde_json::json!({"role": "control-plane"})];
    nodes.extend(workers);
    let config = serde_json::json!({"kind": "Cluster", "apiVersion": "kind.x-k8s.io/v1alpha4", "nodes": nodes});
    let file = folder(layout)?.join("kind.yaml");
    write(&file, config.to_string())?;
    let (file, kubeconfig) = (
        file.display().to_string(),
        kubeconfig(layout)?.display().to_string(),
    );
    step(&format!("create {cluster}"), || {
        kind(&[
            "create",
            "cluster",
            "--name",
            cluster,
            "--config",
            &file,
            "--kubeconfig",
            &kubeconfig,
            "--wait",
            "3m",
        ])
        .map(drop)
    })
}

fn kind(arguments: &[&str]) -> Result<String> {
    if !exists("kind") {
        bail!(
            "CLUSTER=kind needs the program kind and a container engine: install them, or use the \
             local cluster"
        );
    }
    execute("kind", arguments)
}

fn engine(arguments: &[&str]) -> Result<()> {
    let engine = if exists("docker") { "docker" } else { "podman" };
    step(&format!("{engine} {}", arguments.join(" ")), || {
        execute(engine, arguments).map(drop)
    })
}

/// Returns the container name of `node`: `<cluster>-worker`, `-worker2` or `-worker3`.
fn container_name(cluster: &str, node: &str) -> Result<String> {
    let suffix = match node {
        "node-1" => "",
        "node-2" => "2",
        "node-3" => "3",
        _ => bail!("unknown node {node:?}: use node-1, node-2 or node-3"),
    };
    Ok(format!("{cluster}-worker{suffix}"))
}

/// Returns a kubectl wrapper for the kind cluster.
///
/// # Errors
/// The cache is unavailable, or kubectl or Helm is missing and cannot be installed.
pub fn kubectl(layout: &Layout) -> Result<Kubectl> {
    Ok(Kubectl {
        programs: sources::client_programs()?,
        kubeconfig: Some(kubeconfig(layout)?),
    })
}

fn folder(layout: &Layout) -> Result<PathBuf> {
    Ok(cache()?.join("kind").join(&layout.name))
}

fn kubeconfig(layout: &Layout) -> Result<PathBuf> {
    Ok(folder(layout)?.join("kubeconfig"))
}
