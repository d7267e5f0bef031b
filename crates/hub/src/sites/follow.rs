//! Synchronizes the Databases of one managed Kubernetes cluster (site) into the hub's cache with a
//! watch. A periodic heartbeat request detects a broken connection, which would otherwise look like
//! an idle watch.
//!
//! Invariant: sizes are bounded per response, per entry, per namespace and per site.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::fleet::FleetDatabase;
use backlot_api::{Database, DatabaseClass};
use backlot_core::fleet::summary;
use backlot_core::model::names::is_dns_label;
use backlot_kubeio::cache::Key;
use backlot_kubeio::deadline::{WATCH_SECONDS, is_watch, with_deadlines};
use backlot_kubeio::item::Item;
use futures::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use kube::api::ListParams;
use kube::client::Body;
use kube::runtime::watcher::{Config, Error, Event, watcher};
use kube::{Api, Client, Resource as _};
use tokio::time::{Instant, sleep, timeout};
use tower::BoxError;

use crate::context::Hub;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of Databases per list request. Kubernetes stores objects of up to 1.5 MiB, so a page of
/// this size fits the response limit.
const PAGE_SIZE: u32 = 10;
const MAX_RESPONSE_BYTES: usize = 16 << 20;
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
    listed_at: &mut Option<Instant>,
) -> Result<Infallible> {
    let client = with_deadlines(&bounded(hub, site, client));
    tokio::select! {
        heartbeat_error = heartbeats(&client) => heartbeat_error,
        watch_error = watch(hub, site, &client, listed_at) => watch_error,
    }
}

async fn heartbeats(client: &Client) -> Result<Infallible> {
    let classes = Api::<DatabaseClass>::all(client.clone());
    let single_item = ListParams::default().limit(1);
    loop {
        timeout(HEARTBEAT_TIMEOUT, classes.list_metadata(&single_item))
            .await
            .ok()
            .context("the site's API server is not responding")??;
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

async fn watch(
    hub: &Hub,
    site: &str,
    client: &Client,
    listed_at: &mut Option<Instant>,
) -> Result<Infallible> {
    let config = Config::default()
        .timeout(WATCH_SECONDS)
        .page_size(PAGE_SIZE);
    let mut events = watcher(Api::<Item<Database>>::all(client.clone()), config).boxed();
    let view = &hub.view;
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
                let entry = budget.admit(entry(site, &item)?)?;
                initial_list.insert(Key::of(&entry), entry);
            }
            Event::InitDone => {
                view.connect(
                    site,
                    client.clone(),
                    std::mem::take(&mut initial_list).into_values().collect(),
                );
                listed_at.get_or_insert(Instant::now());
                tracing::info!(site, "connected");
            }
            Event::Apply(item) => {
                view.put_database(budget.admit(entry(site, &item)?)?);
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

fn entry(site: &str, item: &Item<Database>) -> Result<FleetDatabase> {
    // Names become part of URL paths, and a name with a dot could impersonate another site's
    // Database.
    let key = Key::of(item);
    ensure!(
        is_dns_label(&key.namespace) && is_dns_label(&key.name),
        "the site's API server returned the name {key}, which is not a valid Database name"
    );
    Ok(item.0.as_ref().map_or_else(
        |_| summary::unreadable(site, item.meta()),
        |it| summary::of(site, it),
    ))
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

/// Wraps a client to count its requests and to reject oversized responses and watch events.
fn bounded(hub: &Hub, site: &str, client: Client) -> Client {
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
        async move {
            let is_watch = is_watch(&request);
            let mut bytes = 0;
            let (head, body) = client.send(request).await?.into_parts();
            let has_lines = is_watch && head.status.is_success();
            let frames = BodyStream::new(body).map(move |frame| {
                let frame = frame?;
                let data = frame.data_ref().map_or(&[][..], |it| it);
                bytes = data.len()
                    + if has_lines && data.contains(&b'\n') {
                        0
                    } else {
                        bytes
                    };
                (bytes <= MAX_RESPONSE_BYTES)
                    .then_some(frame)
                    .ok_or_else(|| {
                        BoxError::from(
                            "the response from the managed Kubernetes cluster is too large",
                        )
                    })
            });
            Ok::<_, kube::Error>(http::Response::from_parts(head, StreamBody::new(frames)))
        }
    });
    Client::new(service, "default")
}
