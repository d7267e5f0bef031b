//! The keys that a mover receives.
//!
//! Invariant: the password of a store stays here; a mover gets those of the repositories that it works on.

use anyhow::{Result, ensure};
use backlot_api::backup_store::PASSWORD;
use backlot_api::job::{Keyring, Task};
use backlot_core::backup::mover::Mover;
use backlot_core::model::names;
use backlot_core::model::snapshot::belongs_to;
use backlot_kubeio::cache::Key;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt as _};

use crate::runtime::context::Operator;
use crate::security::pki;

/// Minimum length of a store's password, in bytes.
const SHORTEST_PASSWORD: usize = 16;

/// Derives the keys for each cluster of a task. `namespace` contains the store's Secret.
pub(crate) async fn keyring<A>(
    operator: &Operator<A>,
    mover: &Mover,
    task: &Task,
    namespace: &str,
) -> Result<Keyring> {
    let (store, name) = (mover.store.name_any(), &mover.store.spec.secret_ref.name);
    let secrets: Api<Secret> = Api::namespaced(operator.client.clone(), namespace);
    let entries = secrets.get_opt(name).await?.and_then(|secret| secret.data);
    let password = entries
        .and_then(|mut entries| entries.remove(PASSWORD))
        .unwrap_or_default();
    let password = password.0.trim_ascii();
    ensure!(
        password.len() >= SHORTEST_PASSWORD,
        "BackupStore {store} needs a Secret {name} in namespace {namespace}, with a `{PASSWORD}` of at least \
         {SHORTEST_PASSWORD} characters"
    );
    let mut keys = Keyring::new();
    // One that has lost its Secret is without keys, and holds up no other.
    for cluster in task.clusters() {
        let key = Key {
            namespace: mover.namespace.clone(),
            name: cluster.name.clone(),
        };
        let mut secrets = operator.caches.secrets.group(&key).into_iter();
        let own = secrets.find(|it| {
            it.name_any() == names::cluster_secret(&cluster.name) && belongs_to(&**it, &cluster.uid)
        });
        let made = own.and_then(|secret| pki::mover_keys(&secret, cluster, password).ok());
        keys.extend(made.map(|made| (cluster.uid.clone(), made)));
    }
    Ok(keys)
}
