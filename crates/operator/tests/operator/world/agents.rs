//! An in-memory implementation of [`Agents`]. As on the network, a member is reachable only at its
//! current address and under the name in its certificate.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use backlot_core::model::snapshot::Observed;
use backlot_kubeio::cache::Key;
use backlot_operator::agent_client::agents::{Access, Agents};
use backlot_operator::agent_client::connection::CallError;
use backlot_standard::operation::{OperationReport, OperationRequest};
use backlot_standard::request::CallReason;
use backlot_standard::status::MemberStatus;
use backlot_standard::view::SignedView;
use backlot_testkit::fake_agent::{AgentError, FakeMembers};
use tokio::sync::watch;
use tokio::time::Instant;

/// The agents of one operator process.
#[derive(Clone)]
pub struct MemoryAgents {
    members: FakeMembers,
    state: Arc<Mutex<State>>,
    crash: Arc<watch::Sender<bool>>,
}

type Response = Result<OperationReport, CallError>;

#[derive(Default)]
struct State {
    /// The cluster UID and the member addresses of each watched Database.
    followed: BTreeMap<Key, (String, BTreeMap<String, String>)>,
    calls: u64,
    crash_after: Option<u64>,
    withhold_reports: bool,
    delay_responses: bool,
    /// Delayed responses by request key: whether the request mutates, when it was sent, and the
    /// result.
    late: BTreeMap<String, (bool, Instant, Response)>,
}

impl MemoryAgents {
    pub fn new(members: &FakeMembers) -> Self {
        Self {
            members: members.clone(),
            state: Arc::default(),
            crash: Arc::new(watch::Sender::new(false)),
        }
    }

    /// Number of views and operation requests sent so far.
    pub fn calls(&self) -> u64 {
        self.state().calls
    }

    /// Simulates that no member has reported yet, as after an operator start.
    pub fn withhold_reports(&self, withhold_reports: bool) {
        self.state().withhold_reports = withhold_reports;
    }

    /// Makes members respond more slowly than a reconcile waits.
    pub fn delay_responses(&self, delay_responses: bool) {
        self.state().delay_responses = delay_responses;
    }

    /// Crashes the operator after this many calls, before it receives the last response.
    pub fn crash_after(&self, calls: u64) {
        self.state().crash_after = Some(calls);
    }

    /// Waits until the operator has crashed.
    pub async fn crash(&self) {
        let _ = self.crash.subscribe().wait_for(|crashed| *crashed).await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Returns the member's status if its address and identity match what the operator expects.
    fn reach(&self, key: &Key, member: &str) -> Result<MemberStatus, CallError> {
        let refused = |why: &str| CallError::Connect {
            address: member.to_owned(),
            why: why.to_owned(),
        };
        let followed = self.state().followed.get(key).cloned();
        let (cluster_uid, addresses) =
            followed.ok_or_else(|| refused("the Database is not watched"))?;
        let address = addresses
            .get(member)
            .ok_or_else(|| refused("the member has no IP address"))?;
        let status = self
            .members
            .status(&key.namespace, member)
            .map_err(|error| refused(&error.to_string()))?;
        if status.address != *address {
            return Err(refused("the member's address has changed"));
        }
        if status.cluster_uid != cluster_uid || status.member != member {
            return Err(refused("its certificate has another name"));
        }
        Ok(status)
    }

    async fn count(&self) {
        let is_dead = {
            let mut state = self.state();
            state.calls += 1;
            state.crash_after.is_some_and(|calls| state.calls >= calls)
        };
        if is_dead {
            self.crash.send_replace(true);
            pending::<()>().await;
        }
    }
}

fn lost(path: &str, error: AgentError) -> CallError {
    let path = path.to_owned();
    match error {
        AgentError::Unreachable => CallError::Connect {
            address: path,
            why: "no route".to_owned(),
        },
        AgentError::Lost => CallError::Lost {
            path,
            why: "timed out".to_owned(),
        },
        AgentError::Refused { status, error } => CallError::Refused {
            path,
            status,
            message: error,
            seen_epoch: None,
        },
    }
}

impl Agents for MemoryAgents {
    fn follow(&self, key: &Key, access: &Access) {
        let members = access.members.iter().cloned().collect();
        self.state()
            .followed
            .insert(key.clone(), (access.cluster_uid.clone(), members));
    }

    fn forget(&self, key: &Key) {
        self.state().followed.remove(key);
    }

    fn observe(&self, key: &Key, member: &str) -> Observed<MemberStatus> {
        let is_followed = self
            .state()
            .followed
            .get(key)
            .is_some_and(|(_, members)| members.contains_key(member));
        if !is_followed {
            return Observed::Absent;
        }
        if self.state().withhold_reports {
            return Observed::Unknown("not connected yet".to_owned());
        }
        self.reach(key, member).map_or_else(
            |error| Observed::Unknown(error.to_string()),
            // No mover runs here, so the members of a staging Database have their backup at once.
            |status| {
                Observed::Known(MemberStatus {
                    restored: key.name.starts_with("restore-"),
                    ..status
                })
            },
        )
    }

    fn has_initial_reports(&self, _: &Key) -> bool {
        !self.state().withhold_reports
    }

    async fn put_view(&self, key: &Key, member: &str, view: &SignedView) -> Result<(), CallError> {
        let response = match self.reach(key, member) {
            Ok(_) => self
                .members
                .put_view(&key.namespace, member, view)
                .map_err(|error| lost("/v1/view", error)),
            Err(error) => Err(error),
        };
        self.count().await;
        if self.state().delay_responses {
            return Err(CallError::Late);
        }
        response.map(drop)
    }

    async fn operate(
        &self,
        key: &Key,
        member: &str,
        request: &OperationRequest,
    ) -> Result<OperationReport, CallError> {
        let is_mutation = request.reason != CallReason::Poll;
        let id = if is_mutation { &*request.id } else { "" };
        let request_key = format!("{key} {member} {id} {:?} {:?}", request.act, request.params);
        let delayed = self.state().late.get(&request_key).cloned();
        if let Some((_, since, response)) = delayed {
            if since.elapsed() < Duration::from_secs(1) {
                return Err(CallError::Late);
            }
            self.state().late.remove(&request_key);
            return response;
        }
        let response = match self.reach(key, member) {
            Ok(_) => self
                .members
                .operate(&key.namespace, member, request)
                .map_err(|error| lost("/v1/operations", error)),
            Err(error) => Err(error),
        };
        self.count().await;
        let mut state = self.state();
        if state.delay_responses {
            // A mutating request invalidates the results of earlier queries.
            state
                .late
                .retain(|_, (was_mutation, ..)| *was_mutation || !is_mutation);
            let delayed = (is_mutation, Instant::now(), response);
            state.late.insert(request_key, delayed);
            return Err(CallError::Late);
        }
        response
    }
}
