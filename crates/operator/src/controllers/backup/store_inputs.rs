//! Reads the Secret and the claim of each BackupStore, which the operator does not watch.

use std::collections::BTreeMap;

use backlot_api::job::PROBE_INTERVAL;
use backlot_api::{BackupStore, Shared};
use backlot_core::backup::probes::Sharing;
use backlot_kubeio::errors::describe;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Secret};
use kube::{Api, Client, ResourceExt as _};
use tokio::time::Instant;

/// The facts about a store's Secret and claim that determine its long-running pods.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    /// Resource version of the Secret, if it exists.
    pub secret_version: Option<String>,
    /// Whether several pods can use the store at the same time.
    pub sharing: Sharing,
}

/// The last known inputs, by the name of the store.
#[derive(Default)]
pub(super) struct StoreInputs(BTreeMap<String, Reading>);

struct Reading {
    time: Instant,
    store_version: Option<String>,
    inputs: Inputs,
}

impl StoreInputs {
    /// Returns a store's inputs, or `None` if they have never been read.
    pub(super) fn of(&self, store: &BackupStore) -> Option<&Inputs> {
        self.0.get(&store.name_any()).map(|it| &it.inputs)
    }

    /// Reads the inputs of each store once per probe interval, and after each change of the store.
    /// A failed read keeps the earlier result, so that it replaces no pod.
    pub(super) async fn refresh(
        &mut self,
        client: &Client,
        namespace: &str,
        stores: &[Shared<BackupStore>],
    ) {
        self.0
            .retain(|name, _| stores.iter().any(|it| it.name_any() == *name));
        for store in stores {
            let store_version = store.resource_version();
            let is_current = self.0.get(&store.name_any()).is_some_and(|it| {
                it.store_version == store_version && it.time.elapsed() < PROBE_INTERVAL
            });
            if is_current {
                continue;
            }
            match read(client, namespace, store, self.of(store)).await {
                Ok(inputs) => {
                    let reading = Reading {
                        time: Instant::now(),
                        store_version,
                        inputs,
                    };
                    self.0.insert(store.name_any(), reading);
                }
                Err(error) => tracing::warn!(
                    store = store.name_any(),
                    error = describe(&error),
                    "cannot read the BackupStore's Secret or claim"
                ),
            }
        }
    }
}

async fn read(
    client: &Client,
    namespace: &str,
    store: &BackupStore,
    earlier: Option<&Inputs>,
) -> kube::Result<Inputs> {
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let secret = secrets.get_opt(&store.spec.secret_ref.name).await?;
    let sharing = match &store.spec.claim_name {
        // An unreadable claim must not hide a change of the Secret.
        Some(name) => (sharing(client, namespace, name).await)
            .unwrap_or(earlier.map_or(Sharing::Uncertain, |it| it.sharing)),
        None => Sharing::Shared,
    };
    Ok(Inputs {
        secret_version: secret.and_then(|it| it.metadata.resource_version),
        sharing,
    })
}

async fn sharing(client: &Client, namespace: &str, name: &str) -> kube::Result<Sharing> {
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    let Some(claim) = claims.get_opt(name).await? else {
        return Ok(Sharing::Uncertain);
    };
    let volumes = Api::<PersistentVolume>::all(client.clone());
    let volume = match claim.spec.as_ref().and_then(|it| it.volume_name.as_ref()) {
        Some(name) => volumes.get_opt(name).await?,
        None => None,
    };
    Ok(Sharing::of(&claim, volume.as_ref()))
}
