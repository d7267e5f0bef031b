//! The runtime of a fake agent. It applies the real agent's decisions to the fake engine.

use std::collections::BTreeSet;
use std::time::Duration;

use backlot_member::leadership::{self, Leader, awaits_promotion};
use backlot_member::lifecycle::{Facts, Order, Step, decide};
use backlot_member::view::Refusal;
use backlot_member::volume::{self, Stamp};
use backlot_member::{config, view};
use backlot_standard::layout::env;
use backlot_standard::manifest::Elections;
use backlot_standard::operation::OperationState;
use backlot_standard::result::Exit;
use backlot_standard::status::ConfigStatus;
use backlot_standard::verb::Verb;
use backlot_standard::view::SignedView;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::agent::{Agent, Phase};
use super::{AgentError, Misbehaviour, PodKey, State};
use crate::simulated::Started;

impl State {
    /// Starts the agent of a pod whose containers have started.
    pub(super) fn boot(&mut self, started: &Started) {
        let pod_key = (
            started.pod.namespace().unwrap_or_default(),
            started.pod.name_any(),
        );
        let volume = started.volumes.values().next().cloned().unwrap_or_default();
        self.boots += 1;
        let variable = |name: &str| variable(&started.pod, name);
        let address = started
            .pod
            .status
            .as_ref()
            .and_then(|status| status.pod_ip.clone())
            .unwrap_or_default();
        let spec = serde_json::to_value(&started.pod.spec).unwrap_or_default();
        let inspection = spec["containers"][0]["command"]
            .as_array()
            .is_some_and(|command| command.iter().any(|word| word == "inspect"));
        let view = self
            .volumes
            .get(&volume)
            .and_then(|volume| volume.view.clone());
        let journal = self
            .volumes
            .get_mut(&volume)
            .into_iter()
            .flat_map(|volume| volume.journal.values_mut());
        for report in journal.filter(|report| report.state == OperationState::Running) {
            // The call was killed with the container, so its outcome is unknown.
            (report.state, report.exit) = (OperationState::Failed, Some(Exit::Unknown));
        }
        let agent = Agent {
            member: variable(env::MEMBER).unwrap_or_else(|| started.pod.name_any()),
            cluster_uid: variable(env::CLUSTER_UID).unwrap_or_default(),
            address,
            inspection,
            phase: Phase::Waiting,
            view,
            orders: vec![],
            working: vec![],
            begun: BTreeSet::new(),
            boot_id: format!("boot-{}", self.boots),
            revision: 1,
            starts: 0,
            started_at: None,
            last_exit: None,
            data: None,
            config: ConfigStatus::default(),
            blocked: None,
            poll_failed: (false, false),
            held: false,
            volume,
        };
        self.agents.insert(pod_key.clone(), agent);
        self.reconcile(&pod_key);
    }

    /// Removes the agent of a pod whose containers have terminated.
    pub(super) fn shut_down(&mut self, pod_key: &PodKey) {
        let Some(agent) = self.agents.remove(pod_key) else {
            return;
        };
        if agent.phase == Phase::Running {
            self.record(&agent.member, "stop", None, "");
        }
        self.run_engines();
    }

    /// Deletes a volume. Records a violation unless its member has left or never had data.
    pub(super) fn lose_volume(&mut self, name: &str) {
        let Some(volume) = self.volumes.remove(name) else {
            return;
        };
        let Some(stamp) = volume.stamp else {
            return;
        };
        let is_member = self
            .groups
            .0
            .iter()
            .any(|((of, ..), group)| *of == stamp.cluster_uid && group.has(&stamp.member));
        if is_member && volume.data.is_some() {
            self.violations.push(format!(
                "the volume of {} was deleted while it was a member with data",
                stamp.member
            ));
        }
    }

    pub(super) fn crash(&mut self, pod_key: &PodKey) {
        let now = self.clock;
        if let Some(agent) = self
            .agents
            .get_mut(pod_key)
            .filter(|agent| agent.phase == Phase::Running)
        {
            agent.stop(Phase::Crashed, 139, now);
            agent.revision += 1;
        }
        self.run_engines();
    }

    pub(super) fn accept_view(
        &mut self,
        pod_key: &PodKey,
        signed: &SignedView,
    ) -> Result<u64, AgentError> {
        let Some(agent) = self.agents.get_mut(pod_key) else {
            return Err(AgentError::Unreachable);
        };
        let held = agent.view.as_ref();
        let seen_epoch = held.map_or(0, |held| held.operator_epoch);
        let accepted = view::parse(&signed.payload, &agent.cluster_uid)
            .and_then(|view| view::check_replacement(&view, held, seen_epoch).map(|()| view));
        let view = accepted.map_err(|refusal| AgentError::Refused {
            status: match refusal {
                Refusal::Signature | Refusal::Cluster { .. } | Refusal::Namespace(_) => 403,
                Refusal::Unreadable(_) => 400,
                Refusal::OldEpoch { .. }
                | Refusal::OldLink(_)
                | Refusal::Older { .. }
                | Refusal::Different(_) => 409,
            },
            error: refusal.to_string(),
        })?;
        if held == Some(&view) {
            return Ok(view.generation);
        }
        let (member, generation) = (agent.member.clone(), view.generation);
        agent.view = Some(view.clone());
        agent.revision += 1;
        if let Some(volume) = self.volumes.get_mut(&agent.volume) {
            volume.view = Some(view);
        }
        self.record(&member, "view", None, "");
        self.reconcile(pod_key);
        Ok(generation)
    }

