//! Simulated agents. Each applies the real agent's decisions for its view to the simulated engine.

use std::time::Duration;

use backlot_member::leadership::{self, Leader, awaits_promotion};
use backlot_member::lifecycle::{Facts, Order, Step, decide};
use backlot_member::operation::{self, Refusal};
use backlot_member::volume::{self, Stamp};
use backlot_member::{config, view};
use backlot_standard::manifest::{BootstrapMode, Elections};
use backlot_standard::operation::{
    OperationAction, OperationReport, OperationRequest, OperationState,
};
use backlot_standard::request::CallReason;
use backlot_standard::result::{DataState, Exit, VerbResult};
use backlot_standard::status::{
    AgentBuild, Blocked, ConfigStatus, EnginePhase, EngineStatus, MemberStatus, Warning,
};
use backlot_standard::verb::Verb;
use backlot_standard::view::ClusterView;
use serde_json::json;

use super::World;

/// Content of a member's first volume.
#[derive(Clone, Debug, Default)]
pub struct Volume {
    /// The identity that an agent wrote to the volume.
    pub stamp: Option<Stamp>,
    /// Whether the volume contains engine data.
    pub has_data: bool,
    pub is_corrupt: bool,
    /// Whether `upgrade-data` has converted the data or its origin.
    pub is_converted: bool,
    /// The last configuration (`ClusterView`) that the agent accepted from the operator.
    pub view: Option<ClusterView>,
    /// The operations that the agent accepted.
    pub journal: Vec<(OperationRequest, OperationReport)>,
}

impl Volume {
    /// Whether the latest request to stop or start the engine was a stop.
    fn is_held(&self) -> bool {
        let mut acts = self.journal.iter().map(|it| it.0.act);
        acts.rfind(|it| !matches!(it, OperationAction::Verb(_))) == Some(OperationAction::Stop)
    }

    fn data(&self) -> DataState {
        if self.is_corrupt {
            DataState::Unreadable
        } else if self.has_data {
            DataState::Existing
        } else {
            DataState::Fresh
        }
    }
}

/// An agent and its engine process.
#[derive(Clone, Debug)]
pub struct Agent {
    boot_id: String,
    address: String,
    /// The lifecycle phase of the engine.
    pub phase: EnginePhase,
    starts: u32,
    /// Whether the engine has stopped since the latest restart request.
    stopped: bool,
    /// Whether the agent made its engine the leader.
    pub promoted: bool,
    pub config: ConfigStatus,
    pub blocked: Option<Blocked>,
    pub warnings: Vec<Warning>,
}

impl Agent {
    /// Creates the agent of a newly started container.
    pub fn new(number: u64, address: String) -> Self {
        Self {
            boot_id: format!("boot-{number}"),
            address,
            phase: EnginePhase::Waiting,
            starts: 0,
            stopped: true,
            promoted: false,
            config: ConfigStatus::default(),
            blocked: None,
            warnings: vec![],
        }
    }

    /// Whether the agent's database engine is running.
    pub fn is_up(&self) -> bool {
        self.phase == EnginePhase::Running
    }
}

impl World {
    pub(super) fn take_view(&mut self, member: &str, new: &ClusterView) {
        if !self.agents.contains_key(member) {
            return;
        }
        let held = &mut self.volume(member).view;
        let seen_epoch = held.as_ref().map_or(0, |held| held.operator_epoch);
        if view::check_replacement(new, held.as_ref(), seen_epoch).is_ok() {
            *held = Some(new.clone());
        }
    }

    pub(super) fn tick_members(&mut self) {
        let names: Vec<_> = self.agents.keys().cloned().collect();
        for name in &names {
            let agent = self.agents.get_mut(name).unwrap();
            if agent.phase == EnginePhase::Starting {
                agent.phase = EnginePhase::Running;
            }
            self.run_lifecycle(name);
        }
        self.elect();
        for name in &names {
            self.work(name);
        }
    }

    /// Advances the engine lifecycle of member `name` until it must wait for the next simulated
    /// second.
    fn run_lifecycle(&mut self, name: &str) {
        let Some(view) = self.volume(name).view.clone() else {
            return;
        };
        while self.take_step(name, &view) {}
        if self.is_up(name) {
            self.replicate(name);
            self.lead(name, &view);
            self.configure(name, &view);
        }
    }

    /// The oldest running lifecycle operation and its index in the journal.
    fn oldest_order(&self, name: &str) -> Option<(usize, Order)> {
        let manifest = Some(&*self.image.manifest);
        let journal = &self.volumes[&self.volume_name(name)?].journal;
        let mut running = journal
            .iter()
            .enumerate()
            .filter(|(_, (_, report))| report.state == OperationState::Running);
        running.find_map(|(index, (request, _))| Some((index, Order::of(request.act, manifest)?)))
    }

