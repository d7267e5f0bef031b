//! Commands for the existing cluster of the current kubeconfig context. They never create, delete
//! or disrupt that cluster.

use anyhow::{Context as _, Result, bail};

use crate::arguments::ClusterCommand;
use crate::kubectl::Kubectl;
use crate::programs::sources;

/// Runs `command` on the current cluster.
///
/// # Errors
/// The command is unsupported, or the cluster is unreachable or has no default storage class.
pub fn run(command: ClusterCommand) -> Result<()> {
    match command {
        ClusterCommand::Up { .. } | ClusterCommand::Status => check(&kubectl()?),
        ClusterCommand::Down => {
            println!("CLUSTER=current: nothing was removed, because the cluster is external");
            Ok(())
        }
        ClusterCommand::LoadImage { .. } => {
            bail!(
                "CLUSTER=current: images cannot be loaded into the nodes: push them to a registry \
                 that the cluster pulls from"
            )
        }
        ClusterCommand::PauseApi | ClusterCommand::ResumeApi => {
            bail!("CLUSTER=current: cannot pause or resume the API server: use the local cluster")
        }
        ClusterCommand::KillNode { node }
        | ClusterCommand::RestoreNode { node }
        | ClusterCommand::Partition { node }
        | ClusterCommand::Mute { node }
        | ClusterCommand::Heal { node } => {
            bail!("CLUSTER=current: cannot inject faults into node {node}: use the local cluster")
        }
    }
}

/// Returns a kubectl wrapper for the current context.
///
/// # Errors
/// kubectl or Helm is missing and cannot be installed.
pub fn kubectl() -> Result<Kubectl> {
    Ok(Kubectl {
        programs: sources::client_programs()?,
        kubeconfig: None,
    })
}

/// Prints the context and nodes, and checks that the cluster has a default storage class.
fn check(kubectl: &Kubectl) -> Result<()> {
    let context = kubectl
        .run(&["config", "current-context"])
        .context("CLUSTER=current needs a kubeconfig with a current context")?;
    print!(
        "context {context}{}",
        kubectl.run(&["get", "nodes", "-o", "wide", "--request-timeout=10s"])?
    );
    let classes = kubectl.json(&["get", "storageclasses"])?;
    let default = classes["items"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|class| {
            class["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"]
                == "true"
        });
    match default.and_then(|class| class["metadata"]["name"].as_str()) {
        Some(name) => println!("default StorageClass {name}"),
        None => {
            bail!(
                "the cluster has no default StorageClass: mark one with \
                 storageclass.kubernetes.io/is-default-class"
            )
        }
    }
    Ok(())
}
