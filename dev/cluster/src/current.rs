//! The commands on somebody else's cluster, the one of the current kubeconfig: it is used, never
//! changed as a cluster.

use anyhow::{Context as _, Result, bail};

use crate::arguments::ClusterCommand;
use crate::kubectl::Kubectl;
use crate::programs::sources;

/// Runs a command.
pub fn run(command: ClusterCommand) -> Result<()> {
    match command {
        ClusterCommand::Up { .. } | ClusterCommand::Status => check(&kubectl()?),
        ClusterCommand::Down => {
            println!("CLUSTER=current: the cluster is not ours, so nothing of it is removed");
            Ok(())
        }
        ClusterCommand::LoadImage { .. } => {
            bail!(
                "CLUSTER=current: images cannot be put into the nodes: push them to a registry \
                 that the cluster pulls from"
            )
        }
        ClusterCommand::PauseApi | ClusterCommand::ResumeApi => {
            bail!("CLUSTER=current: its API server is somebody else's")
        }
        ClusterCommand::KillNode { node }
        | ClusterCommand::RestoreNode { node }
        | ClusterCommand::Partition { node }
        | ClusterCommand::Mute { node }
        | ClusterCommand::Heal { node } => {
            bail!("CLUSTER=current: node {node} is not ours to disturb: use the local cluster")
        }
    }
}

/// kubectl on the cluster.
pub fn kubectl() -> Result<Kubectl> {
    Ok(Kubectl {
        programs: sources::client_programs()?,
        kubeconfig: None,
    })
}

/// Says what the cluster is, and fails where it lacks what databases need.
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