    fn next_step(&mut self, name: &str, view: &ClusterView, order: Option<Order>) -> Step {
        let number = self.next();
        let first = || Stamp {
            cluster_uid: view.cluster_uid.clone(),
            member: name.to_owned(),
            incarnation: format!("inc-{number}"),
        };
        let stamp = self.volume(name).stamp.get_or_insert_with(first).clone();
        let (data, held) = (self.volume(name).data(), self.volume(name).is_held());
        let found = volume::Volume::stamped(stamp, &view.cluster_uid, name);
        let (agent, image) = (&self.agents[name], &self.image);
        let facts = Facts::new(Some(view), name, &found);
        decide(&Facts {
            alive: matches!(agent.phase, EnginePhase::Starting | EnginePhase::Running),
            up: agent.is_up(),
            post_started: agent.is_up(),
            order,
            order_stopped: agent.stopped,
            held,
            pause: (agent.phase == EnginePhase::Crashed).then_some(Duration::from_secs(1)),
            data: Some(data),
            can_clone: image.verbs.contains(&Verb::Clone),
            found_needs: Some(image.manifest.rule(Verb::Found).engine),
            found_done: data == DataState::Existing,
            awaits_promotion: awaits_promotion(
                image.manifest.elections,
                facts.group,
                name,
                self.role(name).writable,
            ),
            bootstraps_together: self.bootstraps_together(),
            ..facts
        })
    }

    /// Executes one lifecycle step. Returns whether the next step may follow immediately.
    fn take_step(&mut self, name: &str, view: &ClusterView) -> bool {
        let order = self.oldest_order(name);
        let step = self.next_step(name, view, order.map(|(_, order)| order));
        let is_quick = matches!(step, Step::Finish | Step::Refuse(_));
        let is_held = self.volume(name).is_held();
        let agent = self.agents.get_mut(name).unwrap();
        match step {
            Step::Wait(_) if is_held => agent.phase = EnginePhase::Stopped,
            Step::Wait(blocked) => agent.blocked = blocked,
            Step::Pause(_) => {}
            Step::Stop(_) => {
                agent.phase = EnginePhase::Stopping;
                (agent.stopped, agent.promoted) = (true, false);
            }
            Step::Start { .. } => {
                agent.phase = EnginePhase::Starting;
                agent.blocked = None;
                agent.starts += 1;
                agent.config.applied = config::desired_settings(view, name, &self.image.manifest);
            }
            Step::Clone => {
                let leader = Leader::of(view, name).map(|leader| leader.id);
                assert_ne!(leader, Some(name), "a member without data is to lead");
                return self.replicate(name);
            }
            Step::Found => return self.found(name),
            Step::Finish => self.conclude(name, order.unwrap().0, Exit::Done),
            Step::Refuse(_) => self.conclude(name, order.unwrap().0, Exit::Conflict),
            Step::RunStopped(_) => {
                assert!(!self.agents.values().any(Agent::is_up), "an engine runs");
                let exit = self.engine.conversion_failure.unwrap_or(Exit::Done);
                self.volume(name).is_converted = exit == Exit::Done;
                self.conclude(name, order.unwrap().0, exit);
            }
            Step::Prepare | Step::PostStart | Step::Seed | Step::Exit => {
                unreachable!()
            }
        }
        is_quick
    }

    /// Copies data from any running member that has it. Returns whether there was such a member.
    fn replicate(&mut self, name: &str) -> bool {
        let has_data = |member: &String| {
            let volume = self.volume_name(member);
            self.is_up(member) && volume.is_some_and(|volume| self.volumes[&volume].has_data)
        };
        let is_there = self.engine.members.iter().any(has_data);
        self.volume(name).has_data |= is_there;
        if let Some(leader) = self.engine.leader.clone().filter(|it| self.is_up(it)) {
            self.volume(name).is_converted = self.is_converted(&leader);
        }
        is_there
    }

    /// Promotes or demotes the engine if the operator assigns the leader.
    fn lead(&mut self, name: &str, view: &ClusterView) {
        if self.image.manifest.elections != Elections::Agent || self.has_elections() {
            return;
        }
        let promoted = self.agents[name].promoted;
        let act = leadership::decide(&leadership::Facts {
            member: name,
            leader: Leader::of(view, name),
            bootstrapped: true,
            running: true,
            role: Some(&self.role(name)),
            promoted,
            followed: None,
            can_follow: false,
            can_demote: true,
        });
        self.agents.get_mut(name).unwrap().promoted =
            act == leadership::Action::Promote || (promoted && act == leadership::Action::Nothing);
    }

