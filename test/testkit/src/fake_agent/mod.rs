//! In-memory agents and engines for operator tests, without TLS, files or processes.
//!
//! The members run as the [`Workload`] of a [`crate::simulated::Cluster`]. Each started pod has an
//! agent, and volume contents outlive the pod.
//!
//! Invariants: an agent rejects stale views and epochs, never repeats a successful operation, and
//! never bootstraps an empty volume unless requested. A request that would harm a real cluster is
//! executed and recorded in [`FakeMembers::violations`].

mod agent;
mod engine;
mod operations;
mod report;
mod runtime;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use backlot_standard::manifest::{Elections, Leadership, Manifest};
use backlot_standard::operation::{OperationReport, OperationRequest};
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;
use backlot_standard::view::SignedView;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::Value;

use crate::simulated::{Started, Workload};
use agent::{Agent, Volume};
use engine::Groups;
pub use engine::WriteError;

/// Identifies a member's pod: (namespace, name).
pub type PodKey = (String, String);

/// A failed request to an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentError {
    /// The pod is not running or is partitioned.
    Unreachable,
    /// The response was lost. The request may or may not have been executed.
    Lost,
    /// The agent refused.
    Refused {
        /// HTTP status.
        status: u16,
        /// The agent's error message.
        error: String,
    },
}

impl std::fmt::Display for AgentError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unreachable => write!(f, "the agent cannot be reached"),
            Self::Lost => write!(f, "the agent did not respond"),
            Self::Refused { status, error } => write!(f, "the agent refused ({status}): {error}"),
        }
    }
}

impl std::error::Error for AgentError {}

/// A fault injected into a verb call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misbehaviour {
    /// The call hangs. An operation stays *running*, and a polled value becomes unknown.
    Hang,
    /// The result is not JSON. The outcome is *unknown* and the agent retries.
    Garbage,
    /// The call crashes the engine. The outcome is *unknown*.
    Crash,
    /// The verb refuses the call as unsafe and reports a blocker.
    Refuse,
    /// The call fails without any effect.
    Fail,
    /// The call succeeds, but the agent's response to the operator is lost.
    LoseReply,
    /// The call takes this many simulation steps.
    Slow(u32),
    /// The call reports success without any effect.
    Lie,
}

/// A record of an action that an agent performed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionRecord {
    /// Sequence number across all members, starting at 1.
    pub number: u64,
    /// The member that performed the action.
    pub member: String,
    /// A verb name, `start`, `stop`, `restart` or `view`.
    pub act: String,
    /// The target of the action, if it is another member.
    pub subject: Option<String>,
    /// The operation ID. Empty for actions that the agent initiated.
    pub operation: String,
}

/// The capabilities of the fake database image.
#[derive(Clone, Debug)]
pub struct FakeImage {
    /// The image's manifest.
    pub manifest: Manifest,
    /// The verbs that the image implements.
    pub verbs: BTreeSet<Verb>,
}

impl FakeImage {
    /// Loads the fake image from `dev/images` with the given election mode.
    ///
    /// # Errors
    ///
    /// Fails if the embedded manifest cannot be parsed.
    pub fn new(elections: Elections) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let text = match elections {
            Elections::Agent => include_str!("../../../../dev/images/fake-led/db/manifest.yaml"),
            Elections::Engine | Elections::None => {
                include_str!("../../../../dev/images/fake/db/manifest.yaml")
            }
        };
        let mut manifest: Manifest = serde_norway::from_str(text)?;
        manifest.elections = elections;
        if elections == Elections::None {
            manifest
                .components
                .iter_mut()
                .for_each(|component| component.leader = Leadership::None);
        }
        let mut verbs: BTreeSet<Verb> = [
            Verb::Render,
            Verb::Prepare,
            Verb::Found,
            Verb::Join,
            Verb::Leave,
            Verb::Forget,
            Verb::Rebalance,
            Verb::Role,
            Verb::Health,
            Verb::Membership,
            Verb::CanDisrupt,
            Verb::Reconfigure,
        ]
        .into();
        if elections == Elections::Agent {
            verbs.extend([Verb::Promote, Verb::Demote, Verb::Follow]);
        }
        Ok(Self { manifest, verbs })
    }
}

/// The members of all fake databases. Clones share the same state.
#[derive(Clone)]
pub struct FakeMembers(Arc<Mutex<State>>);

