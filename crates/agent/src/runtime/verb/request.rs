//! Builds a verb's request from the operator's configuration, without I/O.
//! `backlot_standard::environment` converts the request to variables and plain files.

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
    /// The image verb to call.
    pub verb: Verb,
    /// Identifier of the operation. It stays the same when the call is retried.
    pub operation_id: String,
    /// Attempt number within the operation, starting at 1.
    pub attempt: u32,
    /// The reason for the call.
    pub reason: CallReason,
    /// ID of the member that the operation targets, if it is not this member.
    pub subject: Option<String>,
    /// Another member that the verb contacts to perform the operation.
    pub via: Option<String>,
    /// The verb's parameters.
    pub params: Map<String, Value>,
    /// Whether the call is part of the cluster's bootstrap.
    pub bootstrapping: bool,
}

impl Call {
    /// Creates a verb call that the agent initiates itself, with no target member and no
    /// parameters.
    pub fn own(verb: Verb, purpose: &str, attempt: u32, reason: CallReason) -> Self {
        Self {
            verb,
            operation_id: format!("agent/{}/{purpose}", verb.name()),
            attempt,
            reason,
            subject: None,
            via: None,
            params: Map::new(),
            bootstrapping: false,
        }
    }
}

/// The member state from which a request is built.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    /// The members and settings that the operator last sent (the cluster view).
    pub view: &'a ClusterView,
    /// The database image's manifest.
    pub manifest: &'a Manifest,
    /// The role that the election has ordered. `None` if the agents hold no elections.
    pub election: Option<&'a Order>,
    /// The last known good settings and any rejected settings.
    pub last_good: &'a LastGood,
    /// ID of the member on which the verb runs.
    pub member: &'a str,
    /// The pod's IP address; empty if unknown.
    pub address: &'a str,
    /// The member's volume.
    pub volume: &'a Volume,
    /// Whether an engine start, a bootstrap or a restore has happened on the volume.
    pub history: VolumeHistory,
    /// The container's memory limit in bytes; 0 if unknown.
    pub memory_limit: u64,
    /// The configuration settings that are in effect in the running engine.
    pub applied: Option<&'a BTreeMap<String, String>>,
    /// How strictly the engine enforced TLS when it started. `None` if the engine is not running.
    pub started: Option<Stage>,
}

/// Builds the input of a verb call. Returns `None` if this member is not in the cluster view.
pub fn build(call: &Call, deadline_seconds: u32, context: &RequestContext<'_>) -> Option<Request> {
    let view = context.view;
    let own = view.member(context.member)?;
    let group = view.group_of(own)?;
    let component = view.components.get(&own.component).cloned();
    let mut members = view.members.clone();
    // The member's own address and volume incarnation may be newer than the view.
    let mut own_entry = members.iter_mut();
    if let Some(own) = own_entry.find(|member| member.id == context.member) {
        if !context.address.is_empty() {
            context.address.clone_into(&mut own.address);
        }
        if let Volume::Ours { incarnation } = context.volume {
            incarnation.clone_into(&mut own.incarnation);
        }
    }
    let intent = intent(context, group);
    let mut params = call.params.clone();
    if call.verb == Verb::Promote {
        params.entry("epoch").or_insert_with(|| intent.epoch.into());
    }
    let desired = config::desired_settings(view, context.member, context.manifest);
    let mut resources = component.unwrap_or_default().resources;
    // The view has the limit of the member's next pod. Applying a lower limit early could evict data.
    if context.memory_limit > 0 {
        resources.memory_bytes = context.memory_limit;
    }
    let (settings, _) = context.last_good.choose(desired, view.generation);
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
            founding: call.bootstrapping && !group.founded,
        },
        self_id: context.member.to_owned(),
        members,
        plan: group.plan.clone(),
        intent,
        subject: call.subject.clone(),
        via: call.via.clone(),
        resources,
        volume: match context.volume {
            Volume::Ours { .. } => context.history,
            // Without a volume of its own, the member's markers describe only the container.
            Volume::None | Volume::Foreign { .. } | Volume::Unusable { .. } => {
                VolumeHistory::default()
            }
        },
        settings: context.manifest.settings(&settings),
        config: settings,
        applied_config: context.applied.cloned(),
        durability: view.durability,
        tls: config::tls(view, context.manifest, context.started)
            .map_or(Stage::Disabled, |it| it.stage),
        accounts: view.accounts.clone(),
        link: view.link.as_ref().map(|it| it.link.clone()),
        reason: call.reason,
        params,
    })
}

/// Returns the member's desired role from the election, or else from the operator's configuration.
fn intent(context: &RequestContext<'_>, group: &GroupView) -> Intent {
    let (leader, epoch) = match context.election {
        None if group.lease_milliseconds.is_none() => (leader_of(context, group), group.epoch),
        None | Some(Order::Fence) => (None, group.epoch),
        Some(Order::Lead { term, .. }) => (Some(context.member.to_owned()), *term),
        Some(Order::Follow { leader, term, .. }) => {
            let mut members = election::members(context.view, group);
            let named = members.find(|(id, _)| id == leader);
            (named.map(|(_, member)| member.id.clone()), *term)
        }
    };
    let role = match (context.manifest.elections, &leader) {
        (Elections::None | Elections::Engine, _) | (Elections::Agent, None) => IntentRole::None,
        (Elections::Agent, Some(leader)) if leader == context.member => IntentRole::Leader,
        (Elections::Agent, Some(_)) => IntentRole::Follower,
    };
    Intent {
        role,
        leader,
        epoch,
    }
}

/// Returns the leader that the operator appointed. Until it appoints one, the member that
/// bootstraps the database is the leader.
fn leader_of(context: &RequestContext<'_>, group: &GroupView) -> Option<String> {
    let bootstrap_member = || {
        group
            .bootstrap_member
            .clone()
            .filter(|id| !group.founded && id == context.member)
    };
    group.leader.clone().or_else(bootstrap_member)
}

#[cfg(test)]
#[path = "request_tests.rs"]
mod tests;
