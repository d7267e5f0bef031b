//! Provisions and binds a volume for every claim, replacing the storage driver and the volume
//! binder.

use anyhow::{Context as _, Result};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Client, ResourceExt as _};
use serde_json::json;

use crate::log_progress;

/// The storage class of every claim.
pub const CLASS: &str = "fleet";
/// Claims that are bound at the same time.
const CONCURRENCY: usize = 16;

/// Binds claims as they appear. Never returns.
pub async fn bind_all(client: Client) {
    let claims = Api::<PersistentVolumeClaim>::all(client.clone());
    watcher(claims, watcher::Config::default())
        .default_backoff()
        .applied_objects()
        .for_each_concurrent(CONCURRENCY, async |claim| match claim {
            Ok(claim) if is_unbound(&claim) => {
                if let Err(error) = bind(&client, &claim).await {
                    log_progress(&format!(
                        "claim {} is not bound: {error:#}",
                        claim.name_any()
                    ));
                }
            }
            Ok(_) => {}
            Err(error) => log_progress(&format!("watching claims: {error}")),
        })
        .await;
}

fn is_unbound(claim: &PersistentVolumeClaim) -> bool {
    let spec = claim.spec.as_ref();
    spec.is_some_and(|spec| spec.volume_name.is_none())
}

async fn bind(client: &Client, claim: &PersistentVolumeClaim) -> Result<()> {
    let namespace = claim.namespace().context("a claim without a namespace")?;
    let spec = claim.spec.clone().context("a claim without a spec")?;
    let name = format!("volume-{}", claim.uid().context("a claim without a UID")?);
    let capacity = spec.resources.and_then(|resources| resources.requests);
    let volume = json!({
        "metadata": {"name": name},
        "spec": {
            "storageClassName": CLASS,
            "accessModes": spec.access_modes,
            "persistentVolumeReclaimPolicy": "Delete",
            "capacity": capacity,
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": namespace,
                "name": claim.name_any(),
                "uid": claim.uid(),
            },
            // No container ever mounts it.
            "hostPath": {"path": "/nowhere"},
        },
    });
    let volume: PersistentVolume = serde_json::from_value(volume)?;
    let volumes = Api::<PersistentVolume>::all(client.clone());
    match volumes.create(&PostParams::default(), &volume).await {
        // A stale event for a claim that is already bound.
        Err(kube::Error::Api(status)) if status.code == 409 => return Ok(()),
        created => created?,
    };
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &namespace);
    let bound = json!({
        "metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
        "spec": {"volumeName": name},
    });
    let status = json!({"status": {
        "phase": "Bound",
        "accessModes": spec.access_modes,
        "capacity": capacity,
    }});
    let params = PatchParams::default();
    claims
        .patch(&claim.name_any(), &params, &Patch::Merge(bound))
        .await?;
    claims
        .patch_status(&claim.name_any(), &params, &Patch::Merge(status))
        .await?;
    Ok(())
}
