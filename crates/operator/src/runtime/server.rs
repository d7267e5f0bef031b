//! `/healthz`, `/readyz`, `/leader` and `/metrics` of the operator. They tell counts and reasons, never a name
//! of a user's object.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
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
use crate::runtime::metrics::{DatabaseLabels, Metrics, OwnLabels, ProtectionLabels};

/// What the server tells about.
#[derive(Clone)]
pub struct Observed {
    /// Metrics.
    pub metrics: Arc<Metrics>,
    /// Caches.
    pub caches: Caches,
    /// Namespaces that are watched, or one empty name for all.
    pub scopes: Arc<BTreeSet<String>>,
    /// This process's part in leadership.
    pub leadership: Arc<Leadership>,
}

/// The routes.
pub fn app(observed: Observed) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok" }))
        .route("/readyz", get(ready))
        .route("/leader/{challenge}", get(leader))
        .route("/metrics", get(metrics))
        .with_state(observed)
}

async fn ready(State(observed): State<Observed>) -> (StatusCode, &'static str) {
    if observed.caches.are_ready(&observed.scopes) {
        (StatusCode::OK, "ok")
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "first lists are not complete",
        )
    }
}

/// Proves to another replica that this process leads now.
async fn leader(
    State(observed): State<Observed>,
    Path(challenge): Path<String>,
) -> Result<String, StatusCode> {
    let proof = observed.leadership.prove(&challenge);
    proof.ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

async fn metrics(State(observed): State<Observed>) -> String {
    text(&observed.metrics, &observed.caches.databases.all())
}

fn text(metrics: &Metrics, databases: &[Arc<Database>]) -> String {
    // Two readers at once would see each other's halves, and an alert would begin anew.
    static ONE: Mutex<()> = Mutex::new(());
    let _one = ONE.lock();
    metrics.databases.clear();
    metrics.protection.clear();
    for (_, _, family) in metrics.of_each_database() {
        family.clear();
    }
    for database in databases {
        metrics.databases.get_or_create(&labels(database)).inc();
        count_protection(metrics, database);
        count_service(metrics, database);
    }
    metrics.text()
}

fn own(database: &Database, label: &'static str, value: &str) -> OwnLabels {
    let name = format!(
        "{}/{}",
        database.namespace().unwrap_or_default(),
        database.name_any()
    );
    [("database", name), (label, value.to_owned())]
}

/// Whether clients are served, and for how long yet. One that is stopped or being deleted is missed by nobody.
fn count_service(metrics: &Metrics, database: &Database) {
    let is_wanted = !database.spec.stopped && database.metadata.deletion_timestamp.is_none();
    let Some(status) = database.status.as_ref().filter(|_| is_wanted) else {
        return;
    };
    let is_founded = status.groups.iter().any(|group| group.bootstrapped);
    let mut conditions = status.conditions.iter();
    if let Some(it) =
        conditions.find(|it| it.type_ == "Available" && it.status == "False" && is_founded)
    {
        metrics
            .unavailable
            .get_or_create(&own(database, "reason", &it.reason))
            .set(1);
    }
    let ready = labels(database);
    if ready.ready != "True" {
        metrics
            .unready
            .get_or_create(&own(database, "reason", &ready.reason))
            .set(1);
    }
    if let Some((mode, end)) = status
        .tls
        .as_ref()
        .and_then(|it| Some((it.mode, it.not_after.as_ref()?)))
    {
        let labels = own(database, "mode", &format!("{mode:?}"));
        metrics
            .certificate_ends
            .get_or_create(&labels)
            .set(end.0.as_second());
    }
}

fn count_protection(metrics: &Metrics, database: &Database) {
    let own = |label, value: &str| own(database, label, value);
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    let protected = conditions
        .clone()
        .find(|condition| condition.type_ == PROTECTED);
    // Where the operator looks at no member, no backup is made and the condition is as it was.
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
            .get_or_create(&own("reason", &reason))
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
            .get_or_create(&own("field", field))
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
    use serde_json::json;

    use super::*;

    #[test]
    fn a_database_that_is_not_protected_is_told_by_name_until_it_is_gone() {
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
        let told = text(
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
            assert!(told.contains(line), "{told}");
        }
        assert!(!text(&metrics, &[]).contains("orders"));
    }
}
