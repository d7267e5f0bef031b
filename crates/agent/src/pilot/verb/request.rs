//! What a verb is told, made from the view; pure. Its plain form is
//! `backlot_standard::environment`.

use std::collections::BTreeMap;

use backlot_election::Order;
use backlot_member::config;
use backlot_member::election;
use backlot_member::last_good::LastGood;
use backlot_member::volume::Volume;
use backlot_standard::manifest::{Elections, Manifest};
use backlot_standard::request::{CallReason, Cluster, Intent, IntentRole, Request, VolumeHistory};
use backlot_standard::tls::Stage;
use backlot_standard::verb::Verb;
use backlot_standard::view::{ClusterView, GroupView};
use serde_json::{Map, Value};

/// One call of a verb.
#[derive(Clone, Debug)]
pub struct Call {
    /// The verb.
    pub verb: Verb,
    /// Stays the same when the call is repeated.
    pub operation_id: String,
    /// 1 for the first call with this id.
    pub attempt: u32,
    /// Why.
    pub reason: CallReason,
    /// The member acted on.
    pub subject: Option<String>,
    /// A peer to work through.
    pub via: Option<String>,
    /// The verb's parameters.
    pub params: Map<String, Value>,
    /// Whether the call belongs to the founding.
    pub founding: bool,
}

impl Call {
    /// The agent's own call, without subject and parameters.
    pub fn own(verb: Verb, purpose: &str, attempt: u32, reason: CallReason) -> Self {
        Self {
            verb,
            operation_id: format!("agent/{}/{purpose}", verb.name()),
            attempt,
            reason,
            subject: None,
            via: None,
            params: Map::new(),
            founding: false,
        }
    }
}

/// What else a request is made of.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The view held.
    pub view: &'a ClusterView,
    /// The manifest.
    pub manifest: &'a Manifest,
    /// What the engine must become, where the members elect.
    pub election: Option<&'a Order>,
    /// How the engine took its settings.
    pub last_good: &'a LastGood,
    /// This member.
    pub member: &'a str,
    /// Its present address; empty when not known.
    pub address: &'a str,
    /// Its volume.
    pub volume: &'a Volume,
    /// What the agent's marks say of it.
    pub history: VolumeHistory,
    /// Memory limit of its container in bytes; 0 = not known.
    pub memory_limit: u64,
    /// Settings in force.
    pub applied: Option<&'a BTreeMap<String, String>>,
    /// The stage of TLS in which the engine was started, while it runs.
    pub started: Option<Stage>,
}

/// Makes the request; `None` when the view does not know this member.
pub fn build(call: &Call, deadline_seconds: u32, situation: &Situation<'_>) -> Option<Request> {
    let view = situation.view;
    let own = view.member(situation.member)?;
    let group = view.group_of(own)?;
    let component = view.components.get(&own.component).cloned();
    let mut members = view.members.clone();
    // Nobody knows this member's address and volume better than itself.
    let mut own_entry = members.iter_mut();
    if let Some(own) = own_entry.find(|member| member.id == situation.member) {
        if !situation.address.is_empty() {
            situation.address.clone_into(&mut own.address);
        }
        if let Volume::Ours { incarnation } = situation.volume {
            incarnation.clone_into(&mut own.incarnation);
        }
    }
    let intent = intent(situation, group);
    let mut params = call.params.clone();
    if call.verb == Verb::Promote {
        params.entry("epoch").or_insert_with(|| intent.epoch.into());
    }
    let wanted = config::wanted(view, situation.member, situation.manifest);
    let mut resources = component.unwrap_or_default().resources;
    let limits = [resources.memory_bytes, situation.memory_limit];
    let limits = limits.into_iter().filter(|limit| *limit > 0);
    resources.memory_bytes = limits.min().unwrap_or(0);
    let (settings, _) = situation.last_good.choose(wanted, view.generation);
    Some(Request {
        standard: backlot_standard::STANDARD.to_owned(),
        verb: call.verb,
        operation_id: call.operation_id.clone(),
        attempt: call.attempt,
        deadline_seconds,
        cluster: Cluster {
            uid: view.cluster_uid.clone(),
            name: view.cluster_name.clone(),
            engine_name: view.engine_name.clone(),
            epoch: intent.epoch,
            founded: group.founded,
            founding: call.founding && !group.founded,
        },
        self_id: situation.member.to_owned(),
        members,
        plan: group.plan.clone(),
        intent,
        subject: call.subject.clone(),
        via: call.via.clone(),
        resources,
        volume: match situation.volume {
            Volume::Ours { .. } => situation.history,
            // The agent's marks are of a container then.
            Volume::None | Volume::Foreign { .. } | Volume::Unusable { .. } => {
                VolumeHistory::default()
            }
        },
        settings: situation.manifest.settings(&settings),
        config: settings,
        applied_config: situation.applied.cloned(),
        durability: view.durability,
        tls: config::tls(view, situation.manifest, situation.started)
            .map_or(Stage::Disabled, |it| it.stage),
        accounts: view.accounts.clone(),
        link: view.link.as_ref().map(|it| it.link.clone()),
        reason: call.reason,
        params,
    })
}

/// What this member should be: by the election's order, else by the view.
fn intent(situation: &Situation<'_>, group: &GroupView) -> Intent {
    let (leader, epoch) = match situation.election {
        None if group.lease_milliseconds.is_none() => (leader_of(situation, group), group.epoch),
        None | Some(Order::Fence) => (None, group.epoch),
        Some(Order::Lead { term, .. }) => (Some(situation.member.to_owned()), *term),
        Some(Order::Follow { leader, term, .. }) => {
            let mut members = election::members(situation.view, group);
            let named = members.find(|(id, _)| id == leader);
            (named.map(|(_, member)| member.id.clone()), *term)
        }
    };
    let role = match (situation.manifest.elections, &leader) {
        (Elections::None | Elections::Engine, _) | (Elections::Agent, None) => IntentRole::None,
        (Elections::Agent, Some(leader)) if leader == situation.member => IntentRole::Leader,
        (Elections::Agent, Some(_)) => IntentRole::Follower,
    };
    Intent {
        role,
        leader,
        epoch,
    }
}

/// The leader that the view names; a founding member leads until the view names one.
fn leader_of(situation: &Situation<'_>, group: &GroupView) -> Option<String> {
    let founder = || {
        group
            .founder
            .clone()
            .filter(|founder| !group.founded && founder == situation.member)
    };
    group.leader.clone().or_else(founder)
}

#[cfg(test)]
#[path = "request_tests.rs"]
mod tests;
