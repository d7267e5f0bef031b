//! Synchronizes the Databases of one managed Kubernetes cluster (site) into the hub's cache with a
//! watch. A periodic heartbeat request detects a broken connection, which would otherwise look like
//! an idle watch, and an operator that is down.
//!
//! Invariant: sizes are bounded per response, per entry, per namespace and per site.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::DatabaseClass;
use backlot_api::fleet::FleetDatabase;
use backlot_client::operator::Liveness;
use backlot_client::undecoded::{PAGE_SIZE, Undecoded};
use backlot_core::fleet::summary;
use backlot_core::model::names::is_dns_label;
use backlot_kubeio::cache::Key;
use backlot_kubeio::deadline::WATCH_SECONDS;
use futures::StreamExt as _;
use kube::api::ListParams;
use kube::client::Body;
use kube::runtime::watcher::{Config, Error, Event, watcher};
use kube::{Api, Client};
use tokio::time::{Instant, sleep, timeout};

use super::limits::{self, RateLimiter};
use crate::context::Hub;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum JSON size of the cached Database summaries of one Kubernetes cluster, enough for about
/// 10,000 typical Databases.
const SITE_BYTES: usize = 20 << 20;
const NAMESPACE_BYTES: usize = 4 << 20;
const ENTRY_BYTES: usize = 16 << 10;
const TRUNCATED_ENTRY_BYTES: usize = 1 << 10;

pub(super) async fn follow(
    hub: &Hub,
    site: &str,
    client: Client,
    operator_namespaces: &[String],
    operator: &mut Liveness,
    listed_at: &mut Option<Instant>,
) -> Result<Infallible> {
    let client = counted(hub, site, client);
    let requests = limits::for_requests(client.clone());
    let rate_limiter = Arc::new(RateLimiter::new());
    let watching = limits::for_watching(client, Arc::clone(&rate_limiter));
    heartbeat(&requests, operator, operator_namespaces).await?;
    // The Databases are listed again whenever the operator goes down or comes back, because that
    // changes the summary of every one.
    loop {
        let state = operator.state();
        hub.view.set_operator(site, state, operator.down_since());
        let state_changes = async {
            while operator.state() == state {
                sleep(HEARTBEAT_INTERVAL).await;
                heartbeat(&requests, operator, operator_namespaces).await?;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            changed = state_changes => changed?,
            failed = watch(hub, site, &watching, &requests, listed_at) => {
                rate_limiter.check()?;
                return failed;
            }
        }
    }
}

async fn heartbeat(client: &Client, operator: &mut Liveness, namespaces: &[String]) -> Result<()> {
    let requests = async {
        // A missing permission is an error here, but not in the check of the operator.
        let classes = Api::<DatabaseClass>::all(client.clone());
        classes
            .list_metadata(&ListParams::default().limit(1))
            .await?;
        operator.check(client, namespaces).await
    };
    let outcome = timeout(HEARTBEAT_TIMEOUT, requests).await;
    Ok(outcome
        .ok()
        .context("the site's API server is not responding")??)
}

async fn watch(
    hub: &Hub,
    site: &str,
    watching: &Client,
    requests: &Client,
    listed_at: &mut Option<Instant>,
) -> Result<Infallible> {
    let config = Config::default()
        .timeout(WATCH_SECONDS)
        .page_size(PAGE_SIZE);
    let mut events = watcher(Api::<Undecoded>::all(watching.clone()), config).boxed();
    let view = &hub.view;
    let down_since = view.operator_down_since(site);
    let current = |entry: FleetDatabase| match down_since {
        Some(since) => summary::mark_operator_down(&entry, since),
        None => entry,
    };
    let mut budget = Budget::default();
    let mut initial_list = BTreeMap::new();
    loop {
        match events
            .next()
            .await
            .context("the hub's watch on the Databases of a managed Kubernetes cluster has ended")?
            .map_err(cause)?
        {
            Event::Init => budget = Budget::default(),
            Event::InitApply(item) => {
                let entry = current(budget.admit(entry(site, &item)?)?);
                initial_list.insert(Key::of(&entry), entry);
            }
            Event::InitDone => {
                view.connect(
                    site,
                    requests.clone(),
                    std::mem::take(&mut initial_list).into_values().collect(),
                );
                listed_at.get_or_insert(Instant::now());
                tracing::info!(site, "connected");
            }
            Event::Apply(item) => {
                view.put_database(current(budget.admit(entry(site, &item)?)?));
                view.edit_site(site, |it| it.databases = Some(budget.sizes.len()));
            }
            Event::Delete(item) => {
                let key = Key::of(&entry(site, &item)?);
                budget.release(&key);
                view.databases.remove(key);
                view.edit_site(site, |it| it.databases = Some(budget.sizes.len()));
            }
        }
    }
}

fn cause(error: Error) -> anyhow::Error {
    match error {
        Error::InitialListFailed(it) | Error::WatchStartFailed(it) | Error::WatchFailed(it) => {
            it.into()
        }
        other => other.into(),
    }
}

fn entry(site: &str, item: &Undecoded) -> Result<FleetDatabase> {
    // Names become part of URL paths, and a name with a dot could impersonate another site's
    // Database.
    let key = Key::of(item);
    ensure!(
        is_dns_label(&key.namespace) && is_dns_label(&key.name),
        "the site's API server returned the name {key}, which is not a valid Database name"
    );
    Ok(item.summary(site))
}

/// Tracks the JSON size of the cached Database summaries of one Kubernetes cluster, in bytes.
#[derive(Default)]
struct Budget {
    sizes: BTreeMap<Key, usize>,
    namespaces: BTreeMap<String, usize>,
    sum: usize,
}

impl Budget {
    /// Counts a Database summary against the cache's size limits, and truncates it if it or its
    /// namespace is too large. Fails if its Kubernetes cluster exceeds the total limit.
    fn admit(&mut self, mut entry: FleetDatabase) -> Result<FleetDatabase> {
        let key = Key::of(&entry);
        self.release(&key);
        let namespace = self.namespaces.entry(key.namespace.clone()).or_default();
        let mut size = serde_json::to_vec(&entry)?.len().max(TRUNCATED_ENTRY_BYTES);
        if size > ENTRY_BYTES || *namespace + size > NAMESPACE_BYTES {
            (entry, size) = (summary::truncated(entry), TRUNCATED_ENTRY_BYTES);
        }
        *namespace += size;
        self.sum += size;
        self.sizes.insert(key, size);
        if self.sum > SITE_BYTES
            && let Some((largest, _)) = self.namespaces.iter().max_by_key(|(_, bytes)| **bytes)
        {
            bail!(
                "the site's Databases exceed the hub's size limit; check the Databases in \
                 namespace {largest}, which account for the most data"
            );
        }
        Ok(entry)
    }

    fn release(&mut self, key: &Key) {
        let size = self.sizes.remove(key).unwrap_or(0);
        self.sum -= size;
        let left = self.namespaces.remove(&key.namespace).unwrap_or(0) - size;
        self.namespaces
            .extend((left > 0).then(|| (key.namespace.clone(), left)));
    }
}

/// Wraps a client to count its requests.
fn counted(hub: &Hub, site: &str, client: Client) -> Client {
    let requests = hub.metrics.requests.clone();
    let site = site.to_owned();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        requests
            .get_or_create(&vec![
                ("site", site.clone()),
                ("method", request.method().to_string()),
            ])
            .inc();
        let client = client.clone();
        async move { client.send(request).await }
    });
    Client::new(service, "default")
}
