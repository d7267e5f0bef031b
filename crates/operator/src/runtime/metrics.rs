//! Prometheus metrics: what answers "how many, how long, why not".

use std::sync::Mutex;
use std::sync::atomic::AtomicI64;

use backlot_kubeio::controller::Outcome;
use backlot_kubeio::deadline;
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// Labels of the databases gauge.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct DatabaseLabels {
    /// Class.
    pub class: String,
    /// Reason of the Ready condition.
    pub reason: String,
    /// Status of the Ready condition.
    pub ready: String,
}

/// Labels of the gauge of protection.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ProtectionLabels {
    /// Reason of the Protected condition; `NoSettings` without one.
    pub reason: String,
}

/// Labels of what is told of one Database: `database` is `namespace/name`, as Prometheus has a `namespace` of its own.
pub type OwnLabels = [(&'static str, String); 2];

/// Labels of the pass counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PassLabels {
    /// `database`, `class` or `routes`.
    pub kind: String,
    /// `ok` or `error`.
    pub outcome: String,
}

/// Labels of the request counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    /// HTTP method.
    pub method: String,
    /// Whether it opens a watch.
    pub watch: String,
}

/// All metrics.
pub struct Metrics {
    registry: Mutex<Registry>,
    /// Databases by class and Ready.
    pub databases: Family<DatabaseLabels, Gauge>,
    /// Databases by how they are protected.
    pub protection: Family<ProtectionLabels, Gauge>,
    /// Databases whose backups are not as they want them, by reason.
    pub unprotected: Family<OwnLabels, Gauge>,
    /// Unix seconds of `status.backup` of each Database, by field.
    pub backup_times: Family<OwnLabels, Gauge>,
    /// Databases in which nobody can write, by reason.
    pub unavailable: Family<OwnLabels, Gauge>,
    /// Databases that are not ready, by reason.
    pub unready: Family<OwnLabels, Gauge>,
    /// Unix seconds at which the certificate of each Database ends, with its mode.
    pub certificate_ends: Family<OwnLabels, Gauge>,
    /// Passes by kind and outcome.
    pub passes: Family<PassLabels, Counter>,
    /// Requests to the Kubernetes API.
    pub requests: Family<RequestLabels, Counter>,
    /// Seconds of passes over Databases.
    pub pass_seconds: Histogram,
    /// Epoch while this replica leads, 0 otherwise.
    pub epoch: Gauge<i64, AtomicI64>,
    /// Members watched.
    pub members_watched: Gauge,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("backlot");
        let metrics = Self {
            databases: Family::default(),
            protection: Family::default(),
            unprotected: Family::default(),
            backup_times: Family::default(),
            unavailable: Family::default(),
            unready: Family::default(),
            certificate_ends: Family::default(),
            passes: Family::default(),
            requests: Family::default(),
            pass_seconds: Histogram::new(exponential_buckets(0.001, 4.0, 8)),
            epoch: Gauge::default(),
            members_watched: Gauge::default(),
            registry: Mutex::default(),
        };
        registry.register(
            "databases",
            "Databases by class and Ready condition",
            metrics.databases.clone(),
        );
        registry.register(
            "databases_protected",
            "Databases by the reason of their Protected condition; all is well with BackedUp",
            metrics.protection.clone(),
        );
        for (name, help, family) in metrics.of_each_database() {
            registry.register(name, help, family.clone());
        }
        registry.register(
            "passes",
            "Passes by kind and outcome",
            metrics.passes.clone(),
        );
        registry.register(
            "api_requests",
            "Requests to the Kubernetes API by method",
            metrics.requests.clone(),
        );
        registry.register(
            "database_pass_seconds",
            "Seconds of passes over Databases",
            metrics.pass_seconds.clone(),
        );
        registry.register(
            "leader_epoch",
            "Epoch while this replica leads, 0 otherwise",
            metrics.epoch.clone(),
        );
        registry.register(
            "members_watched",
            "Members whose agents are watched",
            metrics.members_watched.clone(),
        );
        Self {
            registry: Mutex::new(registry),
            ..metrics
        }
    }
}

impl Metrics {
    /// What is told of single Databases: name, help, and the numbers.
    pub fn of_each_database(&self) -> [(&'static str, &'static str, &Family<OwnLabels, Gauge>); 5] {
        [
            (
                "database_unready",
                "1 for each Database whose Ready condition is not true",
                &self.unready,
            ),
            (
                "database_unprotected",
                "1 for each Database whose Protected condition is false",
                &self.unprotected,
            ),
            (
                "database_backup_timestamp_seconds",
                "The times in status.backup of each Database, by field",
                &self.backup_times,
            ),
            (
                "database_unavailable",
                "1 for each Database whose Available condition is false",
                &self.unavailable,
            ),
            (
                "database_certificate_expiration_timestamp_seconds",
                "When the certificate ends that a Database serves",
                &self.certificate_ends,
            ),
        ]
    }

    /// Counts a request to the Kubernetes API.
    pub fn count_request<B>(&self, request: &http::Request<B>) {
        let watch = deadline::is_watch(request);
        let labels = RequestLabels {
            method: request.method().to_string(),
            watch: watch.to_string(),
        };
        self.requests.get_or_create(&labels).inc();
    }

    /// Counts a reconcile.
    pub fn count(&self, done: Outcome) {
        let outcome = if done.is_ok { "ok" } else { "error" };
        let labels = PassLabels {
            kind: done.controller.to_owned(),
            outcome: outcome.to_owned(),
        };
        self.passes.get_or_create(&labels).inc();
        if done.controller == "database" {
            self.pass_seconds.observe(done.took.as_secs_f64());
        }
    }

    /// The text for Prometheus.
    pub fn text(&self) -> String {
        let mut text = String::new();
        let registry = self
            .registry
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Err(error) = text::encode(&mut text, &registry) {
            tracing::warn!(%error, "metrics not written");
        }
        text
    }
}
