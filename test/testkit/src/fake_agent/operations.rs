//! The operation journal and the effect of each operation on the fake engine.
//!
//! Invariant: a successful operation never runs again. Repeating the request returns its report.

use backlot_member::operation::{self, Calls, Verdict};
use backlot_standard::operation::{
    OperationAction, OperationReport, OperationRequest, OperationState,
};
use backlot_standard::result::{
    Blocker, CanDisruptOutput, Exit, JoinOutput, ReconfigureOutput, VerbError, VerbResult,
};
use backlot_standard::status::Blocked;
use backlot_standard::verb::Verb;
use serde::Serialize;
use serde_json::Value;

use super::agent::{Data, GroupId, Phase};
use super::{AgentError, Misbehaviour, PodKey, State};

/// Outcome of one call of a verb.
type Outcome = (Exit, VerbResult);

impl State {
    pub(super) fn operate(
        &mut self,
        pod_key: &PodKey,
        request: &OperationRequest,
    ) -> Result<OperationReport, AgentError> {
        let Some(agent) = self.agents.get(pod_key) else {
            return Err(AgentError::Unreachable);
        };
        let view = agent.view.as_ref();
        let seen_epoch = view.map_or(0, |view| view.operator_epoch);
        operation::check(request, seen_epoch, view.map(|view| view.generation)).map_err(
            |refusal| AgentError::Refused {
                status: 409,
                error: refusal.to_string(),
            },
        )?;
        let known = self.journal(agent).remove(&request.id);
        if let Some(known) = known.filter(|known| known.state != OperationState::Failed) {
            return Ok(known);
        }
        let member = agent.member.clone();
        let report = OperationReport {
            throughput: None,
            id: request.id.clone(),
            state: OperationState::Running,
            attempts: 0,
            exit: None,
            result: VerbResult::default(),
        };
        self.write_report(pod_key, report);
        let misbehaviour = match request.act {
            OperationAction::Verb(verb) => self.misbehaviour(&member, verb),
            OperationAction::Restart | OperationAction::Stop => None,
        };
        match misbehaviour {
            Some(Misbehaviour::Hang) => self.work(pod_key, request, None),
            Some(Misbehaviour::Slow(steps)) => self.work(pod_key, request, Some(steps)),
            Some(Misbehaviour::Lie) => {
                self.conclude(pod_key, &request.id, (Exit::Done, VerbResult::default()));
            }
            other => self.call(pod_key, request, other),
        }
        self.reconcile(pod_key);
        if misbehaviour == Some(Misbehaviour::LoseReply) {
            return Err(AgentError::Lost);
        }
        self.read_report(pod_key, &request.id)
            .ok_or(AgentError::Unreachable)
    }

    fn work(&mut self, pod_key: &PodKey, request: &OperationRequest, steps: Option<u32>) {
        if let Some(agent) = self.agents.get_mut(pod_key) {
            agent.working.push((request.clone(), steps));
        }
        self.touch(pod_key);
    }

    /// Advances the running operations. Returns whether anything changed.
    pub(super) fn advance_operations(&mut self, pod_key: &PodKey) -> bool {
        let Some(agent) = self.agents.get_mut(pod_key) else {
            return false;
        };
        let mut due = vec![];
        agent.working.retain_mut(|(request, steps)| match steps {
            None => true,
            Some(0) => {
                due.push(request.clone());
                false
            }
            Some(steps) => {
                *steps -= 1;
                true
            }
        });
        let counting = agent.working.iter().any(|(_, steps)| steps.is_some());
        let changed = counting || !due.is_empty();
        for request in due {
            let misbehaviour = match request.act {
                OperationAction::Verb(verb) => {
                    let member = self
                        .agents
                        .get(pod_key)
                        .map(|agent| agent.member.clone())
                        .unwrap_or_default();
                    self.misbehaviour(&member, verb)
                        .filter(|how| !matches!(how, Misbehaviour::Slow(_)))
                }
                OperationAction::Restart | OperationAction::Stop => None,
            };
            self.call(pod_key, &request, misbehaviour);
        }
        changed
    }

