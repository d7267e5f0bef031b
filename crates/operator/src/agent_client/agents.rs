//! Members' agents as the operator sees them: one held watch to each, calls when there is something
//! to say.
//!
//! Invariants: a member whose watch is not open now is [`Observed::Unknown`]; what it said before is
//! not passed on as present. News is a report with another revision, nothing else.

use std::collections::HashMap;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backlot_api::Shared;
use backlot_core::model::snapshot::Observed;
use backlot_kubeio::cache::Key;
use backlot_standard::layout::{self, names};
use backlot_standard::operation::{Act, OperationReport, OperationRequest};
use backlot_standard::request::CallReason;
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;
use backlot_standard::view::SignedView;
use hyper::Method;
use k8s_openapi::api::core::v1::Secret;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::agent_client::calls::Calls;
use crate::agent_client::connection::{CallError, Identity, LONGEST_REPORT, Peer};
use crate::security::pki;

/// First pause after a watch broke; doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// Longest pause between two tries to watch an agent.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Time that the members of a Database have to answer a process that has just begun to follow it.
/// Until then a silent one is not known yet; later it is unhealthy.
const ACQUAINTANCE: Duration = Duration::from_secs(10);
/// How much more for each Database that is followed: a new process greets all their members at once.
const GREETING: Duration = Duration::from_millis(5);
/// Entries of an operation's output that decisions read (`engineId`, of `found` and `join`).
const READ_OUTPUT: &str = "engineId";

/// How to reach the members of one cluster.
#[derive(Clone, Debug)]
pub struct Access {
    /// Identity of the cluster, part of every name.
    pub cluster_uid: String,
    /// The cluster's Secret, with the operator's keys.
    pub secret: Shared<Secret>,
    /// Members and their present addresses.
    pub members: Vec<(String, String)>,
}

/// The operator's side of the agents' interface; tests put members in memory behind it.
pub trait Agents: Send + Sync + 'static {
    /// Watches these members of a Database, and no others of it.
    fn follow(&self, key: &Key, access: &Access);
    /// Stops watching a Database's members.
    fn forget(&self, key: &Key);
    /// The last report over the watch that is open now.
    fn observe(&self, key: &Key, member: &str) -> Observed<MemberStatus>;
    /// Whether every member has been heard of since this process follows the Database, or had time
    /// enough for it: before, silence says nothing about a member.
    fn is_acquainted(&self, key: &Key) -> bool;
    /// Gives a member a view.
    fn put_view(
        &self,
        key: &Key,
        member: &str,
        view: &SignedView,
    ) -> impl Future<Output = Result<(), CallError>> + Send;
    /// Asks a member for an operation.
    fn operate(
        &self,
        key: &Key,
        member: &str,
        request: &OperationRequest,
    ) -> impl Future<Output = Result<OperationReport, CallError>> + Send;
}

type News = Arc<dyn Fn(&Key) + Send + Sync>;

/// Agents over the network.
pub struct NetworkAgents {
    clusters: Mutex<HashMap<Key, Cluster>>,
    news: News,
}

struct Cluster {
    /// The certificates that `identity` was made from: members' entries in the Secret come and go.
    certificate: Vec<u8>,
    identity: Identity,
    since: Instant,
    /// Number of acts that its members were asked for.
    acts: Arc<AtomicU64>,
    members: HashMap<String, Member>,
}

struct Member {
    peer: Peer,
    calls: Calls,
    /// Those about declared objects, which may be many and slow, and must keep no view from it.
    object_calls: Calls,
    /// The last report over the open watch; `None` before the first.
    status: Arc<Mutex<Option<Observed<MemberStatus>>>>,
    task: JoinHandle<()>,
}

impl Member {
    fn status(&self) -> MutexGuard<'_, Option<Observed<MemberStatus>>> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl NetworkAgents {
    /// `news` is called whenever a member of a Database reports something new or is lost.
    pub fn new(news: impl Fn(&Key) + Send + Sync + 'static) -> Self {
        Self {
            clusters: Mutex::default(),
            news: Arc::new(news),
        }
    }

