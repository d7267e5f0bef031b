//! Watches of namespaced resources. An empty `scope` means all namespaces.

use std::fmt::Debug;
use std::sync::Arc;

use backlot_kubeio::cache::{self, Cache, Key};
use backlot_kubeio::item::Item;
use backlot_kubeio::queue::Queue;
use k8s_openapi::NamespaceResourceScope;
use kube::runtime::watcher::Config;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;

/// Spawns a watch that updates `cache` and calls `on_change` for each changed key.
pub(crate) fn watch_kind<K>(
    client: &Client,
    scope: &str,
    config: Config,
    cache: &Arc<Cache<K>>,
    on_change: impl Fn(Key) + Send + Sync + 'static,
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
    tokio::spawn(cache::run_watch(
        api,
        scope.to_owned(),
        config,
        cache,
        on_change,
    ));
}

/// Returns a callback that adds a key to each of `queues`.
pub(crate) fn enqueue_into(queues: &[&Arc<Queue>]) -> impl Fn(Key) + use<> {
    let queues: Vec<_> = queues.iter().copied().cloned().collect();
    move |key| queues.iter().for_each(|queue| queue.enqueue(&key))
}
