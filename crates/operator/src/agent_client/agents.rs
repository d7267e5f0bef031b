//! The operator's client for member agents: one long-lived status watch per member, and calls on
//! demand.
//!
//! Invariants: a member without an open watch is [`Observed::Unknown`]; its last report is never
//! returned as current. A report counts as a change only if its revision or boot ID differs.

use std::collections::HashMap;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backlot_api::Shared;
use backlot_core::model::snapshot::Observed;
use backlot_kubeio::cache::{Key, Storage, Stored};
use backlot_standard::layout::{self, names};
use backlot_standard::operation::{OperationAction, OperationReport, OperationRequest};
use backlot_standard::request::CallReason;
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;
use backlot_standard::view::SignedView;
use hyper::Method;
use k8s_openapi::api::core::v1::Secret;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::agent_client::calls::Calls;
use crate::agent_client::connection::{CallError, Identity, MAX_REPORT_BYTES, Peer};
use crate::security::pki;

/// Initial delay before a broken watch is reopened. Doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
/// Maximum delay between two attempts to watch an agent.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Time that members have to report after this process starts watching their Database. Until then,
/// a member without a report is unknown. Afterwards it is unhealthy.
const INITIAL_REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between the first connections to two members. A new process must connect to all members,
/// and unpaced handshakes would delay every reconcile.
const CONNECT_INTERVAL: Duration = Duration::from_millis(1);
/// Added to [`INITIAL_REPORT_TIMEOUT`] per watched Database, in case the operator has too little
/// CPU time to keep up with [`CONNECT_INTERVAL`].
const EXTRA_TIME_PER_DATABASE: Duration = Duration::from_millis(2);
/// The only field of an agent operation's output that the operator needs: the engine's ID for the
/// member. The bootstrap (`found`) and `join` commands return it.
const RETAINED_OUTPUT_KEY: &str = "engineId";

/// How the members' latest reports are held in memory.
static REPORTS: LazyLock<Storage<MemberStatus>> = LazyLock::new(Storage::encoded);

/// A member's latest report, or the reason why there is none. `None` until the first connection
/// attempt has a result.
type Report = Option<Result<Stored<MemberStatus>, String>>;

fn load(report: &Report) -> Option<Observed<MemberStatus>> {
    Some(match report.as_ref()? {
        Ok(status) => Observed::Known(Arc::unwrap_or_clone(status.load())),
        Err(cause) => Observed::Unknown(cause.clone()),
    })
}

/// The addresses and TLS credentials needed to connect to the agents of one database cluster.
#[derive(Clone, Debug)]
pub struct Access {
    /// UID of the cluster, which is part of every certificate name.
    pub cluster_uid: String,
    /// The cluster's Secret, with the operator's keys.
    pub secret: Shared<Secret>,
    /// Name and current IP address of each member.
    pub members: Vec<(String, String)>,
    /// Whether to connect at once, ahead of the members of other Databases.
    pub is_urgent: bool,
}

/// Client interface to member agents. Tests implement it with in-memory members.
pub trait Agents: Send + Sync + 'static {
    /// Watches the members in `access`, and stops watching other members of the Database.
    fn follow(&self, key: &Key, access: &Access);
    /// Stops watching a Database's members.
    fn forget(&self, key: &Key);
    /// Returns the latest status that the member's agent sent over the currently open connection.
    fn observe(&self, key: &Key, member: &str) -> Observed<MemberStatus>;
    /// Whether every member has reported since this process started watching the Database, or the
    /// initial timeout has expired. Until then, a missing report does not indicate a failure.
    fn has_initial_reports(&self, key: &Key) -> bool;
    /// Sends the cluster view (membership and desired configuration) to a member.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unreachable, rejects the view, or has not responded yet.
    fn put_view(
        &self,
        key: &Key,
        member: &str,
        view: &SignedView,
    ) -> impl Future<Output = Result<(), CallError>> + Send;
    /// Requests an operation from a member.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unreachable, rejects the request, or has not responded yet.
    fn operate(
        &self,
        key: &Key,
        member: &str,
        request: &OperationRequest,
    ) -> impl Future<Output = Result<OperationReport, CallError>> + Send;
}

