//! What the hub does about a link: `scene` → `decide` → `verdict` and halves.
//!
//! Invariants: a decision is in the link's status before any site hears of it; who gives up the writes hears so before who gets
//! them, so that a hub which has lost its memory finds out there.

mod decide;
mod scene;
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
use crate::network::link_endpoint::ADDRESSES;
use scene::Scene;

/// What is to be written.
#[derive(Clone, Debug)]
pub struct Step {
    /// The link's status; first, and only over the very state that was read.
    pub status: DatabaseLinkStatus,
    /// Then these, each at the site of its side: created without a resource version, else replaced.
    pub halves: Vec<LocalDatabaseLink>,
    /// Whether the link is deleted, and both sites know.
    pub is_over: bool,
    /// When to look again.
    pub pause: Duration,
}

/// Decides about a link. `halves` are what the sites of source and target have under the Databases' names; `now` is in whole seconds.
pub fn step(
    link: &DatabaseLink,
    halves: &[Observed<LocalDatabaseLink>; 2],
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
    let mut scene = Scene {
        now,
        link,
        halves,
        status,
        decision,
    };
    decide::decide(&mut scene);
    let written: Vec<_> = Side::BOTH
        .into_iter()
        .filter_map(|it| half(&scene, it))
        .collect();
    let are_heard = !halves.iter().any(|it| matches!(it, Observed::Unknown(_)));
    let (phase, age) = (
        scene.decision.phase,
        now.duration_since(scene.decision.start_time.0).as_secs(),
    );
    let is_told = |side| {
        scene
            .half(side)
            .is_ok_and(|it| it.spec.decision == scene.decision)
    };
    // Nobody writes meanwhile.
    let is_urgent = phase == Phase::Switching || !is_told(scene.decision.writer);
    let milliseconds = match age {
        0..10 if is_urgent && are_heard => 25,
        // Another replica's clock may be a little ahead; a site may say any date.
        -10..60 if is_urgent && are_heard => 100,
        ..60 => 1000,
        _ if phase == Phase::Switching => 1000,
        _ => 10_000,
    };
    Step {
        status: verdict::status(&scene),
        is_over: phase == Phase::Ended
            && are_heard
            && written.is_empty()
            && scene.ahead().is_none(),
        halves: written,
        pause: Duration::from_millis(milliseconds),
    }
}

/// The decision that a side may hear now, which `knows` this one.
fn told(scene: &Scene<'_>, side: Side, knows: Option<&Decision>) -> Option<Decision> {
    let (mut decision, other) = (scene.decision.clone(), side.other());
    let knows_writer = |it: &Decision| it.writer == side;
    let gains_writes = decision.writer == side && !knows.is_some_and(knows_writer);
    let regains_writes =
        decision.writer == side && knows.is_some_and(|it| it.phase == Phase::Switching);
    let has_let_go = scene
        .half(other)
        .is_ok_and(|it| knows_writer(&it.spec.decision))
        && !scene.is_ahead(other)
        && !scene.may_be_released(other);
    match decision.phase {
        _ if scene.is_ahead(side) => return None,
        Phase::Ended if knows.is_some_and(|it| it.phase == Phase::Ended) => return None,
        // The end makes no second writer. In doubt both stay fenced, and a person releases one.
        Phase::Ended if (gains_writes || regains_writes) && scene.may_be_released(other) => {
            decision.writer = other;
        }
        Phase::Mirroring if regains_writes && scene.may_be_released(other) => return None,
        Phase::Mirroring | Phase::Ended if gains_writes && !has_let_go => return None,
        _ => {}
    }
    Some(decision)
}

/// The half of a side, if it is to be written now.
fn half(scene: &Scene<'_>, side: Side) -> Option<LocalDatabaseLink> {
    let link = scene.link;
    let present = match &scene.halves[side.index()] {
        Observed::Absent if scene.decision.phase != Phase::Ended => None,
        _ => Some(scene.half(side).ok()?),
    };
    let decision = told(scene, side, present.map(|it| &it.spec.decision))?;
    // What a site says must not keep the other from being told a decision.
    let is_fit = |all: &&Vec<String>| {
        (1..=ADDRESSES).contains(&all.len()) && all.iter().all(|it| it.len() <= 260)
    };
    let addresses = scene
        .heard(side.other())
        .ok()
        .map(|it| &it.addresses)
        .filter(is_fit);
    let awaits = decision.phase == Phase::Switching && decision.writer != side;
    let spec = LocalDatabaseLinkSpec {
        link_name: link.name_any(),
        link_uid: link.uid()?,
        topology: link.spec.topology,
        include: link.spec.include.clone(),
        side,
        peer: link.spec.at(side.other()).clone(),
        peer_identity: scene.status.identities.get(side.other().index()).cloned(),
        peer_addresses: addresses
            .or(present.map(|it| &it.spec.peer_addresses))
            .cloned()
            .unwrap_or_default(),
        decision,
        token: scene.token().filter(|it| awaits && is_token(it)).cloned(),
    };
    let at = link.spec.at(side);
    match present {
        Some(present) => (present.spec != spec).then(|| LocalDatabaseLink {
            spec,
            ..present.clone()
        }),
        None => Some(new_half(&at.namespace, &at.name, spec)),
    }
}

/// A half that cannot go unnoticed by its site.
pub fn new_half(namespace: &str, name: &str, spec: LocalDatabaseLinkSpec) -> LocalDatabaseLink {
    let mut half = LocalDatabaseLink::new(name, spec);
    half.metadata.namespace = Some(namespace.to_owned());
    half.finalizers_mut().push(UNLINK.to_owned());
    half
}
