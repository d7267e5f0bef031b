//! The keys that a mover (a backup or restore pod) receives.
//!
//! Invariant: a store's password never leaves the operator. A mover receives only the derived
//! passwords of the repositories that it uses.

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
const MIN_PASSWORD_BYTES: usize = 16;

/// Derives the credentials that a backup or restore pod needs for each database in its task.
/// `namespace` is the namespace of the BackupStore's Secret.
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
        password.len() >= MIN_PASSWORD_BYTES,
        "BackupStore {store} needs a Secret {name} in namespace {namespace}, with a `{PASSWORD}` \
         entry of at least {MIN_PASSWORD_BYTES} characters"
    );
    let mut keys = Keyring::new();
    // A cluster without a Secret gets no keys, and does not block the other clusters.
    for cluster in task.clusters() {
        let key = Key {
            namespace: mover.namespace.clone(),
            name: cluster.name.clone(),
        };
        let mut secrets = operator.caches.secrets.group(&key).into_iter();
        let cluster_secret = secrets.find(|it| {
            it.name_any() == names::cluster_secret(&cluster.name) && belongs_to(&**it, &cluster.uid)
        });
        let derived =
            cluster_secret.and_then(|secret| pki::mover_keys(&secret, cluster, password).ok());
        keys.extend(derived.map(|derived| (cluster.uid.clone(), derived)));
    }
    Ok(keys)
}
