//! Stores accumulated resource usage (meters) in one ConfigMap per site and publishes the totals as
//! `FleetUsage` objects.
//!
//! Invariants: only stored usage is published. A ConfigMap that cannot be parsed is never
//! overwritten. The meters of an unreachable site are not changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backlot_api::database_quota::Footprint;
use backlot_api::fleet::{FleetUsage, FleetUsageSpec};
use backlot_api::labels;
use backlot_core::fleet::rollout::Fleet;
use backlot_core::fleet::usage::Meter;
use backlot_kubeio::errors::describe;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, PostParams};
use kube::{Api, ResourceExt as _};

use crate::context::Hub;

/// Interval at which the resources reserved by Databases are sampled for usage reports.
const PERIOD: Duration = Duration::from_mins(1);
const PREFIX: &str = "usage-";

/// Records usage in each site's ConfigMap once a minute. Never returns; errors are logged and
/// retried.
pub async fn run(hub: Arc<Hub>) {
    loop {
        if let Err(error) = record_usage(&hub).await {
            tracing::warn!(
                error = describe(&error),
                "failed to list the ConfigMaps that store resource usage; will retry"
            );
        }
        tokio::time::sleep(PERIOD).await;
    }
}

async fn record_usage(hub: &Hub) -> kube::Result<()> {
    let api = Api::<ConfigMap>::default_namespaced(hub.client.clone());
    let stored = api
        .list(&ListParams::default().labels(labels::SITE))
        .await?
        .into_iter();
    let mut all: BTreeMap<_, _> = stored
        .filter_map(|it| Some((it.name_any().strip_prefix(PREFIX)?.to_owned(), it)))
        .collect();
    let fleet = hub.view.fleet();
    for site in fleet.sites.keys() {
        all.entry(site.clone()).or_default();
    }
    for (site, stored) in all {
        match update(&api, &site, stored, &fleet).await {
            Ok(meters) => hub.view.usages.replace(
                &site,
                meters
                    .iter()
                    .flat_map(|(namespace, it)| readings(&site, namespace, it, fleet.now)),
            ),
            Err(error) => tracing::warn!(
                site,
                error = describe(&*error),
                "failed to record the Databases' resource usage; will retry"
            ),
        }
    }
    Ok(())
}

/// Updates the accumulated resource usage of one managed Kubernetes cluster, and returns it by
/// namespace.
async fn update(
    api: &Api<ConfigMap>,
    site: &str,
    mut stored: ConfigMap,
    fleet: &Fleet,
) -> Result<BTreeMap<String, Meter>> {
    let mut meters = BTreeMap::<String, Meter>::new();
    for (namespace, text) in stored.data.iter().flatten() {
        meters.insert(
            namespace.clone(),
            serde_json::from_str(text).with_context(|| format!("{PREFIX}{site}: {namespace}"))?,
        );
    }
    let is_unreachable = fleet.sites.get(site) == Some(&None);
    if is_unreachable {
        return Ok(meters);
    }
    let before = meters.clone();
    let mut footprints: BTreeMap<_, _> =
        before.keys().map(|it| (it, Footprint::default())).collect();
    for (at, database) in fleet.databases.iter().filter(|(at, _)| at.site == site) {
        let sum = footprints.entry(&at.namespace).or_default();
        *sum = *sum + database.state().footprint;
    }
    for (namespace, footprint) in footprints {
        meters
            .entry(namespace.clone())
            .or_default()
            .set(footprint, fleet.now);
    }
    meters.retain(|_, it| !it.is_blank(fleet.now));
    if meters != before {
        let name = format!("{PREFIX}{site}");
        stored.data = Some(
            meters
                .iter()
                .map(|(key, it)| (key.clone(), serde_json::json!(it).to_string()))
                .collect(),
        );
        stored
            .labels_mut()
            .insert(labels::SITE.to_owned(), site.to_owned());
        match stored.metadata.name.replace(name.clone()) {
            Some(_) => api.replace(&name, &PostParams::default(), &stored).await?,
            None => api.create(&PostParams::default(), &stored).await?,
        };
    }
    Ok(meters)
}

fn readings(
    site: &str,
    namespace: &str,
    meter: &Meter,
    now: Timestamp,
) -> impl Iterator<Item = FleetUsage> {
    meter.read(now).into_iter().map(move |(month, used)| {
        let mut usage = FleetUsage::new(
            &format!("{month}.{site}"),
            FleetUsageSpec {
                site: site.to_owned(),
                month,
            },
        );
        (usage.metadata.namespace, usage.status) = (Some(namespace.to_owned()), Some(used));
        usage
    })
}