    fn call(
        &mut self,
        pod_key: &PodKey,
        request: &OperationRequest,
        misbehaviour: Option<Misbehaviour>,
    ) {
        let failed = |exit: Exit, code: &str| {
            let error = VerbError {
                code: code.to_owned(),
                message: "injected fault".to_owned(),
            };
            (
                exit,
                VerbResult {
                    error: Some(error),
                    ..VerbResult::default()
                },
            )
        };
        let outcome = match misbehaviour {
            Some(Misbehaviour::Hang) => return self.work(pod_key, request, None),
            Some(Misbehaviour::Garbage) => failed(Exit::Unknown, "ResultUnparsable"),
            Some(Misbehaviour::Crash) => {
                self.crash(pod_key);
                failed(Exit::Unknown, "EngineGone")
            }
            Some(Misbehaviour::Fail) => failed(Exit::Failed, "Fault"),
            Some(Misbehaviour::Refuse) => {
                let mut outcome = failed(Exit::Unsafe, "Refused");
                outcome.1.blockers.push(Blocker {
                    object: "queue-1".to_owned(),
                    reason: "has no other copy".to_owned(),
                    hint: "add a copy".to_owned(),
                });
                outcome
            }
            Some(Misbehaviour::LoseReply | Misbehaviour::Slow(_) | Misbehaviour::Lie) | None => {
                match self.execute(pod_key, request) {
                    Some(outcome) => outcome,
                    None => return,
                }
            }
        };
        let attempts = self
            .read_report(pod_key, &request.id)
            .map_or(0, |report| report.attempts)
            + 1;
        let calls = Calls {
            attempts,
            unknowns: attempts,
            is_stalled: Some(false),
        };
        let again = matches!(
            operation::classify_exit(outcome.0, None, calls),
            Verdict::Retry(_)
        );
        self.conclude(pod_key, &request.id, outcome);
        if again {
            if let Some(mut report) = self.read_report(pod_key, &request.id) {
                report.state = OperationState::Running;
                self.write_report(pod_key, report);
            }
            self.work(pod_key, request, Some(0));
        }
    }

    fn conclude(&mut self, pod_key: &PodKey, id: &str, (exit, result): Outcome) {
        let Some(mut report) = self.read_report(pod_key, id) else {
            return;
        };
        report.attempts += 1;
        report.exit = Some(exit);
        report.state = if exit == Exit::Done {
            OperationState::Done
        } else {
            OperationState::Failed
        };
        report.result = result;
        self.write_report(pod_key, report);
        self.touch(pod_key);
    }

    fn read_report(&self, pod_key: &PodKey, id: &str) -> Option<OperationReport> {
        self.journal(self.agents.get(pod_key)?).remove(id)
    }

    fn write_report(&mut self, pod_key: &PodKey, report: OperationReport) {
        let Some(agent) = self.agents.get(pod_key) else {
            return;
        };
        let volume = self.volumes.entry(agent.volume.clone()).or_default();
        volume.journal.insert(report.id.clone(), report);
    }

    /// Executes an operation. Returns `None` if it continues in the background.
    fn execute(&mut self, pod_key: &PodKey, request: &OperationRequest) -> Option<Outcome> {
        let agent = self.agents.get(pod_key)?.clone();
        let id = agent.group()?;
        let subject = request
            .subject
            .clone()
            .unwrap_or_else(|| agent.member.clone());
        let name = match request.act {
            OperationAction::Verb(verb) => verb.name(),
            OperationAction::Restart => "restart",
            OperationAction::Stop => "stop",
        };
        if self
            .agents
            .get_mut(pod_key)?
            .begun
            .insert(request.id.clone())
        {
            self.record(&agent.member, name, request.subject.as_deref(), &request.id);
        }
        let outcome = match request.act {
            OperationAction::Verb(Verb::Found)
            | OperationAction::Restart
            | OperationAction::Stop => {
                let agent = self.agents.get_mut(pod_key)?;
                agent.held &= request.act == OperationAction::Stop;
                agent.orders.push((request.clone(), false));
                return None;
            }
            OperationAction::Verb(verb)
                if agent.phase != Phase::Running && verb != Verb::Prepare =>
            {
                (Exit::EngineState, VerbResult::default())
            }
            OperationAction::Verb(Verb::Join) => self.join(&id, &subject),
            OperationAction::Verb(Verb::Leave) => self.leave(&id, &subject, &agent.volume),
            OperationAction::Verb(Verb::Forget) => self.forget(&id, &subject),
            OperationAction::Verb(Verb::Membership) => done(false, &self.membership(&id)),
            OperationAction::Verb(Verb::CanDisrupt) => self.can_disrupt(&id, request),
            OperationAction::Verb(Verb::Reconfigure) => done(false, &ReconfigureOutput::default()),
            OperationAction::Verb(Verb::Rebalance) => done(false, &Value::Null),
            OperationAction::Verb(_) => (Exit::Unsupported, VerbResult::default()),
        };
        self.run_engines();
        Some(outcome)
    }

    /// Bootstraps the group of a running engine. Repeating the call has no effect.
    pub(super) fn found(&mut self, pod_key: &PodKey) -> Option<()> {
        let agent = self.agents.get(pod_key)?;
        let group = self.groups.0.entry(agent.group()?).or_default();
        let bootstrapped = group.has(&agent.member);
        if !bootstrapped {
            if group.bootstraps > 0 {
                self.violations.push(format!(
                    "{} bootstrapped a group that was already bootstrapped",
                    agent.member
                ));
            }
            group.bootstraps += 1;
            group.members.clear();
        }
        let history = group.bootstraps;
        let (engine_id, _) = group.add(&agent.member);
        let volume = self.volumes.get_mut(&agent.volume)?;
        volume.data.get_or_insert(Data {
            history,
            ..Data::default()
        });
        let output = JoinOutput {
            engine_id: Some(engine_id),
        };
        let report = volume.journal.get_mut(&agent.orders.first()?.0.id)?;
        (_, report.result) = done(!bootstrapped, &output);
        self.run_engines();
        Some(())
    }

