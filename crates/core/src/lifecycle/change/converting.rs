//! The conversion of the data in an offline upgrade (SPEC.md §5.5, ADR 64). It starts once all
//! members have the new image, which runs the old version until then.
//!
//! The election that follows decides the outcome, and the other members copy the winner's data.
//! Restarting the engines is therefore safe in every phase.
//!
//! Invariant: the old image is refused from before the conversion is requested until all members
//! report the old version again.

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord, UpgradeRecord};
use backlot_api::upgrade::ConversionPhase::{
    Checking, Converting, Planning, Rebuilding, Starting, Stopping,
};
use backlot_api::upgrade::{Conversion, ConversionPhase};
use backlot_standard::backup::LogState;
use backlot_standard::changes::{UpgradePlanOutput, release_line};
use backlot_standard::manifest::DurabilityLevel;
use backlot_standard::operation::{OperationAction, OperationReport, OperationState};
use backlot_standard::request::CallReason;
use backlot_standard::result::{Exit, limit_findings};
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use jiff::SignedDuration;
use serde_json::json;

use super::upgrading::{last_step_plan, point_of_no_return_event};
use super::{Progress, failure_message};
use crate::model::gates;
use crate::model::reason::{Activity, paused, stuck, truncate, working};
use crate::planning::cluster::{Group, join_change};
use crate::planning::plan::{Event, Plan};

/// Pause before a check that found blockers is repeated.
const RECHECK_INTERVAL: SignedDuration = SignedDuration::from_mins(1);
/// How long the other members stay stopped for a member that does not stop or start.
const MEMBER_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// How long they stay stopped for a member that does not respond. It covers a pod's restart.
const UNREACHABLE_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
/// Number of calls after which a verb that keeps asking for a retry counts as failed.
const MAX_CALLS: u32 = 10;

/// Advances the phases that need healthy members. Returns `Settled` if no data is left to convert.
pub(super) fn advance_online(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
) -> Progress {
    let Some(mut converter) = Converter::new(group, next, plan) else {
        return Progress::Settled;
    };
    if converter.all_run(&converter.upgrade.to) {
        converter.set_irreversible(true);
        if converter.upgrade.executor.is_none() {
            converter
                .plan
                .events
                .push(point_of_no_return_event(converter.upgrade));
        }
        return Progress::Settled;
    }
    let activity = match converter.state.phase {
        Planning => converter.await_approval(),
        Checking => converter.check_again(),
        Stopping | Converting | Starting | Rebuilding => converter.detect_rollback(),
    };
    converter.finish(activity)
}

/// Advances the phases in which the engines are stopped, and returns `Busy` during them. At other
/// times, starts the engines that are still stopped.
pub(super) fn advance_offline(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
) -> Progress {
    let Some(mut converter) = Converter::new(group, next, plan) else {
        return Progress::Settled;
    };
    let message = match converter.state.phase {
        Stopping => converter.stop(),
        Converting => converter.convert(),
        Starting => converter.start_leader(),
        Planning | Checking | Rebuilding => {
            for member in &group.record.members {
                converter.start(&member.name);
            }
            return Progress::Settled;
        }
    };
    converter.finish(working(Reason::Upgrading, message))
}

struct Converter<'a> {
    group: &'a Group<'a>,
    upgrade: &'a UpgradeRecord,
    /// The state to store.
    state: Conversion,
    next: &'a mut GroupStatus,
    plan: &'a mut Plan,
}

impl<'a> Converter<'a> {
    fn new(group: &'a Group<'a>, next: &'a mut GroupStatus, plan: &'a mut Plan) -> Option<Self> {
        Some(Self {
            group,
            upgrade: group.record.upgrade.as_ref()?,
            state: group.record.conversion()?.clone(),
            next,
            plan,
        })
    }

    fn finish(self, activity: Activity) -> Progress {
        self.plan.activities.push(activity);
        if let Some(upgrade) = &mut self.next.upgrade {
            upgrade.conversion = Some(Box::new(self.state));
        }
        Progress::Busy
    }

    fn enter(&mut self, phase: ConversionPhase) {
        (self.state.phase, self.state.start_time) = (phase, self.group.snapshot.now.into());
    }

    fn elapsed(&self) -> SignedDuration {
        self.group
            .snapshot
            .now
            .duration_since(self.state.start_time.0)
    }

    fn set_irreversible(&mut self, is_irreversible: bool) {
        if let Some(upgrade) = &mut self.next.upgrade {
            upgrade.point_of_no_return_passed = is_irreversible;
        }
    }

    fn all_run(&self, version: &str) -> bool {
        self.group.record.members.iter().all(|member| {
            let status = self.group.status(&member.name);
            let running = status.and_then(|it| it.health.as_ref()?.data_version.as_deref());
            running.map(release_line) == Some(release_line(version))
        })
    }

    fn is_stopped(&self, member: &str) -> bool {
        (self.group.status(member)).is_some_and(|it| it.engine.phase == EnginePhase::Stopped)
    }

