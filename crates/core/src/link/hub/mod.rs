//! Decides, in the multi-cluster hub, which of two linked Databases accepts writes. `context`
//! validates the inputs, `decide` advances the state machine, `verdict` builds the status, and this
//! module builds the LocalDatabaseLinks.
//!
//! Invariants: a decision is stored in the link's status before any site receives it. The old
//! writer receives a planned writer change before the new writer, so a hub that lost its state
//! learns of the change from the old writer's site.

mod context;
mod decide;
mod verdict;

use std::time::Duration;

use backlot_api::labels::UNLINK;
use backlot_api::link::{
    DatabaseLink, DatabaseLinkStatus, Decision, LocalDatabaseLink, LocalDatabaseLinkSpec, Phase,
    Side,
};
use backlot_standard::link::is_token;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use crate::model::snapshot::Observed;
use crate::network::link_endpoint::MAX_ADDRESSES;
use context::Context;

/// The writes that result from one reconcile of a replication link.
#[derive(Clone, Debug)]
pub struct Step {
    /// The new status of the DatabaseLink. It must be written before the LocalDatabaseLinks,
    /// conditional on the resource version that was read.
    pub status: DatabaseLinkStatus,
    /// The LocalDatabaseLinks to write next, each in the Kubernetes cluster of its Database. An
    /// object without a resource version is created, and any other is replaced.
    pub local_links: Vec<LocalDatabaseLink>,
    /// Whether the replication link has ended and both sites have been notified.
    pub is_finished: bool,
    /// Delay until the next reconcile.
    pub requeue_after: Duration,
}

/// Plans the next step of a replication link. `local_links` holds the LocalDatabaseLinks of the
/// source and the target, in that order. `now` must be in whole seconds.
pub fn step(
    link: &DatabaseLink,
    local_links: &[Observed<LocalDatabaseLink>; 2],
    now: Timestamp,
) -> Step {
    let status = link.status.clone().unwrap_or_default();
    let first = Decision {
        epoch: 1,
        writer: link.spec.writer,
        phase: Phase::Proposed,
        start_time: Time(now),
    };
    let decision = status.decision.clone().unwrap_or(first);
    let mut context = Context {
        now,
        link,
        local_links,
        status,
        decision,
    };
    decide::decide(&mut context);
    let written: Vec<_> = Side::BOTH
        .into_iter()
        .filter_map(|it| local_link(&context, it))
        .collect();
    let are_reachable = !local_links
        .iter()
        .any(|it| matches!(it, Observed::Unknown(_)));
    let (phase, age) = (
        context.decision.phase,
        now.duration_since(context.decision.start_time.0).as_secs(),
    );
    let has_decision = |side| {
        context
            .local_link(side)
            .is_ok_and(|it| it.spec.decision == context.decision)
    };
    // Poll quickly while neither side accepts writes.
    let is_urgent = phase == Phase::Switching || !has_decision(context.decision.writer);
    let milliseconds = match age {
        0..10 if is_urgent && are_reachable => 25,
        // Another replica's clock may be slightly ahead. A time far in the future can come from a
        // site and must not cause fast polling.
        -10..60 if is_urgent && are_reachable => 100,
        ..60 => 1000,
        _ if phase == Phase::Switching => 1000,
        _ => 10_000,
    };
    Step {
        status: verdict::status(&context),
        is_finished: phase == Phase::Ended
            && are_reachable
            && written.is_empty()
            && context.ahead().is_none(),
        local_links: written,
        requeue_after: Duration::from_millis(milliseconds),
    }
}

/// Returns the role assignment (which Database is writable) that the hub may send to the link's
/// source or target, or `None` if it must send nothing now. `held` is the assignment that this side
/// already has.
fn decision_for(context: &Context<'_>, side: Side, held: Option<&Decision>) -> Option<Decision> {
    let (mut decision, other) = (context.decision.clone(), side.other());
    let names_side_as_writer = |it: &Decision| it.writer == side;
    let gains_writes = decision.writer == side && !held.is_some_and(names_side_as_writer);
    let regains_writes =
        decision.writer == side && held.is_some_and(|it| it.phase == Phase::Switching);
    let has_stepped_down = context
        .local_link(other)
        .is_ok_and(|it| names_side_as_writer(&it.spec.decision))
        && !context.is_ahead(other)
        && !context.may_be_released(other);
    match decision.phase {
        _ if context.is_ahead(side) => return None,
        Phase::Ended if held.is_some_and(|it| it.phase == Phase::Ended) => return None,
        // Ending a link must not create a second writer. If in doubt, both sides stay fenced until
        // a user promotes one.
        Phase::Ended if (gains_writes || regains_writes) && context.may_be_released(other) => {
            decision.writer = other;
        }
        Phase::Mirroring if regains_writes && context.may_be_released(other) => return None,
        Phase::Mirroring | Phase::Ended if gains_writes && !has_stepped_down => return None,
        _ => {}
    }
    Some(decision)
}

/// Returns the desired LocalDatabaseLink for the link's source or target, if it needs to be written
/// now.
fn local_link(context: &Context<'_>, side: Side) -> Option<LocalDatabaseLink> {
    let link = context.link;
    let existing = match &context.local_links[side.index()] {
        Observed::Absent if context.decision.phase != Phase::Ended => None,
        _ => Some(context.local_link(side).ok()?),
    };
    let decision = decision_for(context, side, existing.map(|it| &it.spec.decision))?;
    // Invalid addresses from one site must not prevent the other site from receiving a decision.
    let is_valid = |all: &&Vec<String>| {
        (1..=MAX_ADDRESSES).contains(&all.len()) && all.iter().all(|it| it.len() <= 260)
    };
    let addresses = context
        .reported(side.other())
        .ok()
        .map(|it| &it.addresses)
        .filter(is_valid);
    let awaits = decision.phase == Phase::Switching && decision.writer != side;
    let spec = LocalDatabaseLinkSpec {
        link_name: link.name_any(),
        link_uid: link.uid()?,
        topology: link.spec.topology,
        include: link.spec.include.clone(),
        side,
        peer: link.spec.at(side.other()).clone(),
        peer_identity: context.status.identities.get(side.other().index()).cloned(),
        peer_addresses: addresses
            .or(existing.map(|it| &it.spec.peer_addresses))
            .cloned()
            .unwrap_or_default(),
        decision,
        token: context.token().filter(|it| awaits && is_token(it)).cloned(),
    };
    let address = link.spec.at(side);
    match existing {
        Some(existing) => (existing.spec != spec).then(|| LocalDatabaseLink {
            spec,
            ..existing.clone()
        }),
        None => Some(new_local_link(&address.namespace, &address.name, spec)),
    }
}

/// Creates a LocalDatabaseLink with a finalizer, so that the site's operator observes its deletion.
pub fn new_local_link(
    namespace: &str,
    name: &str,
    spec: LocalDatabaseLinkSpec,
) -> LocalDatabaseLink {
    let mut local_link = LocalDatabaseLink::new(name, spec);
    local_link.metadata.namespace = Some(namespace.to_owned());
    local_link.finalizers_mut().push(UNLINK.to_owned());
    local_link
}