    /// Applies the engine settings from the agent's configuration `view` to member `name`.
    fn configure(&mut self, name: &str, view: &ClusterView) {
        let manifest = &self.image.manifest;
        let desired = config::desired_settings(view, name, manifest);
        let config = &mut self.agents.get_mut(name).unwrap().config;
        (config.applied, config.pending_restart) =
            config::applied_and_pending(&config.applied, &desired, manifest.schema(), Some(&[]));
        config.applied_generation = Some(view.generation);
    }

    /// Delivers an operation request to a member's agent, unless the agent is unreachable or
    /// missing, or has an outdated configuration.
    pub fn operate(&mut self, member: &str, request: &OperationRequest) {
        if !self.agents.contains_key(member) || self.unresponsive.contains_key(member) {
            return;
        }
        let request = &OperationRequest {
            view_generation: (self.epoch << 32) | self.generation,
            ..request.clone()
        };
        let volume = self.volume(member);
        let held = volume.view.as_ref();
        let checked = operation::check(
            request,
            held.map_or(0, |view| view.operator_epoch),
            held.map(|view| view.generation),
        );
        assert_ne!(checked, Err(Refusal::Id), "{}", request.id);
        let mut journal = volume.journal.iter();
        if checked.is_err() || journal.any(|(_, report)| report.id == request.id) {
            return;
        }
        self.check_operation(member, request);
        self.delivered.push(format!("{member} {}", request.id));
        let report = OperationReport {
            throughput: None,
            id: request.id.clone(),
            state: OperationState::Running,
            attempts: 1,
            exit: None,
            result: VerbResult::default(),
        };
        self.volume(member).journal.push((request.clone(), report));
        if request.act == OperationAction::Restart {
            self.disrupted.insert(member.to_owned());
            self.stopped.push(member.to_owned());
            self.agents.get_mut(member).unwrap().stopped = false;
            self.run_lifecycle(member);
        }
    }

    fn check_operation(&self, member: &str, request: &OperationRequest) {
        let subject = request.subject.as_deref().unwrap_or(member);
        match request.act {
            OperationAction::Verb(Verb::Found) => self.check_found(member),
            OperationAction::Verb(Verb::Join | Verb::Leave | Verb::Forget) => {
                self.check_change(subject, request);
            }
            OperationAction::Restart if request.reason == CallReason::Upgrade => {}
            OperationAction::Restart => {
                assert_eq!(
                    self.disrupted.len(),
                    0,
                    "{member} was stopped while {:?} are down",
                    self.disrupted
                );
            }
            OperationAction::Verb(_) | OperationAction::Stop => {}
        }
    }

    /// Asserts that bootstrap is requested only for the member and volume recorded in the status.
    fn check_found(&self, member: &str) {
        let status = self.database.status.as_ref().unwrap();
        let mut groups = status
            .groups
            .iter()
            .filter_map(|group| Some((group, group.bootstrap_member.as_ref()?)));
        let (group, bootstrap_member) = groups.next().unwrap();
        assert!(
            groups.next().is_none(),
            "two components have a bootstrap member"
        );
        let stamp = self.volumes[&self.volume_name(member).unwrap()]
            .stamp
            .as_ref()
            .unwrap();
        assert_eq!(
            (
                bootstrap_member.member.as_str(),
                &bootstrap_member.incarnation
            ),
            (member, &stamp.incarnation),
            "wrong bootstrap member or volume"
        );
        assert!(
            !group.bootstrapped || self.engine.bootstraps.len() == 1,
            "bootstrapped twice"
        );
    }

    /// Asserts that membership changes do not overlap if the engine allows only one at a time.
    fn check_change(&self, subject: &str, request: &OperationRequest) {
        if self.image.manifest.membership.change
            == backlot_standard::manifest::MembershipChange::Set
        {
            return;
        }
        let is_change = |act| {
            matches!(
                act,
                OperationAction::Verb(Verb::Join | Verb::Leave | Verb::Forget)
            )
        };
        for (name, agent) in &self.agents {
            let journal = &self.volumes[&self.volume_name(name).unwrap()].journal;
            for (other, report) in journal {
                let other_subject = other.subject.as_deref().unwrap_or(name);
                let is_running = report.state == OperationState::Running && is_change(other.act);
                assert!(
                    !is_running || other_subject == subject,
                    "{} started while {} is running ({:?})",
                    request.id,
                    other.id,
                    agent.phase
                );
            }
        }
    }

    /// Advances a member's operations other than bootstrap, restart and stop.
    fn work(&mut self, name: &str) {
        for index in 0..self.volume(name).journal.len() {
            let (request, report) = self.volume(name).journal[index].clone();
            if report.state == OperationState::Running && self.try_operation(name, &request) {
                self.conclude(name, index, Exit::Done);
            }
        }
    }