    /// Advances every agent by one step. Returns whether anything changed.
    pub(super) fn step(&mut self) -> bool {
        self.clock += 1;
        let mut changed = false;
        let pod_keys: Vec<PodKey> = self.agents.keys().cloned().collect();
        for pod_key in &pod_keys {
            changed |= self.advance_phase(pod_key);
            changed |= self.reconcile(pod_key);
            changed |= self.advance_operations(pod_key);
            changed |= self.poll(pod_key);
        }
        changed | self.run_engines()
    }

    fn advance_phase(&mut self, pod_key: &PodKey) -> bool {
        let Some(agent) = self.agents.get_mut(pod_key) else {
            return false;
        };
        let next = match agent.phase {
            Phase::Starting => Phase::Running,
            Phase::Crashed => Phase::Waiting,
            Phase::Waiting
            | Phase::Preparing
            | Phase::Running
            | Phase::Stopping
            | Phase::Stopped => return false,
        };
        agent.phase = next;
        agent.revision += 1;
        let (member, volume) = (agent.member.clone(), agent.volume.clone());
        if next == Phase::Running {
            self.volumes.entry(volume).or_default().started = true;
            self.record(&member, "start", None, "");
            self.run_engines();
        }
        true
    }

    fn poll(&mut self, pod_key: &PodKey) -> bool {
        let Some(agent) = self
            .agents
            .get(pod_key)
            .filter(|agent| agent.phase == Phase::Running)
        else {
            return false;
        };
        let (member, before) = (agent.member.clone(), agent.poll_failed);
        let fails = |how: Option<Misbehaviour>| how.is_some();
        let poll_failed = (
            fails(self.misbehaviour(&member, Verb::Role)),
            fails(self.misbehaviour(&member, Verb::Health)),
        );
        if let Some(agent) = self.agents.get_mut(pod_key) {
            agent.poll_failed = poll_failed;
            agent.revision += u64::from(poll_failed != before);
        }
        poll_failed != before
    }

    /// Reconciles the engine with the view and pending operations. Returns whether anything
    /// changed.
    pub(super) fn reconcile(&mut self, pod_key: &PodKey) -> bool {
        let agent = self.agents.get(pod_key).filter(|agent| !agent.inspection);
        let Some(before) = agent.cloned() else {
            return false;
        };
        // A bootstrap continues once the bootstrap member is promoted.
        while self.take_step(pod_key) == Some(true) || self.lead(pod_key).is_some() {}
        self.reconfigure(pod_key);
        let Some(agent) = self.agents.get_mut(pod_key) else {
            return false;
        };
        let status_changed = (agent.phase, &agent.blocked, &agent.config, agent.data)
            != (before.phase, &before.blocked, &before.config, before.data);
        agent.revision += u64::from(status_changed);
        let changed = agent.revision != before.revision;
        if changed {
            self.run_engines();
        }
        changed
    }

    fn next_step(&mut self, pod_key: &PodKey) -> Option<Step> {
        let agent = self.agents.get(pod_key)?;
        let volume = self.volumes.entry(agent.volume.clone()).or_default();
        if volume.stamp.is_none() && !volume.foreign {
            self.incarnations += 1;
            volume.stamp = Some(Stamp {
                cluster_uid: agent.cluster_uid.clone(),
                member: agent.member.clone(),
                incarnation: format!("incarnation-{}", self.incarnations),
            });
        }
        let found = volume.stamp.clone().map_or_else(
            || volume::Volume::unstamped("data"),
            |stamp| volume::Volume::stamped(stamp, &agent.cluster_uid, &agent.member),
        );
        let order = agent.orders.first();
        let is_up = agent.phase == Phase::Running;
        let manifest = &self.image.manifest;
        let facts = Facts::new(agent.view.as_ref(), &agent.member, &found);
        Some(decide(&Facts {
            alive: is_up || agent.phase == Phase::Starting,
            up: is_up,
            post_started: is_up,
            order: order.and_then(|(request, _)| Order::of(request.act, Some(manifest))),
            order_stopped: order.is_some_and(|(_, stopped)| *stopped),
            held: agent.held,
            pause: (agent.phase == Phase::Crashed).then_some(Duration::from_secs(1)),
            data: agent.data.filter(|data| *data == volume.content()),
            found_needs: Some(manifest.rule(Verb::Found).engine),
            found_done: volume.data.is_some(),
            awaits_promotion: awaits_promotion(
                manifest.elections,
                facts.group,
                &agent.member,
                self.groups.leads(agent),
            ),
            ..facts
        }))
    }

