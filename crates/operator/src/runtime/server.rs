//! The operator's HTTP endpoints: `/healthz`, `/readyz`, `/leader` and `/metrics`. They are not
//! authenticated. Per-Database metrics include the namespace and name of the Database.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use backlot_api::Database;
use backlot_api::Reason;
use backlot_core::backup::PROTECTED;
use backlot_kubeio::leadership::Leadership;
use kube::ResourceExt as _;
use tokio::net::TcpListener;

use crate::runtime::caches::Caches;
use crate::runtime::metrics::{DatabaseLabels, Metrics, PerDatabaseLabels, ProtectionLabels};
use crate::runtime::queues::Queues;

/// State shared by the HTTP handlers.
#[derive(Clone)]
pub struct ServerState {
    /// The operator's Prometheus metrics.
    pub metrics: Arc<Metrics>,
    /// The operator's Kubernetes watch caches.
    pub caches: Caches,
    /// The work queues of the controllers.
    pub queues: Queues,
    /// Whether the replica has loaded its caches and has begun to watch all members.
    pub is_ready: Arc<AtomicBool>,
    /// This replica's leader election state.
    pub leadership: Arc<Leadership>,
}

/// Builds the HTTP router.
pub fn app(state: ServerState) -> Router {
    Router::new()
        .route(
            "/healthz",
            get(|State(state): State<ServerState>| async move { liveness(&state.queues) }),
        )
        .route("/readyz", get(ready))
        .route("/leader/{challenge}", get(leader))
        .route("/metrics", get(metrics))
        .with_state(state)
}

/// Fails while a reconcile is hung. The kubelet then restarts this replica, which hands the Lease to
/// a standby. A controller with one worker would otherwise stop for all Databases.
fn liveness(queues: &Queues) -> (StatusCode, &'static str) {
    let Some(key) = queues.hung_reconcile() else {
        return (StatusCode::OK, "ok");
    };
    tracing::error!(%key, "a reconcile is hung, so the liveness probe fails; please report this bug");
    (
        StatusCode::INTERNAL_SERVER_ERROR,
        "a reconcile is hung; the operator's log names its object",
    )
}

async fn ready(State(state): State<ServerState>) -> (StatusCode, &'static str) {
    if state.is_ready.load(Ordering::Relaxed) {
        (StatusCode::OK, "ok")
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "the operator is not ready: it is loading its Kubernetes watch caches or connecting to members",
        )
    }
}

/// Handles a standby replica's liveness probe by signing its challenge. Responds with 503 if this
/// process is not the leader.
async fn leader(
    State(state): State<ServerState>,
    Path(challenge): Path<String>,
) -> Result<String, StatusCode> {
    let proof = state.leadership.prove(&challenge);
    proof.ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

async fn metrics(State(state): State<ServerState>) -> String {
    text(&state.metrics, &state.caches.databases.all())
}

fn text(metrics: &Metrics, databases: &[Arc<Database>]) -> String {
    // A concurrent scrape would see partially rebuilt gauges, which would reset pending alerts.
    static SCRAPE_LOCK: Mutex<()> = Mutex::new(());
    let _guard = SCRAPE_LOCK.lock();
    metrics.databases.clear();
    metrics.protection.clear();
    for (_, _, family) in metrics.per_database_gauges() {
        family.clear();
    }
    for database in databases {
        metrics.databases.get_or_create(&labels(database)).inc();
        count_protection(metrics, database);
        count_service(metrics, database);
    }
    metrics.text()
}

fn labels_for(database: &Database, label: &'static str, value: &str) -> PerDatabaseLabels {
    let name = format!(
        "{}/{}",
        database.namespace().unwrap_or_default(),
        database.name_any()
    );
    [("database", name), (label, value.to_owned())]
}

/// Sets the availability, readiness and certificate expiry gauges. Skips a Database that is stopped
/// or being deleted, so that it raises no alert.
fn count_service(metrics: &Metrics, database: &Database) {
    let should_run = !database.spec.stopped && database.metadata.deletion_timestamp.is_none();
    let Some(status) = database.status.as_ref().filter(|_| should_run) else {
        return;
    };
    let is_bootstrapped = status.groups.iter().any(|group| group.bootstrapped);
    let mut conditions = status.conditions.iter();
    if let Some(it) =
        conditions.find(|it| it.type_ == "Available" && it.status == "False" && is_bootstrapped)
    {
        metrics
            .unavailable
            .get_or_create(&labels_for(database, "reason", &it.reason))
            .set(1);
    }
    let ready = labels(database);
    if ready.ready != "True" {
        metrics
            .unready
            .get_or_create(&labels_for(database, "reason", &ready.reason))
            .set(1);
    }
    if let Some((mode, end)) = status
        .tls
        .as_ref()
        .and_then(|it| Some((it.mode, it.not_after.as_ref()?)))
    {
        let labels = labels_for(database, "mode", &format!("{mode:?}"));
        metrics
            .certificate_expiry
            .get_or_create(&labels)
            .set(end.0.as_second());
    }
}

fn count_protection(metrics: &Metrics, database: &Database) {
    let labels_for = |label, value: &str| labels_for(database, label, value);
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    let protected = conditions
        .clone()
        .find(|condition| condition.type_ == PROTECTED);
    // While the operator does not observe the members, no backups run and Protected is stale.
    let is_frozen = conditions.any(|it| it.reason == Reason::NotObserved);
    let reason = protected.map_or("NoSettings", |it| {
        if is_frozen {
            Reason::NotObserved.as_str()
        } else {
            &it.reason
        }
    });
    let reason = reason.to_string();
    if protected.is_some_and(|it| it.status != "True" || is_frozen) {
        metrics
            .unprotected
            .get_or_create(&labels_for("reason", &reason))
            .set(1);
    }
    metrics
        .protection
        .get_or_create(&ProtectionLabels { reason })
        .inc();
    let status = database.status.as_ref().and_then(|it| it.backup.as_ref());
    let times = status.into_iter().flat_map(|it| {
        [
            ("lastBackupTime", &it.last_backup_time),
            ("lastVerificationTime", &it.last_verification_time),
            ("earliestRestoreTime", &it.earliest_restore_time),
            ("latestRestoreTime", &it.latest_restore_time),
        ]
    });
    for (field, time) in times.filter_map(|(field, time)| Some((field, time.as_ref()?.0))) {
        metrics
            .backup_times
            .get_or_create(&labels_for("field", field))
            .set(time.as_second());
    }
}

/// Binds the server's port. The IPv6 wildcard address falls back to IPv4 on a kernel without IPv6.
pub(crate) async fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }
}