pub(crate) struct State {
    image: FakeImage,
    groups: Groups,
    agents: BTreeMap<PodKey, Agent>,
    volumes: BTreeMap<String, Volume>,
    misbehaviours: Vec<(String, Verb, Misbehaviour, u32)>,
    cut_off: BTreeSet<PodKey>,
    manifest: Option<Value>,
    actions: Vec<ActionRecord>,
    violations: Vec<String>,
    boots: u64,
    incarnations: u64,
    clock: i64,
}

impl FakeMembers {
    /// Creates an empty set of members that will run `image`.
    pub fn new(image: FakeImage) -> Self {
        Self(Arc::new(Mutex::new(State {
            image,
            groups: Groups::default(),
            agents: BTreeMap::new(),
            volumes: BTreeMap::new(),
            misbehaviours: vec![],
            cut_off: BTreeSet::new(),
            manifest: None,
            actions: vec![],
            violations: vec![],
            boots: 0,
            incarnations: 0,
            clock: 1_767_225_600,
        })))
    }

    /// Simulates `GET /v1/status`, or the latest line of `GET /v1/watch`.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unreachable.
    pub fn status(&self, namespace: &str, pod: &str) -> Result<MemberStatus, AgentError> {
        let state = self.state();
        state
            .reachable(namespace, pod)
            .map(|agent| state.report(agent))
    }

    /// Simulates `PUT /v1/view` and returns the generation of the stored view.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unreachable, or the view is invalid, stale or for another cluster.
    pub fn put_view(
        &self,
        namespace: &str,
        pod: &str,
        view: &SignedView,
    ) -> Result<u64, AgentError> {
        let mut state = self.state();
        state.reachable(namespace, pod)?;
        state.accept_view(&(namespace.to_owned(), pod.to_owned()), view)
    }

    /// Simulates `POST /v1/operations`.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unreachable or rejects the request, or the response is lost.
    pub fn operate(
        &self,
        namespace: &str,
        pod: &str,
        request: &OperationRequest,
    ) -> Result<OperationReport, AgentError> {
        let mut state = self.state();
        state.reachable(namespace, pod)?;
        state.operate(&(namespace.to_owned(), pod.to_owned()), request)
    }

    /// Simulates `GET /v1/operations/{id}`. `None` corresponds to 404.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unreachable.
    pub fn operation(
        &self,
        namespace: &str,
        pod: &str,
        id: &str,
    ) -> Result<Option<OperationReport>, AgentError> {
        let state = self.state();
        let agent = state.reachable(namespace, pod)?;
        Ok(state.journal(agent).get(id).cloned())
    }

    /// Simulates `GET /v1/manifest`, which returns `manifest` and `verbs`.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unreachable or [`Self::set_manifest`] configured an error.
    pub fn manifest(&self, namespace: &str, pod: &str) -> Result<Value, AgentError> {
        let state = self.state();
        state.reachable(namespace, pod)?;
        match &state.manifest {
            Some(refusal) if refusal["error"].is_string() => Err(AgentError::Refused {
                status: 422,
                error: refusal["error"].as_str().unwrap_or_default().to_owned(),
            }),
            Some(other) => Ok(other.clone()),
            None => Ok(
                serde_json::json!({"manifest": state.image.manifest, "verbs": state.image.verbs}),
            ),
        }
    }

    /// Overrides the response to `GET /v1/manifest`. `{"error": …}` produces a 422 response.
    pub fn set_manifest(&self, answer: Value) {
        self.state().manifest = Some(answer);
    }

    /// Injects a fault into the next `times` calls of `verb` on `member`.
    pub fn misbehave(&self, member: &str, verb: Verb, how: Misbehaviour, times: u32) {
        self.state()
            .misbehaviours
            .push((member.to_owned(), verb, how, times));
    }

    /// Removes all injected verb faults.
    pub fn clear_faults(&self) {
        self.state().misbehaviours.clear();
    }

    /// Makes the member's agent unreachable. The engine keeps running.
    pub fn cut_off(&self, namespace: &str, pod: &str) {
        self.state()
            .cut_off
            .insert((namespace.to_owned(), pod.to_owned()));
    }

    /// Ends [`Self::cut_off`].
    pub fn reconnect(&self, namespace: &str, pod: &str) {
        self.state()
            .cut_off
            .remove(&(namespace.to_owned(), pod.to_owned()));
    }