    /// Executes the next lifecycle step. Returns whether another step may follow immediately.
    fn take_step(&mut self, pod_key: &PodKey) -> Option<bool> {
        let step = self.next_step(pod_key)?;
        let agent = self.agents.get_mut(pod_key)?;
        match step {
            Step::Wait(blocked) => {
                if blocked.is_some() {
                    agent.phase = Phase::Waiting;
                }
                agent.blocked = blocked;
                return Some(false);
            }
            Step::Start { .. } => {
                agent.start(self.clock, &self.image.manifest);
                return Some(false);
            }
            Step::Prepare => agent.data = Some(self.volumes.get(&agent.volume)?.content()),
            Step::Stop(why) => self.stop(pod_key, why)?,
            Step::Found => self.found(pod_key)?,
            Step::Finish => self.finish_order(pod_key, None)?,
            Step::Refuse(blocked) => self.finish_order(pod_key, Some(blocked))?,
            Step::Pause(_)
            | Step::Seed
            | Step::Clone
            | Step::PostStart
            | Step::RunStopped(_)
            | Step::Exit => {
                return Some(false);
            }
        }
        Some(true)
    }

    /// Applies the view's settings to a running engine.
    fn reconfigure(&mut self, pod_key: &PodKey) -> Option<()> {
        let agent = self.agents.get(pod_key)?;
        let view = agent.view.as_ref()?;
        let generation = Some(view.generation);
        if agent.phase != Phase::Running || agent.config.applied_generation == generation {
            return None;
        }
        let (member, applied) = (agent.member.clone(), agent.config.applied.clone());
        let desired = config::desired_settings(view, &member, &self.image.manifest);
        let is_applied =
            config::unsent_live_keys(&applied, &desired, self.image.manifest.schema()).is_empty();
        if !is_applied && self.misbehaviour(&member, Verb::Reconfigure).is_some() {
            self.agents.get_mut(pod_key)?.config.error = Some("reconfigure failed".to_owned());
            return None;
        }
        let waiting: Option<&[String]> = (!is_applied).then_some(&[]);
        let settings = self.image.manifest.schema();
        let (applied, pending_restart) =
            config::applied_and_pending(&applied, &desired, settings, waiting);
        self.agents.get_mut(pod_key)?.config = ConfigStatus {
            applied_generation: generation,
            pending_restart,
            applied,
            ..ConfigStatus::default()
        };
        if !is_applied {
            self.record(&member, "reconfigure", None, "");
        }
        Some(())
    }

    /// Promotes or demotes a running engine if the manifest has `elections: agent`.
    fn lead(&mut self, pod_key: &PodKey) -> Option<()> {
        if self.image.manifest.elections != Elections::Agent {
            return None;
        }
        let agent = self.agents.get(pod_key)?.clone();
        let (id, view) = (agent.group()?, agent.group_view()?);
        if !self.groups.0.get(&id)?.has(&agent.member) {
            return None;
        }
        let act = leadership::decide(&leadership::Facts {
            member: &agent.member,
            leader: Leader::of(agent.view.as_ref()?, &agent.member),
            bootstrapped: true,
            running: agent.phase == Phase::Running,
            role: self.role(&agent).as_ref(),
            promoted: self.groups.leads(&agent),
            followed: None,
            can_follow: false,
            can_demote: true,
        });
        let (verb, leader) = match act {
            leadership::Action::Promote => (Verb::Promote, Some(agent.member.clone())),
            leadership::Action::Demote => (Verb::Demote, None),
            leadership::Action::Nothing
            | leadership::Action::Follow
            | leadership::Action::RestartFenced => {
                return None;
            }
        };
        if self.misbehaviour(&agent.member, verb).is_some() {
            return None;
        }
        let group = self.groups.0.get_mut(&id)?;
        group.term = view.epoch;
        let former = std::mem::replace(&mut group.leader, leader);
        if let Some(other) = former.filter(|other| *other != agent.member) {
            self.violations
                .push(format!("{} was promoted while {other} led", agent.member));
        }
        self.record(&agent.member, verb.name(), None, "");
        self.touch(pod_key);
        Some(())
    }

    /// Increments the revision of an agent's status.
    pub(super) fn touch(&mut self, pod_key: &PodKey) {
        if let Some(agent) = self.agents.get_mut(pod_key) {
            agent.revision += 1;
        }
    }
}

/// The value of an environment variable of the pod's first container.
fn variable(pod: &Pod, name: &str) -> Option<String> {
    let container = pod.spec.as_ref()?.containers.first()?;
    container
        .env
        .iter()
        .flatten()
        .find(|variable| variable.name == name)?
        .value
        .clone()
}
