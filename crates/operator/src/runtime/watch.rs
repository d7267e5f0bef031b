//! Watches of what lives in namespaces: in one of them, or in all for an empty `scope`.

use std::fmt::Debug;
use std::sync::Arc;

use backlot_kubeio::cache::{self, Cache, Key};
use backlot_kubeio::item::Item;
use backlot_kubeio::queue::Queue;
use k8s_openapi::NamespaceResourceScope;
use kube::runtime::watcher::Config;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;

/// Keeps a cache current, and tells of each key that changes.
pub(crate) fn watch_kind<K>(
    client: &Client,
    scope: &str,
    config: Config,
    cache: &Arc<Cache<K>>,
    touched: impl Fn(Key) + Send + Sync + 'static,
) where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + PartialEq
        + DeserializeOwned
        + Debug
        + Send
        + Sync
        + 'static,
{
    let api: Api<Item<K>> = if scope.is_empty() {
        Api::all(client.clone())
    } else {
        Api::namespaced(client.clone(), scope)
    };
    let cache = Arc::clone(cache);
    tokio::spawn(cache::keep(api, scope.to_owned(), config, cache, touched));
}

/// What puts a key into each of these queues.
pub(crate) fn touching(queues: &[&Arc<Queue>]) -> impl Fn(Key) + use<> {
    let queues: Vec<_> = queues.iter().copied().cloned().collect();
    move |key| queues.iter().for_each(|queue| queue.touch(&key))
}