type ChangeCallback = Arc<dyn Fn(&Key) + Send + Sync>;

/// Implementation of [`Agents`] over the network.
pub struct NetworkAgents {
    clusters: Mutex<HashMap<Key, Cluster>>,
    /// The earliest time at which the next Database's members may be connected.
    next_turn: Mutex<Instant>,
    on_change: ChangeCallback,
}

struct Cluster {
    /// Digest of the certificates from which the TLS identity was built. Connections are reopened
    /// when these change, but not when other entries of the cluster's Secret do.
    certificate: [u8; 32],
    identity: Identity,
    /// When the watches started, or will start.
    since: Instant,
    /// Number of mutating requests sent to the members, plus changes of their health. Each
    /// invalidates cached query results.
    change_count: Arc<AtomicU64>,
    members: HashMap<String, Member>,
}

struct Member {
    peer: Peer,
    calls: Calls,
    /// Pending agent calls for DatabaseObjects. They are tracked separately because they can be
    /// numerous and slow, and must not delay configuration updates.
    object_calls: Calls,
    status: Arc<Mutex<Report>>,
    task: JoinHandle<()>,
}

impl Member {
    fn status(&self) -> MutexGuard<'_, Report> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl NetworkAgents {
    /// Creates the client. `on_change` is called when a member's status changes, its watch breaks,
    /// or a late response arrives.
    pub fn new(on_change: impl Fn(&Key) + Send + Sync + 'static) -> Self {
        Self {
            clusters: Mutex::default(),
            next_turn: Mutex::new(Instant::now()),
            on_change: Arc::new(on_change),
        }
    }