    fn conclude(&mut self, name: &str, index: usize, exit: Exit) {
        let check = json!(self.engine.upgrade_check);
        let (request, report) = &mut self.volume(name).journal[index];
        report.exit = Some(exit);
        report.state = OperationState::Failed;
        if exit == Exit::Done {
            report.state = OperationState::Done;
            let subject = request.subject.as_deref().unwrap_or(name);
            report.result.output =
                (request.act == OperationAction::Verb(Verb::UpgradePlan)).then_some(check);
            if matches!(request.act, OperationAction::Verb(Verb::Found | Verb::Join)) {
                report.result.output = Some(json!({"engineId": format!("e-{subject}")}));
            }
        }
    }

    /// Attempts an operation. Returns whether it completed.
    fn try_operation(&mut self, name: &str, request: &OperationRequest) -> bool {
        let subject = request.subject.as_deref().unwrap_or(name).to_owned();
        match request.act {
            OperationAction::Verb(Verb::Found)
            | OperationAction::Restart
            | OperationAction::Stop => false,
            OperationAction::Verb(Verb::Join) => {
                self.is_up(name) && self.is_up(&subject) && self.change(&subject, true)
            }
            OperationAction::Verb(Verb::Leave | Verb::Forget) => {
                self.is_up(name) && self.change(&subject, false)
            }
            OperationAction::Verb(_) => self.is_up(name),
        }
    }

    /// Attempts to bootstrap the cluster. Returns whether it succeeded.
    fn found(&mut self, name: &str) -> bool {
        if self.bootstraps_together() {
            let up = self.agents.keys().filter(|member| self.is_up(member));
            let up: Vec<_> = up.cloned().collect();
            if up.len() < 2 {
                return false;
            }
            // All running members form the cluster together.
            self.engine.members.extend(up);
        }
        let volume = self.volume(name);
        volume.has_data = true;
        let incarnation = volume.stamp.clone().unwrap().incarnation;
        self.engine.bootstraps.push((name.to_owned(), incarnation));
        assert_eq!(
            self.engine.bootstraps.len(),
            1,
            "bootstrapped twice: {:?}",
            self.engine.bootstraps
        );
        self.engine.members.insert(name.to_owned());
        true
    }

    fn bootstraps_together(&self) -> bool {
        self.image.manifest.membership.founding == BootstrapMode::Together
    }

    /// The status that a member's agent reports.
    pub fn report(&self, name: &str) -> MemberStatus {
        let agent = &self.agents[name];
        let volume = self
            .volume_name(name)
            .and_then(|volume| self.volumes.get(&volume))
            .cloned()
            .unwrap_or_default();
        let (is_up, full) = (agent.is_up(), self.full.get(name));
        let skip = volume.journal.len().saturating_sub(8);
        MemberStatus {
            standard: backlot_standard::STANDARD.into(),
            revision: 1,
            boot_id: agent.boot_id.clone(),
            agent: AgentBuild {
                version: "0".into(),
                sha256: "0".into(),
            },
            member: name.into(),
            cluster_uid: volume
                .stamp
                .as_ref()
                .map(|stamp| stamp.cluster_uid.clone())
                .unwrap_or_default(),
            incarnation: volume.stamp.as_ref().map(|stamp| stamp.incarnation.clone()),
            address: agent.address.clone(),
            view_generation: volume.view.as_ref().map(|view| view.generation),
            view_digest: None,
            seen_epoch: volume.view.as_ref().map_or(0, |view| view.operator_epoch),
            engine: EngineStatus {
                phase: agent.phase,
                starts: agent.starts,
                started_at: None,
                last_exit: None,
            },
            data: volume.stamp.as_ref().map(|_| {
                if self.engine.retired.contains(name) {
                    DataState::Retired
                } else {
                    volume.data()
                }
            }),
            import: self.import_report(volume.view.as_ref()),
            role: is_up.then(|| self.role(name)),
            election: self.election(),
            health: is_up.then(|| self.health(name)),
            config: ConfigStatus {
                durability: self.guaranteed_durability(name),
                memory_bytes: self.raised_memory(name),
                ..agent.config.clone()
            },
            restored: self.restored,
            log: None,
            archive: None,
            transfer: None,
            loading: None,
            link: self.link(name),
            nearly_full: full.iter().map(|it| ("data".into(), it.0)).collect(),
            warnings: agent.warnings.clone(),
            full_at_bytes: full.iter().map(|it| ("data".into(), it.1)).collect(),
            blocked: agent.blocked.clone(),
            operations: volume
                .journal
                .iter()
                .skip(skip)
                .map(|(_, report)| report.clone())
                .collect(),
        }
    }

    pub fn is_converted(&self, name: &str) -> bool {
        let volume = self.volume_name(name).and_then(|it| self.volumes.get(&it));
        volume.is_some_and(|it| it.is_converted)
    }

    /// Whether a member's engine runs.
    pub fn is_up(&self, name: &str) -> bool {
        self.agents
            .get(name)
            .is_some_and(|agent| agent.phase == EnginePhase::Running)
    }
}