fn labels(database: &Database) -> DatabaseLabels {
    let conditions = database.status.iter().flat_map(|status| &status.conditions);
    let ready = conditions
        .filter(|condition| condition.type_ == "Ready")
        .map(|c| (c.reason.clone(), c.status.clone()))
        .next();
    let (reason, ready) = ready.unwrap_or_else(|| ("New".to_owned(), "Unknown".to_owned()));
    DatabaseLabels {
        class: database.spec.class_name.clone(),
        reason,
        ready,
    }
}

#[cfg(test)]
mod tests {
    use backlot_kubeio::cache::Key;
    use backlot_kubeio::controller::{HUNG_AFTER, RECONCILE_TIMEOUT};
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn liveness_fails_while_a_reconcile_outlasts_its_timeout() {
        let queues = Queues::new(&Caches::default());
        queues.backups.enqueue(&Key::global("orders"));
        tokio::time::sleep(2 * HUNG_AFTER).await;
        let key = queues.backups.next().await;
        tokio::time::sleep(RECONCILE_TIMEOUT).await;
        assert_eq!(liveness(&queues).0, StatusCode::OK);
        tokio::time::sleep(HUNG_AFTER).await;
        assert_eq!(liveness(&queues).0, StatusCode::INTERNAL_SERVER_ERROR);
        queues.backups.done(&key, Ok(None));
        assert_eq!(liveness(&queues).0, StatusCode::OK);
    }

    #[test]
    fn per_database_metrics_are_exported_until_the_database_is_deleted() {
        let time = "2026-01-01T00:00:00Z";
        let database = json!({
            "metadata": {"namespace": "shop", "name": "orders"}, "spec": {"className": "acme"},
            "status": {"backup": {"lastBackupTime": time},
                "tls": {"mode": "Required", "stage": "Required", "applied": true, "notAfter": time},
                "groups": [{"component": "data", "shard": 0, "bootstrapped": true, "epoch": 0, "members": []}], "conditions": [
                {"type": "Available", "status": "False", "reason": "NoQuorum", "message": "", "lastTransitionTime": time},
                {"type": "Protected", "status": "False", "reason": "LogArchiveLagging", "message": "", "lastTransitionTime": time},
            ]},
        });
        let metrics = Metrics::default();
        let output = text(
            &metrics,
            &[Arc::new(serde_json::from_value(database).unwrap())],
        );
        for line in [
            r#"backlot_database_unready{database="shop/orders",reason="New"} 1"#,
            r#"backlot_database_unavailable{database="shop/orders",reason="NoQuorum"} 1"#,
            r#"backlot_database_certificate_expiration_timestamp_seconds{database="shop/orders",mode="Required"} 1767225600"#,
            r#"backlot_database_unprotected{database="shop/orders",reason="LogArchiveLagging"} 1"#,
            r#"backlot_database_backup_timestamp_seconds{database="shop/orders",field="lastBackupTime"} 1767225600"#,
        ] {
            assert!(output.contains(line), "{output}");
        }
        assert!(!text(&metrics, &[]).contains("orders"));
    }
}
