//! Common code of the hub's controllers.

use std::fmt::Debug;
use std::sync::Arc;

use backlot_core::health::{self, HealthRules, Source};
use backlot_kubeio::cache::{self, Cache, Grouping, Rules};
use backlot_kubeio::controller::{Controller, run};
use backlot_kubeio::events::Events;
use backlot_kubeio::queue::{Priority, Queue};
use backlot_kubeio::writes::{self, WriteOutcome};
use kube::runtime::watcher::Config;
use kube::{Api, Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Starts a watch on kind `K` and `workers` reconcile workers. Returns the watch cache.
pub(crate) fn start<K, C>(
    client: &Client,
    workers: usize,
    controller: impl FnOnce(Arc<Cache<K>>) -> C,
) -> Arc<Cache<K>>
where
    K: Resource<DynamicType = ()>
        + Clone
        + Debug
        + PartialEq
        + DeserializeOwned
        + Send
        + Sync
        + 'static,
    C: Controller,
{
    let cache = Cache::new(Rules::new(Grouping::Own));
    let queue = Arc::new(Queue::new(|_| Priority::Urgent));
    let controller = controller(Arc::clone(&cache));
    let (_, no_leader) = tokio::sync::watch::channel(None);
    tokio::spawn(run(
        controller,
        workers,
        Arc::clone(&queue),
        no_leader,
        |_| {},
    ));
    let on_change = move |key| queue.enqueue_rate_limited(&key);
    tokio::spawn(cache::run_watch(
        Api::all(client.clone()),
        String::new(),
        Config::default(),
        Arc::clone(&cache),
        on_change,
    ));
    cache
}

/// Reports in the status and events of `owner` that the API server rejected a write, or clears that
/// report.
pub(crate) async fn report<K>(
    client: &Client,
    owner: &K,
    outcome: &WriteOutcome,
) -> kube::Result<()>
where
    K: HealthRules + Serialize + DeserializeOwned,
{
    let events = Events::new(client.clone(), "hub");
    let revise = |rejection: Option<&str>| {
        health::with_rejection(owner, Source::Main, rejection, crate::view::now())
    };
    writes::report(client, &events, outcome, revise).await
}