    /// Completes the oldest pending lifecycle operation, such as a restart. If `refused` is set,
    /// the operation fails with that reason.
    pub(super) fn finish_order(
        &mut self,
        pod_key: &PodKey,
        refused: Option<Blocked>,
    ) -> Option<()> {
        let agent = self.agents.get_mut(pod_key)?;
        let (request, _) = agent.orders.remove(0);
        agent.held |= request.act == OperationAction::Stop;
        let mut result = self.read_report(pod_key, &request.id)?.result;
        let mut exit = Exit::Done;
        if let Some(Blocked { reason, message }) = refused {
            self.violations.push(message.clone());
            exit = Exit::Conflict;
            result.error = Some(VerbError {
                code: reason,
                message,
            });
        } else {
            result.changed |= request.act != OperationAction::Verb(Verb::Found);
        }
        self.conclude(pod_key, &request.id, (exit, result));
        Some(())
    }

    fn join(&mut self, id: &GroupId, subject: &str) -> Outcome {
        if !self.can_change_members(id) {
            return (Exit::Later, VerbResult::default());
        }
        let group = self.groups.0.entry(id.clone()).or_default();
        let (engine_id, changed) = group.add(subject);
        done(
            changed,
            &JoinOutput {
                engine_id: Some(engine_id),
            },
        )
    }

    fn leave(&mut self, id: &GroupId, subject: &str, volume: &str) -> Outcome {
        if !self.can_change_members(id) {
            return (Exit::Later, VerbResult::default());
        }
        let changed = self.drop_member(id, subject);
        if let Some(volume) = self.volumes.get_mut(volume).filter(|volume| {
            volume
                .stamp
                .as_ref()
                .is_some_and(|stamp| stamp.member == subject)
        }) {
            volume.retired = true;
        }
        done(changed, &Value::Null)
    }

    fn forget(&mut self, id: &GroupId, subject: &str) -> Outcome {
        if !self.can_change_members(id) {
            return (Exit::Later, VerbResult::default());
        }
        if self.running(id).contains_key(subject) {
            self.violations
                .push(format!("{subject} was forgotten while it runs"));
        }
        let changed = self.drop_member(id, subject);
        done(changed, &Value::Null)
    }

    fn drop_member(&mut self, id: &GroupId, subject: &str) -> bool {
        let changed = self
            .groups
            .0
            .entry(id.clone())
            .or_default()
            .drop_member(subject);
        if changed && self.image.manifest.membership.quorum && !self.has_majority(id, &[]) {
            self.violations
                .push(format!("the majority was lost when {subject} left"));
        }
        changed
    }

    fn can_change_members(&self, id: &GroupId) -> bool {
        let bootstrapped = self
            .groups
            .0
            .get(id)
            .is_some_and(|group| group.bootstraps > 0);
        bootstrapped && (!self.image.manifest.membership.quorum || self.has_majority(id, &[]))
    }

    fn can_disrupt(&self, id: &GroupId, request: &OperationRequest) -> Outcome {
        let asked: Vec<String> = request
            .params
            .get("members")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(|member| member.as_str().map(str::to_owned))
            .collect();
        let mut allowed: Vec<String> = vec![];
        for member in asked {
            let with: Vec<String> = allowed.iter().cloned().chain([member.clone()]).collect();
            if !self.image.manifest.membership.quorum || self.has_majority(id, &with) {
                allowed.push(member);
            }
        }
        let blockers = if allowed.is_empty() {
            vec![Blocker {
                object: "quorum".to_owned(),
                reason: "would be lost".to_owned(),
                hint: String::new(),
            }]
        } else {
            vec![]
        };
        let (exit, result) = done(false, &CanDisruptOutput { allowed });
        (exit, VerbResult { blockers, ..result })
    }

    pub(super) fn stop(&mut self, pod_key: &PodKey, why: &str) -> Option<()> {
        let id = self.agents.get(pod_key)?.group();
        if let Some(id) = id {
            self.check_quorum(pod_key, &id, why);
        }
        self.agents
            .get_mut(pod_key)?
            .stop(Phase::Stopped, 0, self.clock);
        self.run_engines();
        Some(())
    }

    fn check_quorum(&mut self, pod_key: &PodKey, id: &GroupId, how: &str) {
        let Some(member) = self.agents.get(pod_key).map(|agent| agent.member.clone()) else {
            return;
        };
        let several = self
            .groups
            .0
            .get(id)
            .is_some_and(|group| group.members.len() > 2 && group.has(&member));
        let kept =
            self.has_majority(id, &[]) && !self.has_majority(id, std::slice::from_ref(&member));
        if self.image.manifest.membership.quorum && several && kept {
            self.violations
                .push(format!("the majority was lost when {member} was {how}"));
        }
    }
}

fn done<T: Serialize>(changed: bool, output: &T) -> Outcome {
    let output = serde_json::to_value(output)
        .ok()
        .filter(|value| !value.is_null());
    (
        Exit::Done,
        VerbResult {
            changed,
            output,
            ..VerbResult::default()
        },
    )
}