    /// Tracks the converting member's agent, and returns whether it has been away for too long.
    fn is_member_lost(&mut self) -> bool {
        let (since, now) = (&mut self.state.unreachable_since, self.group.snapshot.now);
        if self.group.status(&self.state.member).is_some() {
            *since = None;
            return false;
        }
        now.duration_since(since.get_or_insert(now.into()).0) > UNREACHABLE_TIMEOUT
    }

    /// Requests `action` from `member` once in the current phase, and returns its final report.
    fn run(
        &mut self,
        member: &str,
        name: &str,
        action: OperationAction,
    ) -> Option<&'a OperationReport> {
        let (phase, since) = (self.state.phase, self.state.start_time.0.as_second());
        let id = format!("upgrade/{member}/{phase:?}/{since}/{name}");
        let report = self.group.operation_report(member, &id);
        if report.is_none() && self.group.status(member).is_some() {
            let mut operation =
                (self.group).operation(member, &id, action, CallReason::Upgrade, member);
            let params = &mut operation.request.params;
            params.insert("from".to_owned(), json!(self.upgrade.from));
            self.plan.operations.push(operation);
        }
        report.filter(|it| it.state != OperationState::Running || it.attempts >= MAX_CALLS)
    }

    fn call(&mut self, member: &str, verb: Verb) -> Option<&'a OperationReport> {
        self.run(member, verb.name(), OperationAction::Verb(verb))
    }

    fn start(&mut self, member: &str) {
        if let Some(status) = self
            .group
            .status(member)
            .filter(|_| self.is_stopped(member))
        {
            let name = format!("start/{}/{}", status.boot_id, status.engine.starts);
            self.run(member, &name, OperationAction::Restart);
        }
    }

    /// Runs `upgrade-plan`. When it has ended, stores the result and returns the leader.
    fn check(&mut self) -> Option<String> {
        let leader = self.group.acting_leader()?;
        let report = self.call(&leader, Verb::UpgradePlan)?;
        let output =
            (report.result.output.clone()).filter(|_| report.state == OperationState::Done);
        let output = output.and_then(|it| serde_json::from_value(it).ok());
        let mut check = output.unwrap_or_else(|| UpgradePlanOutput {
            blockers: vec![format!("the check failed: {}", failure_message(report))],
            ..UpgradePlanOutput::default()
        });
        for findings in [&mut check.blockers, &mut check.warnings] {
            // They contain names that the database's users have chosen.
            let printable = |it: &String| truncate(&it.replace(char::is_control, " "));
            limit_findings(findings);
            *findings = findings.iter().map(printable).collect();
        }
        // The field in the status is an int32.
        check.downtime_seconds = check.downtime_seconds.min(i32::MAX.unsigned_abs());
        self.state.check = Some(check);
        self.enter(Planning);
        Some(leader)
    }

    /// Returns what the conversion is waiting for, and publishes the plan meanwhile.
    fn obstacle(&mut self) -> Option<Activity> {
        let Some(check) = self.state.check.clone() else {
            return Some(checking());
        };
        let (snapshot, desired) = (self.group.snapshot, self.group.desired);
        let mut pending = last_step_plan(self.group, &self.upgrade.from);
        // The numbers in a warning can be sizes that change with each check.
        let warnings = check.warnings.join("\n").replace(char::is_numeric, "");
        pending.hash = gates::hash(&json!([pending.hash, self.state.attempt, warnings]));
        let downtime = SignedDuration::from_secs(check.downtime_seconds.into());
        pending.changes = vec![format!(
            "stop all members for about {downtime:#} and convert the data from {} to {}",
            self.upgrade.from, desired.manifest.version
        )];
        (pending.blockers, pending.warnings) = (check.blockers, check.warnings);
        pending
            .blockers
            .extend(data_loss_risk(self.group).map(str::to_owned));
        let obstacle = if pending.blockers.is_empty()
            && gates::lacks_verified_backup(snapshot, &desired.policy)
        {
            let message = format!(
                "the conversion requires a verified backup from the last {}. The newest backup is \
                 verified automatically. To take one, run kubectl backlot backup {} -n {}. To \
                 upgrade without one, set spec.changes.upgradeWithoutBackup",
                gates::verified_backup_max_age(&desired.policy),
                desired.name,
                desired.namespace
            );
            pending.blockers.push(message.clone());
            paused(Reason::WaitingForBackup, message)
        } else {
            let failure = self.state.failure.as_ref();
            super::upgrading::why_halted(self.group)
                .or_else(|| gates::downtime_blocker(snapshot, &desired.policy, &pending, failure))?
        };
        self.plan.pending_plan = Some(pending);
        self.plan.requeue_at(snapshot.now + RECHECK_INTERVAL / 4);
        Some(obstacle)
    }

    fn await_approval(&mut self) -> Activity {
        let is_due =
            |it: &UpgradePlanOutput| !it.blockers.is_empty() && self.elapsed() >= RECHECK_INTERVAL;
        if self.state.check.as_ref().is_none_or(is_due) {
            self.check();
        }
        self.obstacle().unwrap_or_else(|| {
            self.enter(Checking);
            checking()
        })
    }

    /// Repeats the check, because the schema may have changed since the plan was made.
    fn check_again(&mut self) -> Activity {
        let Some(leader) = self.check() else {
            return checking();
        };
        self.obstacle().unwrap_or_else(|| {
            (self.state.member, self.state.failure) = (leader, None);
            self.enter(Stopping);
            checking()
        })
    }

    /// Stops the leader last, so that no follower is elected.
    fn stop(&mut self) -> String {
        let (group, leader) = (self.group, self.state.member.clone());
        let is_running = |it: &&MemberRecord| it.name != leader && !self.is_stopped(&it.name);
        let followers: Vec<_> = group.record.members.iter().filter(is_running).collect();
        if release_line(&group.desired.manifest.version) != release_line(&self.upgrade.to) {
            self.give_up("spec.version was set back".to_owned());
        } else if self.next.leader.as_ref() != Some(&leader) {
            self.give_up("the leader changed while the members were stopping".to_owned());
        } else if followers.is_empty() && self.is_stopped(&leader) {
            self.set_irreversible(true);
            self.enter(Converting);
        } else if self.elapsed() > MEMBER_TIMEOUT
            || group
                .record
                .members
                .iter()
                .any(|it| group.status(&it.name).is_none())
        {
            self.give_up("a member did not stop".to_owned());
        } else if followers.is_empty() {
            self.run(&leader, "stop", OperationAction::Stop);
        } else if self.has_prepared_stop(&leader) {
            for follower in followers {
                self.run(&follower.name, "stop", OperationAction::Stop);
            }
        }
        "stopping all members to convert the data".to_owned()
    }

    /// Calls `pre-stop` while transactions can still commit, so that it can pause the proxies.
    fn has_prepared_stop(&mut self, leader: &str) -> bool {
        !self.group.image(leader).has(Verb::PreStop) || self.call(leader, Verb::PreStop).is_some()
    }

    fn convert(&mut self) -> String {
        let member = self.state.member.clone();
        let is_alone = self.group.record.members.len() == 1;
        match self.call(&member, Verb::UpgradeData) {
            Some(report) if report.state == OperationState::Done => {
                self.enter(Starting);
            }
            // Without a follower to copy from, only another call repairs partly converted data.
            Some(report) if is_alone && report.exit != Some(Exit::Unsafe) => {
                let why = failure_message(report);
                self.plan
                    .activities
                    .push(stuck(Reason::UpgradeStepFailed, why));
                if report.state == OperationState::Failed && self.elapsed() > RECHECK_INTERVAL {
                    self.enter(Converting);
                }
            }
            Some(report) => self.give_up(truncate(&failure_message(report))),
            None if !is_alone && self.is_member_lost() => {
                self.give_up(format!("{member} became unavailable"));
            }
            None => {}
        }
        format!("{member} is converting the data to {}", self.upgrade.to)
    }

    fn give_up(&mut self, why: String) {
        self.state.failure = Some(why);
        self.enter(Starting);
    }

    /// Starts the former leader first, so that it wins the election.
    fn start_leader(&mut self) -> String {
        let member = self.state.member.clone();
        let has_position = self.group.is_running(&member)
            && (self.group.status(&member))
                .is_some_and(|it| it.role.iter().any(|role| role.position.is_some()));
        if has_position || self.is_member_lost() || self.elapsed() > MEMBER_TIMEOUT {
            self.enter(Rebuilding);
            self.state.unreachable_since = None;
            let members = self.group.record.members.iter();
            self.next.changes = members.map(|it| join_change(&it.name)).collect();
        } else {
            self.start(&member);
        }
        format!("starting {member}")
    }

    fn detect_rollback(&mut self) -> Activity {
        if self.all_run(&self.upgrade.from) {
            let lost_election = || "a member with the old version won the election".to_owned();
            let why = self.state.failure.get_or_insert_with(lost_election);
            self.plan.events.push(Event {
                reason: Reason::UpgradeRolledBack,
                message: format!("all members run {} again: {why}", self.upgrade.from),
            });
            self.set_irreversible(false);
            self.state.attempt += 1;
            self.state.check = None;
            self.enter(Planning);
        }
        working(
            Reason::Upgrading,
            "waiting for the members to copy the leader's data",
        )
    }
}

/// Returns why a conversion could lose acknowledged writes now, and the remedy.
fn data_loss_risk(group: &Group<'_>) -> Option<&'static str> {
    let mut logs = group
        .snapshot
        .agents
        .values()
        .filter_map(|it| it.known()?.log);
    if group.desired.durability == Some(DurabilityLevel::Async) && group.record.members.len() > 1 {
        Some(
            "with Async durability, a failover before the followers are rebuilt would lose all \
             writes since the conversion. Use three members with Quorum during the upgrade",
        )
    } else {
        logs.any(|it| matches!(it.state, LogState::Behind(_)))
            .then_some("the log archive is behind. See the condition Protected")
    }
}

fn checking() -> Activity {
    working(
        Reason::Upgrading,
        "checking whether the data can be converted",
    )
}