    /// Number of members watched.
    pub fn watched(&self) -> usize {
        self.lock()
            .values()
            .map(|cluster| cluster.members.len())
            .sum()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Cluster>> {
        self.clusters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks a member to act or, with a `question`, for something that it only reads. What it read is
    /// worth nothing once anybody was asked to act.
    async fn call<T: DeserializeOwned>(
        &self,
        key: &Key,
        member: &str,
        (method, path): (Method, &'static str),
        body: Vec<u8>,
        (question, is_about_object): (Option<String>, bool),
    ) -> Result<T, CallError> {
        let known = self.lock().get(key).and_then(|cluster| {
            let known = cluster.members.get(member)?;
            let acts = Arc::clone(&cluster.acts);
            let calls = if is_about_object {
                &known.object_calls
            } else {
                &known.calls
            };
            Some((known.peer.clone(), calls.clone(), acts))
        });
        let (peer, calls, acts) = known.ok_or_else(|| CallError::Connect {
            address: member.to_owned(),
            why: "it has no address".to_owned(),
        })?;
        let is_act = question.is_none();
        let question = question.map_or_else(
            || String::from_utf8_lossy(&body).into_owned(),
            |question| format!("{} {question}", acts.load(Ordering::Relaxed)),
        );
        let call = async move {
            acts.fetch_add(u64::from(is_act), Ordering::Relaxed);
            peer.call::<Value>(method, path, body, LONGEST_REPORT).await
        };
        let (news, database) = (Arc::clone(&self.news), key.clone());
        let answer = calls.ask(question, is_act, call, move || news(&database));
        serde_json::from_value(answer.await?).map_err(|error| CallError::Lost {
            path: path.to_owned(),
            why: format!("unreadable answer: {error}"),
        })
    }
}

impl Agents for NetworkAgents {
    fn follow(&self, key: &Key, access: &Access) {
        let data = access.secret.data.as_ref();
        let certificates = [pki::OPERATOR_CERTIFICATE, pki::CA_CERTIFICATE];
        let certificates = certificates.iter().filter_map(|it| data?.get(*it));
        let certificate: Vec<u8> = certificates.flat_map(|it| &it.0).copied().collect();
        let mut clusters = self.lock();
        if clusters
            .get(key)
            .is_none_or(|known| known.certificate != certificate)
        {
            let identity = match Identity::of(&access.secret) {
                Ok(identity) => identity,
                Err(error) => {
                    tracing::warn!(database = %key, error, "unreadable keys");
                    clusters.remove(key);
                    return;
                }
            };
            let cluster = Cluster {
                certificate,
                identity,
                since: Instant::now(),
                acts: Arc::default(),
                members: HashMap::new(),
            };
            clusters.insert(key.clone(), cluster);
        }
        let Some(cluster) = clusters.get_mut(key) else {
            return;
        };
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
                peer.clone(),
                key.clone(),
                Arc::clone(&status),
                Arc::clone(&self.news),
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
            let status = member.status().clone();
            status.unwrap_or_else(|| Observed::Unknown("not connected yet".to_owned()))
        })
    }

    fn is_acquainted(&self, key: &Key) -> bool {
        let clusters = self.lock();
        let crowd = u32::try_from(clusters.len()).unwrap_or(u32::MAX);
        let patience = ACQUAINTANCE + GREETING.saturating_mul(crowd);
        clusters.get(key).is_none_or(|cluster| {
            let has_answered = |member: &Member| {
                let status = member.status();
                status
                    .as_ref()
                    .is_some_and(|status| status.known().is_some())
            };
            cluster.since.elapsed() >= patience || cluster.members.values().all(has_answered)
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
        // Each question has an id of its own.
        let question = (request.reason == CallReason::Poll)
            .then(|| format!("{:?} {:?}", request.act, request.params));
        let to = (Method::POST, "/v1/operations");
        self.call(
            key,
            member,
            to,
            body,
            (question, request.act == Act::Verb(Verb::Object)),
        )
        .await
    }
}

/// `address:7443`, bracketed for IPv6.
pub fn endpoint(address: &str) -> String {
    let port = layout::AGENT_PORT;
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

/// Whether `next` says something that decisions may depend on. Agents repeat their report every
/// minute, and raise its revision with every change that matters.
fn is_news(present: Option<&Observed<MemberStatus>>, next: &Observed<MemberStatus>) -> bool {
    let version = |status: &MemberStatus| (status.boot_id.clone(), status.revision);
    match present {
        Some(present) => present.known().map(version) != next.known().map(version),
        None => true,
    }
}

/// Drops of a report what no decision reads: a member may say a lot.
fn slim(mut report: MemberStatus) -> MemberStatus {
    for operation in &mut report.operations {
        let output = operation.result.output.take();
        let read = output.and_then(|mut output| output.get_mut(READ_OUTPUT).map(Value::take));
        operation.result.output = read.map(|value| serde_json::json!({READ_OUTPUT: value}));
    }
    report
}

async fn watch(
    peer: Peer,
    key: Key,
    status: Arc<Mutex<Option<Observed<MemberStatus>>>>,
    news: News,
) {
    let put = |value| {
        let mut present = status.lock().unwrap_or_else(PoisonError::into_inner);
        let is_news = is_news(present.as_ref(), &value);
        *present = Some(value);
        drop(present);
        if is_news {
            news(&key);
        }
    };
    let mut pause = FIRST_PAUSE;
    loop {
        let error = peer
            .watch("/v1/watch", |report| {
                pause = FIRST_PAUSE;
                put(Observed::Known(slim(report)));
            })
            .await;
        tracing::debug!(database = %key, peer = %peer.name, %error, "watch ended");
        put(Observed::Unknown(error.to_string()));
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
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
    fn a_repeated_report_is_no_news_however_far_its_engine_has_written() {
        let first = Observed::Known(report(1, 100));
        assert!(is_news(None, &first));
        assert!(!is_news(Some(&first), &Observed::Known(report(1, 200))));
        assert!(is_news(Some(&first), &Observed::Known(report(2, 100))));
        let lost = Observed::Unknown("closed".to_owned());
        assert!(is_news(Some(&first), &lost));
        let refused = Observed::Unknown("refused".to_owned());
        assert!(!is_news(Some(&lost), &refused));
    }

    #[test]
    fn of_an_operations_output_only_what_decisions_read_is_kept() {
        let kept = slim(report(1, 100)).operations.remove(0).result.output;
        assert_eq!(kept, Some(json!({"engineId": "7"})));
    }

    fn access(address: &str) -> Access {
        let order = backlot_core::planning::build::SecretOrder {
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
        }
    }

    #[tokio::test]
    async fn a_member_that_hangs_is_not_waited_for() {
        let (key, agents) = (Key::global("orders"), NetworkAgents::new(|_| {}));
        // Takes connections and never says a word.
        let address = "127.0.71.1";
        let _door = std::net::TcpListener::bind(endpoint(address)).unwrap();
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

    #[tokio::test(start_paused = true)]
    async fn members_that_have_not_answered_yet_are_unknown_only_for_a_while() {
        let key = Key::global("orders");
        let agents = NetworkAgents::new(|_| {});
        agents.follow(&key, &access("127.0.0.1"));
        assert!(!agents.is_acquainted(&key));
        tokio::time::sleep(ACQUAINTANCE + GREETING).await;
        assert!(agents.is_acquainted(&key));
    }
}
