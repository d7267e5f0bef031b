//! What is counted of members, and who of them is not well. A member that comes up after a recorded
//! change is neither ready nor unhealthy, for as long as its type may take.

use backlot_api::database::{GroupStatus, MemberRecord};
use backlot_standard::manifest::Manifest;
use backlot_standard::request::MemberState;
use backlot_standard::result::Role;
use backlot_standard::status::{EngineExit, EnginePhase, MemberStatus};
use k8s_openapi::api::core::v1::Pod;

use crate::model::pods;
use crate::model::snapshot::{Observed, Snapshot};
use crate::planning::cluster;

/// What is counted of the members.
pub(super) struct Members<'a> {
    pub(super) all: usize,
    pub(super) joined: Vec<&'a MemberRecord>,
    pub(super) ready: usize,
    /// Members that nothing which goes on will make well, each with why: joined ones that do not
    /// serve, and others whose engine does not start.
    pub(super) unhealthy: Vec<String>,
    /// The first of them that comes back by itself.
    pub(super) returning: Option<&'a str>,
}

impl<'a> Members<'a> {
    pub(super) fn of(snapshot: &Snapshot, manifest: &Manifest, groups: &'a [GroupStatus]) -> Self {
        let mut members = Self {
            all: 0,
            joined: vec![],
            ready: 0,
            unhealthy: vec![],
            returning: None,
        };
        for group in groups {
            for member in &group.members {
                members.all += 1;
                members.add(snapshot, manifest, group, member);
            }
        }
        members
    }

    fn add(
        &mut self,
        snapshot: &Snapshot,
        manifest: &Manifest,
        group: &GroupStatus,
        member: &'a MemberRecord,
    ) {
        let agent = agent(snapshot, &member.name);
        let is_unhealthy = match member.state {
            MemberState::Joined => {
                let is_ready = agent.is_some_and(cluster::is_ready) && !is_deposed(group, agent);
                let mut changes = group.changes.iter();
                self.joined.push(member);
                self.ready += usize::from(is_ready);
                !is_ready
                    && !changes.any(|change| {
                        change.member == member.name
                            && cluster::is_coming_up(snapshot, manifest, change)
                    })
            }
            MemberState::New | MemberState::Joining => {
                agent.is_some_and(|status| cluster::is_held_up(snapshot, manifest, status))
            }
            MemberState::Leaving | MemberState::Left | MemberState::Dead => false,
        };
        if is_unhealthy && self.returning.is_none() && returns(snapshot, manifest, &member.name) {
            self.returning = Some(&member.name);
        }
        if is_unhealthy && is_deposed(group, agent) {
            let (name, term) = (&member.name, group.epoch);
            self.unhealthy
                .push(format!("{name} (not heard of since election {term})"));
        } else if is_unhealthy {
            self.unhealthy.push(describe(snapshot, &member.name));
        }
    }
}

/// Whether a member that is not well is on its way back: its pod is made anew, or its engine starts. Of one that
/// is only silent nobody knows.
fn returns(snapshot: &Snapshot, manifest: &Manifest, member: &str) -> bool {
    let starts = |status: &MemberStatus| {
        let phases = [EnginePhase::Preparing, EnginePhase::Starting];
        phases.contains(&status.engine.phase) && !cluster::is_held_up(snapshot, manifest, status)
    };
    let is_placed = |pod: &Pod| {
        let is_going = pod.metadata.deletion_timestamp.is_some();
        let is_free = pods::lasting_trouble(pod, snapshot.now).is_none();
        is_going || (!pods::has_started(pod) && is_free)
    };
    match (agent(snapshot, member), snapshot.objects.pod(member)) {
        (Some(status), _) => starts(status),
        (None, pod) => pod.is_none_or(is_placed),
    }
}

/// Whether a member's last word is that it leads, and others have elected another leader since: it says so until its
/// connection is given up.
fn is_deposed(group: &GroupStatus, agent: Option<&MemberStatus>) -> bool {
    let leads = |status: &&MemberStatus| {
        let role = status.role.as_ref();
        role.is_some_and(|role| role.role == Role::Leader && role.writable)
    };
    let election = agent.filter(leads).and_then(|it| it.election.as_ref());
    group.lease_milliseconds.is_some() && election.is_some_and(|it| it.term < group.epoch)
}

pub(super) fn agent<'a>(snapshot: &'a Snapshot, member: &str) -> Option<&'a MemberStatus> {
    snapshot.agents.get(member).and_then(Observed::known)
}

/// A member that is not ready, in words.
fn describe(snapshot: &Snapshot, member: &str) -> String {
    match snapshot.agents.get(member) {
        Some(Observed::Known(status)) => {
            let blocked = status
                .blocked
                .as_ref()
                .map(|blocked| format!("{}: {}", blocked.reason, blocked.message));
            let health = status
                .health
                .as_ref()
                .filter(|health| !health.ready)
                .map(cluster::reasons);
            let exit = status
                .engine
                .last_exit
                .as_ref()
                .filter(|_| status.engine.phase == EnginePhase::Crashed);
            let crash = exit.map(|exit| format!("crashed: {}", last_words(exit)));
            let state = format!("{:?}", status.engine.phase).to_lowercase();
            let why = blocked
                .or(crash)
                .or(health.filter(|text| !text.is_empty()))
                .unwrap_or(state);
            format!("{member} ({why})")
        }
        Some(Observed::Unknown(why)) => format!("{member} (not reached: {why})"),
        Some(Observed::Absent) | None => format!("{member} (no agent answers)"),
    }
}

/// Why an engine ended, as far as it said so.
fn last_words(exit: &EngineExit) -> String {
    let said = exit.output_tail.lines().last().unwrap_or_default();
    match (exit.code, exit.signal) {
        _ if !said.is_empty() => said.to_owned(),
        // The agent's log says so if it was the agent.
        (_, Some(9)) => "it was killed; see its log, and whether its memory is full".to_owned(),
        (_, Some(signal)) => format!("signal {signal}; see its log"),
        (code, None) => format!("exit code {}; see its log", code.unwrap_or_default()),
    }
}