    /// Number of database members whose status the operator is watching.
    pub fn watched(&self) -> usize {
        self.lock()
            .values()
            .map(|cluster| cluster.members.len())
            .sum()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Cluster>> {
        self.clusters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether some members are waiting for their first connection attempt.
    pub fn has_waiting_members(&self) -> bool {
        *self
            .next_turn
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            > Instant::now()
    }

    /// Reserves time for the first connections to `members` members, and returns its start.
    fn take_turn(&self, members: usize) -> Instant {
        let mut next = self
            .next_turn
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let turn = Instant::now().max(*next);
        *next = turn + CONNECT_INTERVAL * u32::try_from(members).unwrap_or(0);
        turn
    }

    /// Sends a mutating request or, if `request_key` is set, a read-only query. A mutating request
    /// to any member of the cluster invalidates the cached results of earlier queries.
    async fn call<T: DeserializeOwned>(
        &self,
        key: &Key,
        member: &str,
        (method, path): (Method, &'static str),
        body: Vec<u8>,
        (request_key, is_about_object): (Option<String>, bool),
    ) -> Result<T, CallError> {
        let known = self.lock().get(key).and_then(|cluster| {
            let known = cluster.members.get(member)?;
            let change_count = Arc::clone(&cluster.change_count);
            let calls = if is_about_object {
                &known.object_calls
            } else {
                &known.calls
            };
            Some((known.peer.clone(), calls.clone(), change_count))
        });
        let (peer, calls, change_count) = known.ok_or_else(|| CallError::Connect {
            address: member.to_owned(),
            why: "the member has no IP address".to_owned(),
        })?;
        let is_mutation = request_key.is_none();
        let request_key = request_key.map_or_else(
            || String::from_utf8_lossy(&body).into_owned(),
            |request_key| format!("{} {request_key}", change_count.load(Ordering::Relaxed)),
        );
        let call = async move {
            change_count.fetch_add(u64::from(is_mutation), Ordering::Relaxed);
            peer.call::<Value>(method, path, body, MAX_REPORT_BYTES)
                .await
        };
        let (on_change, database) = (Arc::clone(&self.on_change), key.clone());
        let answer = calls.send(request_key, is_mutation, call, move || on_change(&database));
        serde_json::from_value(answer.await?).map_err(|error| CallError::Lost {
            path: path.to_owned(),
            why: format!("invalid response from the member's agent: {error}"),
        })
    }
}

impl Agents for NetworkAgents {
    fn follow(&self, key: &Key, access: &Access) {
        let data = access.secret.data.as_ref();
        let certificates = [pki::OPERATOR_CERTIFICATE, pki::CA_CERTIFICATE];
        let certificates = certificates.iter().filter_map(|it| data?.get(*it));
        let digest = certificates.fold(Sha256::new(), |digest, it| digest.chain_update(&it.0));
        let certificate: [u8; 32] = digest.finalize().into();
        let mut clusters = self.lock();
        if clusters
            .get(key)
            .is_none_or(|known| known.certificate != certificate)
        {
            let identity = match Identity::of(&access.secret) {
                Ok(identity) => identity,
                Err(error) => {
                    tracing::warn!(database = %key, %error, "cannot load the operator's keys from the cluster Secret");
                    clusters.remove(key);
                    return;
                }
            };
            let cluster = Cluster {
                certificate,
                identity,
                since: self.take_turn(access.members.len()),
                change_count: Arc::default(),
                members: HashMap::new(),
            };
            clusters.insert(key.clone(), cluster);
        }
        let Some(cluster) = clusters.get_mut(key) else {
            return;
        };
        if access.is_urgent && cluster.since > Instant::now() {
            // Replace the watches that are waiting for their turn.
            cluster.since = Instant::now();
            cluster.members.clear();
        }
        cluster.members.retain(|name, known| {
            let is_here = |(member, address): &(String, String)| {
                member == name && endpoint(address) == known.peer.address
            };
            access.members.iter().any(is_here)
        });
        for (member, address) in &access.members {
            if cluster.members.contains_key(member) {
                continue;
            }
            let name = names::member(member, &access.cluster_uid);
            let peer = Peer::new(endpoint(address), name, cluster.identity.clone());
            let status = Arc::new(Mutex::new(None));
            let task = tokio::spawn(watch(
                cluster.since,
                peer.clone(),
                key.clone(),
                Arc::clone(&status),
                Arc::clone(&cluster.change_count),
                Arc::clone(&self.on_change),
            ));
            let followed = Member {
                peer,
                calls: Calls::default(),
                object_calls: Calls::default(),
                status,
                task,
            };
            cluster.members.insert(member.clone(), followed);
        }
    }

    fn forget(&self, key: &Key) {
        self.lock().remove(key);
    }

    fn observe(&self, key: &Key, member: &str) -> Observed<MemberStatus> {
        let clusters = self.lock();
        let known = clusters
            .get(key)
            .and_then(|cluster| cluster.members.get(member));
        known.map_or(Observed::Absent, |member| {
            let status = load(&member.status());
            status.unwrap_or_else(|| {
                Observed::Unknown(
                    "the operator has not connected to the member's agent yet".to_owned(),
                )
            })
        })
    }

    fn has_initial_reports(&self, key: &Key) -> bool {
        let clusters = self.lock();
        let database_count = u32::try_from(clusters.len()).unwrap_or(u32::MAX);
        let timeout =
            INITIAL_REPORT_TIMEOUT + EXTRA_TIME_PER_DATABASE.saturating_mul(database_count);
        clusters.get(key).is_none_or(|cluster| {
            let has_reported = |member: &Member| matches!(*member.status(), Some(Ok(_)));
            cluster.since.elapsed() >= timeout || cluster.members.values().all(has_reported)
        })
    }

    async fn put_view(&self, key: &Key, member: &str, view: &SignedView) -> Result<(), CallError> {
        let body = serde_json::to_vec(view).unwrap_or_default();
        self.call::<Value>(key, member, (Method::PUT, "/v1/view"), body, (None, false))
            .await
            .map(drop)
    }

    async fn operate(
        &self,
        key: &Key,
        member: &str,
        request: &OperationRequest,
    ) -> Result<OperationReport, CallError> {
        let body = serde_json::to_vec(request).unwrap_or_default();
        // Every query has a unique ID, so repeated queries are matched by action and parameters.
        let request_key = (request.reason == CallReason::Poll)
            .then(|| format!("{:?} {:?}", request.act, request.params));
        let to = (Method::POST, "/v1/operations");
        self.call(
            key,
            member,
            to,
            body,
            (
                request_key,
                request.act == OperationAction::Verb(Verb::Object),
            ),
        )
        .await
    }
}

/// Formats an agent's endpoint as `address:7443`, with brackets around an IPv6 address.
pub fn endpoint(address: &str) -> String {
    let port = layout::AGENT_PORT;
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

/// Whether a member's new status report `next` differs from the previous one in a way that can
/// affect planning. Agents repeat their report every minute, and increment its revision on every
/// relevant change.
fn has_changed(present: Option<&Observed<MemberStatus>>, next: &Observed<MemberStatus>) -> bool {
    let version = |status: &MemberStatus| (status.boot_id.clone(), status.revision);
    match present {
        Some(present) => present.known().map(version) != next.known().map(version),
        None => true,
    }
}

/// Whether a member's readiness or its view of the cluster's health has changed. Earlier results of
/// `membership` and `can-disrupt` could then allow an unsafe restart or delay a safe one.
fn has_health_changed(
    present: Option<&Observed<MemberStatus>>,
    next: &Observed<MemberStatus>,
) -> bool {
    // Unready states are all equal, so that a crash loop cannot invalidate every slow query.
    let health = |status: &Observed<MemberStatus>| {
        let health = status.known()?.health.as_ref()?;
        health.ready.then_some(health.cluster)
    };
    present.and_then(health) != health(next)
}

/// Removes the output of operations from a member's status, because it can be large. Keeps only
/// [`RETAINED_OUTPUT_KEY`] and the latest upgrade plan, which the operator needs.
fn strip_output(mut report: MemberStatus) -> MemberStatus {
    let plan = Verb::UpgradePlan.name();
    let latest_plan = report
        .operations
        .iter()
        .rposition(|it| it.id.ends_with(plan));
    let operations = report.operations.iter_mut().enumerate();
    for (_, operation) in operations.filter(|(index, _)| Some(*index) != latest_plan) {
        let output = operation.result.output.take();
        let read =
            output.and_then(|mut output| output.get_mut(RETAINED_OUTPUT_KEY).map(Value::take));
        operation.result.output = read.map(|value| serde_json::json!({RETAINED_OUTPUT_KEY: value}));
    }
    report
}

async fn watch(
    start: Instant,
    peer: Peer,
    key: Key,
    status: Arc<Mutex<Report>>,
    change_count: Arc<AtomicU64>,
    on_change: ChangeCallback,
) {
    let put = |report: Result<MemberStatus, String>| {
        let next = report
            .clone()
            .map_or_else(Observed::Unknown, Observed::Known);
        let mut stored = status.lock().unwrap_or_else(PoisonError::into_inner);
        let present = load(&stored);
        let has_changed = has_changed(present.as_ref(), &next);
        if has_health_changed(present.as_ref(), &next) {
            change_count.fetch_add(1, Ordering::Relaxed);
        }
        *stored = Some(report.map(|it| REPORTS.store(it)));
        drop(stored);
        if has_changed {
            on_change(&key);
        }
    };
    tokio::time::sleep_until(start).await;
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let error = peer
            .watch("/v1/watch", |report| {
                backoff = INITIAL_BACKOFF;
                put(Ok(strip_output(report)));
            })
            .await;
        tracing::debug!(database = %key, peer = %peer.name, %error, "the member's status stream ended; reconnecting");
        put(Err(error.to_string()));
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report(revision: u64, offset: u64) -> MemberStatus {
        serde_json::from_value(json!({
            "standard": "0.1", "revision": revision, "bootId": "b", "member": "orders-0",
            "agent": {"version": "1", "sha256": ""}, "clusterUid": "u", "address": "10.0.0.1",
            "engine": {"phase": "running", "starts": 1}, "config": {},
            "role": {"role": "leader", "writable": true, "position": {"offset": offset}},
            "operations": [{"id": "join/x", "state": "done", "attempts": 1,
                "result": {"output": {"engineId": "7", "rows": [0, 0, 0]}}}],
        }))
        .unwrap()
    }

    #[test]
    fn a_report_with_the_same_revision_is_not_a_change() {
        let first = Observed::Known(report(1, 100));
        assert!(has_changed(None, &first));
        assert!(!has_changed(Some(&first), &Observed::Known(report(1, 200))));
        assert!(has_changed(Some(&first), &Observed::Known(report(2, 100))));
        let lost = Observed::Unknown("closed".to_owned());
        assert!(has_changed(Some(&first), &lost));
        let refused = Observed::Unknown("refused".to_owned());
        assert!(!has_changed(Some(&lost), &refused));
    }

    #[test]
    fn a_change_of_health_invalidates_query_results() {
        let status = |ready: bool, cluster: &str| {
            let health = json!({"process": "up", "ready": ready, "cluster": cluster});
            let mut status = report(1, 100);
            status.health = serde_json::from_value(health).unwrap();
            Observed::Known(status)
        };
        let (healthy, unready) = (status(true, "ok"), status(false, "unknown"));
        let unreachable = Observed::Unknown("closed".to_owned());
        for other in [&unready, &unreachable, &status(true, "degraded")] {
            assert!(has_health_changed(Some(&healthy), other));
            assert!(has_health_changed(Some(other), &healthy));
        }
        assert!(!has_health_changed(Some(&healthy), &healthy));
        assert!(!has_health_changed(Some(&unready), &unreachable));
    }

    #[test]
    fn unused_operation_output_is_removed() {
        let kept = strip_output(report(1, 100))
            .operations
            .remove(0)
            .result
            .output;
        assert_eq!(kept, Some(json!({"engineId": "7"})));
        let mut planned = report(1, 100);
        planned.operations[0].id = "upgrade/orders-0/upgrade-plan".into();
        assert_eq!(strip_output(planned.clone()), planned);
    }

    fn access(address: &str) -> Access {
        let order = backlot_core::planning::build::SecretRequest {
            name: "orders-cluster".into(),
            cluster_uid: "u".into(),
            other_keys: false,
            inherited: std::collections::BTreeMap::new(),
            is_new: true,
            members: vec![],
            labels: Value::Null,
            passwords: std::collections::BTreeMap::new(),
        };
        let data = pki::fill(&order, &std::collections::BTreeMap::new()).unwrap();
        let data = data
            .into_iter()
            .map(|(key, value)| (key, k8s_openapi::ByteString(value)));
        let secret = Secret {
            data: Some(data.collect()),
            ..Secret::default()
        };
        Access {
            cluster_uid: "u".into(),
            secret: secret.into(),
            members: vec![("orders-0".into(), address.into())],
            is_urgent: false,
        }
    }

    #[tokio::test]
    async fn a_member_that_hangs_is_not_waited_for() {
        let (key, agents) = (Key::global("orders"), NetworkAgents::new(|_| {}));
        // Accepts connections and never responds.
        let address = "127.0.71.1";
        let _listener = std::net::TcpListener::bind(endpoint(address)).unwrap();
        agents.follow(&key, &access(address));
        let view = SignedView {
            payload: String::new(),
            signature: String::new(),
        };
        let began = Instant::now();
        let answer = agents.put_view(&key, "orders-0", &view).await;
        assert!(matches!(answer, Err(CallError::Late)), "{answer:?}");
        assert!(began.elapsed() < Duration::from_secs(1));
    }

    #[tokio::test]
    async fn first_connections_are_paced_unless_they_are_urgent() {
        let (key, agents) = (Key::global("orders"), NetworkAgents::new(|_| {}));
        let mut access = access("127.0.71.2");
        let listener = tokio::net::TcpListener::bind(endpoint("127.0.71.2"))
            .await
            .unwrap();
        let connects_within =
            async |time| tokio::time::timeout(time, listener.accept()).await.is_ok();
        agents.take_turn(1_000_000);
        agents.follow(&key, &access);
        assert!(!connects_within(Duration::from_millis(100)).await);
        access.is_urgent = true;
        agents.follow(&key, &access);
        assert!(connects_within(Duration::from_mins(1)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn members_that_have_not_answered_yet_are_unknown_only_for_a_while() {
        let key = Key::global("orders");
        let agents = NetworkAgents::new(|_| {});
        agents.follow(&key, &access("127.0.0.1"));
        assert!(!agents.has_initial_reports(&key));
        tokio::time::sleep(INITIAL_REPORT_TIMEOUT + EXTRA_TIME_PER_DATABASE).await;
        assert!(agents.has_initial_reports(&key));
    }
}