    /// Crashes a member's engine. The agent restarts it in the next step.
    pub fn crash_engine(&self, namespace: &str, pod: &str) {
        self.state().crash(&(namespace.to_owned(), pod.to_owned()));
    }

    /// Puts files of unknown origin on a volume that no agent has seen yet.
    pub fn put_foreign_files(&self, volume: &str) {
        self.state()
            .volumes
            .entry(volume.to_owned())
            .or_default()
            .foreign = true;
    }

    /// Simulates reformatting a volume, which erases the stamp, view, journal and data.
    pub fn wipe_volume(&self, volume: &str) {
        self.state()
            .volumes
            .insert(volume.to_owned(), Volume::default());
    }

    /// Simulates a client write to the leader, or to any member of a leaderless engine.
    ///
    /// # Errors
    ///
    /// Fails if the cluster is not bootstrapped, has no running member, or lacks a required leader
    /// or quorum.
    pub fn write(&self, cluster_uid: &str, key: &str, value: &str) -> Result<(), WriteError> {
        self.state().write(cluster_uid, key, value)
    }

    /// The client data on a member's volume.
    pub fn read(&self, namespace: &str, pod: &str) -> BTreeMap<String, String> {
        let state = self.state();
        let agent = state.agents.get(&(namespace.to_owned(), pod.to_owned()));
        let data = agent
            .and_then(|agent| state.volumes.get(&agent.volume))
            .and_then(|volume| volume.data.as_ref());
        data.map(|data| data.records.clone()).unwrap_or_default()
    }

    /// The IDs of the members that the engine counts in any group of the cluster.
    pub fn joined(&self, cluster_uid: &str) -> BTreeSet<String> {
        self.state().groups.joined(cluster_uid)
    }

    /// All actions that agents performed, oldest first.
    pub fn actions(&self) -> Vec<ActionRecord> {
        self.state().actions.clone()
    }

    /// Counts how often `member` performed an action. An empty `member` selects all members.
    pub fn count(&self, member: &str, act: &str) -> usize {
        let state = self.state();
        let hits = |action: &&ActionRecord| {
            (member.is_empty() || action.member == member) && action.act == act
        };
        state.actions.iter().filter(hits).count()
    }

    /// The events that would have harmed a real cluster: a second bootstrap, quorum loss, two
    /// leaders, or deletion of the data of a member that had not left.
    pub fn violations(&self) -> Vec<String> {
        self.state().violations.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Workload for FakeMembers {
    fn started(&mut self, started: &Started) {
        self.state().boot(started);
    }

    fn ready(&mut self, pod: &Pod) -> bool {
        let state = self.state();
        let pod_key = (pod.namespace().unwrap_or_default(), pod.name_any());
        state
            .agents
            .get(&pod_key)
            .is_some_and(|agent| agent.inspection || state.is_ready(agent))
    }

    fn stopped(&mut self, namespace: &str, pod: &str) {
        self.state()
            .shut_down(&(namespace.to_owned(), pod.to_owned()));
    }

    fn volume_deleted(&mut self, volume: &str) {
        self.state().lose_volume(volume);
    }

    fn step(&mut self) -> bool {
        self.state().step()
    }
}

impl State {
    fn reachable(&self, namespace: &str, pod: &str) -> Result<&Agent, AgentError> {
        let pod_key = (namespace.to_owned(), pod.to_owned());
        match self.agents.get(&pod_key) {
            Some(agent) if !self.cut_off.contains(&pod_key) => Ok(agent),
            _ => Err(AgentError::Unreachable),
        }
    }

    fn record(&mut self, member: &str, act: &str, subject: Option<&str>, operation: &str) {
        self.actions.push(ActionRecord {
            number: self.actions.len() as u64 + 1,
            member: member.to_owned(),
            act: act.to_owned(),
            subject: subject.map(str::to_owned),
            operation: operation.to_owned(),
        });
    }

    /// Consumes and returns the fault to inject into this call, if any.
    fn misbehaviour(&mut self, member: &str, verb: Verb) -> Option<Misbehaviour> {
        let index = self
            .misbehaviours
            .iter()
            .position(|(target, what, _, times)| target == member && *what == verb && *times > 0)?;
        let (_, _, how, times) = &mut self.misbehaviours[index];
        *times -= 1;
        Some(*how)
    }
}
