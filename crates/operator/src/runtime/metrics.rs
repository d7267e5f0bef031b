//! The operator's Prometheus metrics.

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
    /// Name of the DatabaseClass.
    pub class: String,
    /// Reason of the Ready condition.
    pub reason: String,
    /// Status of the Ready condition.
    pub ready: String,
}

/// Labels of the `databases_protected` gauge.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ProtectionLabels {
    /// Reason of the Protected condition; `NoSettings` if the Database has no such condition.
    pub reason: String,
}

/// Labels of a per-Database metric. `database` is `namespace/name`, because Prometheus sets its own
/// `namespace` label.
pub type PerDatabaseLabels = [(&'static str, String); 2];

/// Labels of the reconcile counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReconcileLabels {
    /// Name of the controller, such as `database`, `class` or `routes`.
    pub kind: String,
    /// Result of the reconcile: `ok` or `error`.
    pub outcome: String,
}

/// Labels of the request counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    /// HTTP method.
    pub method: String,
    /// Whether the request opens a watch.
    pub watch: String,
}

/// The operator's Prometheus metrics.
pub struct Metrics {
    registry: Mutex<Registry>,
    /// Number of Databases by class and Ready condition.
    pub databases: Family<DatabaseLabels, Gauge>,
    /// Databases by the reason of their Protected condition.
    pub protection: Family<ProtectionLabels, Gauge>,
    /// Databases whose configured backups are not working, by reason.
    pub unprotected: Family<PerDatabaseLabels, Gauge>,
    /// The timestamps in each Database's `status.backup` in Unix seconds, by field name.
    pub backup_times: Family<PerDatabaseLabels, Gauge>,
    /// Databases that cannot accept writes, by reason.
    pub unavailable: Family<PerDatabaseLabels, Gauge>,
    /// Databases that are not ready, by reason.
    pub unready: Family<PerDatabaseLabels, Gauge>,
    /// Certificate expiry of each Database in Unix seconds, labeled with the TLS mode.
    pub certificate_expiry: Family<PerDatabaseLabels, Gauge>,
    /// Reconciles by controller and outcome.
    pub passes: Family<ReconcileLabels, Counter>,
    /// Requests to the Kubernetes API.
    pub requests: Family<RequestLabels, Counter>,
    /// Duration of Database reconciles, in seconds.
    pub reconcile_seconds: Histogram,
    /// The leader election epoch while this operator replica is the leader, and 0 otherwise.
    pub epoch: Gauge<i64, AtomicI64>,
    /// Number of database members whose status the operator is watching.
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
            certificate_expiry: Family::default(),
            passes: Family::default(),
            requests: Family::default(),
            reconcile_seconds: Histogram::new(exponential_buckets(0.001, 4.0, 8)),
            epoch: Gauge::default(),
            members_watched: Gauge::default(),
            registry: Mutex::default(),
        };
        registry.register(
            "databases",
            "Number of Databases by class and Ready condition",
            metrics.databases.clone(),
        );
        registry.register(
            "databases_protected",
            "Number of Databases by the reason of their Protected condition; BackedUp means \
             healthy",
            metrics.protection.clone(),
        );
        for (name, help, family) in metrics.per_database_gauges() {
            registry.register(name, help, family.clone());
        }
        registry.register(
            "reconciles",
            "Total number of reconciles by controller and outcome",
            metrics.passes.clone(),
        );
        registry.register(
            "api_requests",
            "Total number of requests to the Kubernetes API by method",
            metrics.requests.clone(),
        );
        registry.register(
            "database_reconcile_seconds",
            "Duration of Database reconciles in seconds",
            metrics.reconcile_seconds.clone(),
        );
        registry.register(
            "leader_epoch",
            "Leader election epoch while this operator replica is the leader, 0 otherwise",
            metrics.epoch.clone(),
        );
        registry.register(
            "members_watched",
            "Number of database members whose status the operator is watching",
            metrics.members_watched.clone(),
        );
        Self {
            registry: Mutex::new(registry),
            ..metrics
        }
    }
}

impl Metrics {
    /// The name, help text and metric family of each per-Database gauge.
    pub fn per_database_gauges(
        &self,
    ) -> [(
        &'static str,
        &'static str,
        &Family<PerDatabaseLabels, Gauge>,
    ); 5] {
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
                "Backup-related timestamps from status.backup of each Database, in Unix \
                 seconds, by field",
                &self.backup_times,
            ),
            (
                "database_unavailable",
                "1 for each Database whose Available condition is false",
                &self.unavailable,
            ),
            (
                "database_certificate_expiration_timestamp_seconds",
                "Expiry time of the server certificate of each Database, in Unix seconds",
                &self.certificate_expiry,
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
        let labels = ReconcileLabels {
            kind: done.controller.to_owned(),
            outcome: outcome.to_owned(),
        };
        self.passes.get_or_create(&labels).inc();
        if done.controller == "database" {
            self.reconcile_seconds.observe(done.duration.as_secs_f64());
        }
    }

    /// Encodes all metrics in the Prometheus text format.
    pub fn text(&self) -> String {
        let mut text = String::new();
        let registry = self
            .registry
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Err(error) = text::encode(&mut text, &registry) {
            tracing::warn!(%error, "failed to encode metrics");
        }
        text
    }
}
