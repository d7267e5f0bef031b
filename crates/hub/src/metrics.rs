//! Prometheus metrics of the hub.

use std::sync::Arc;

use backlot_api::DatabaseRollout;
use backlot_api::link::DatabaseLink;
use kube::ResourceExt as _;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::view::View;

type Labels = Vec<(&'static str, String)>;

#[derive(Default)]
pub(crate) struct Metrics {
    /// Number of requests to sites, by site and HTTP method.
    pub requests: Family<Labels, Counter>,
}

impl Metrics {
    /// Renders all metrics. Gauges are rebuilt on each scrape, so deleted objects leave no stale
    /// series.
    pub fn text(
        &self,
        view: &View,
        rollouts: &[Arc<DatabaseRollout>],
        links: &[Arc<DatabaseLink>],
    ) -> String {
        let [sites, databases, halted]: [Family<Labels, Gauge>; 3] = Default::default();
        for site in view.sites.all() {
            let is_connected = site.status.as_ref().is_some_and(|it| it.connected);
            sites
                .get_or_create(&vec![("site", site.name_any())])
                .set(is_connected.into());
        }
        for it in view.databases.all() {
            databases
                .get_or_create(&vec![
                    ("site", it.spec.site.clone()),
                    ("health", it.state().health.to_string()),
                ])
                .inc();
        }
        for rollout in rollouts {
            let is_halted = rollout.status.as_ref().is_some_and(|it| it.is("Halted"));
            halted
                .get_or_create(&vec![("rollout", rollout.name_any())])
                .set(is_halted.into());
        }
        let mut registry = Registry::with_prefix("backlot_hub");
        registry.register(
            "site_connected",
            "Whether the hub is connected to a site (a managed Kubernetes cluster)",
            sites,
        );
        registry.register(
            "databases",
            "Number of Databases by site (Kubernetes cluster) and health",
            databases,
        );
        registry.register(
            "rollout_halted",
            "Whether a DatabaseRollout is halted and needs intervention",
            halted,
        );
        registry.register(
            "site_requests",
            "Number of requests from the hub to sites (managed Kubernetes clusters)",
            self.requests.clone(),
        );
        register_links(&mut registry, links);
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode(&mut text, &registry);
        text
    }
}

fn register_links(registry: &mut Registry, links: &[Arc<DatabaseLink>]) {
    let [ready, risk, lag]: [Family<Labels, Gauge>; 3] = Default::default();
    for link in links {
        let (labels, status) = (
            vec![("link", link.name_any())],
            link.status.clone().unwrap_or_default(),
        );
        ready.get_or_create(&labels).set(status.is("Ready").into());
        risk.get_or_create(&labels)
            .set(status.is("SplitBrainRisk").into());
        if let Some(seconds) = status.lag.and_then(|it| it.seconds?.try_into().ok()) {
            lag.get_or_create(&labels).set(seconds);
        }
    }
    registry.register(
        "link_ready",
        "Whether a DatabaseLink is ready and replicating",
        ready,
    );
    registry.register(
        "link_split_brain_risk",
        "Whether both Databases of a DatabaseLink may accept writes independently",
        risk,
    );
    registry.register(
        "link_lag_seconds",
        "Replication lag of a DatabaseLink in seconds",
        lag,
    );
}
