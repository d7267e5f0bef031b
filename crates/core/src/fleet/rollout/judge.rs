//! How one Database fares: whether it can have its turn, is done, or is worse off than before.
//!
//! Invariant: a target has a message just while something holds it up. Messages do not follow a Database's every step,
//! since each new one writes the whole status.

use backlot_api::fleet::{FleetDatabase, Health};
use backlot_api::labels;
use backlot_api::rollout::{Phase, Target};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::edit::Values;
use super::scene::Scene;
use crate::gates;
use crate::reason::NEEDS_A_PERSON;

/// How long one that is done may be unwell without halting all: nodes are drained amid rollouts, too. No wave begins meanwhile.
const GRACE: SignedDuration = SignedDuration::from_mins(2);
const OVERWRITTEN: &str =
    "somebody has taken the edit back; if a tool keeps this spec, change it there";

pub(super) fn judge(scene: &Scene<'_>, target: &mut Target) {
    if [Phase::Failed, Phase::Unchanged].contains(&target.phase) {
        return;
    }
    if !scene.fleet.is_connected(&target.address.site) {
        if target.phase != Phase::Refused {
            set(target, target.phase, Some("its site is away".to_owned()));
        }
        return;
    }
    let Some(database) = scene.database(target) else {
        return set(target, Phase::Unchanged, Some("it was deleted".to_owned()));
    };
    match target.phase {
        Phase::Refused if database.metadata.generation == target.generation => {}
        Phase::Refused | Phase::Pending => {
            set(target, Phase::Pending, why_not_now(scene, target, database));
        }
        // The dry run has read a spec that the watch has not brought yet.
        Phase::Updating if database.metadata.generation < target.generation => {
            at_work(scene, target, "its site shows an old spec");
        }
        Phase::Updating => updating(scene, target, database),
        Phase::Done => done(scene, target, database),
        Phase::Failed | Phase::Unchanged => {}
    }
}

fn set(target: &mut Target, phase: Phase, message: Option<String>) {
    (target.phase, target.message, target.since) = (phase, message, None);
}

/// Only of one that was well can it be told whether the change did it harm.
fn why_not_now(scene: &Scene<'_>, target: &Target, database: &FleetDatabase) -> Option<String> {
    let is_tried_again =
        target.before.is_some() && Values::goal(scene.spec, target).are_in(database);
    if scene.spec.rollback || is_tried_again {
        return None;
    }
    let (health, now) = (database.state().health, scene.fleet.now);
    if health != Health::Ready {
        return Some(format!("it is {health}, and must be Ready first"));
    }
    let opens = gates::opens(database.spec.window.as_ref()?, now).ok()?;
    (opens > now).then(|| format!("its maintenance window opens at {opens}"))
}

fn updating(scene: &Scene<'_>, target: &mut Target, database: &FleetDatabase) {
    if !Values::goal(scene.spec, target).are_in(database) {
        return unwritten(scene, target, database);
    }
    let state = database.state();
    let degraded = database
        .condition("Degraded")
        .filter(|it| it.status == "True");
    let is_stuck = degraded.is_some_and(|it| {
        NEEDS_A_PERSON.contains(&&*it.reason)
            && it.observed_generation == database.metadata.generation
    });
    let is_late = target
        .since
        .as_ref()
        .is_some_and(|it| scene.fleet.now.duration_since(it.0) > GRACE);
    match state.health {
        Health::Ready => {
            set(target, Phase::Done, None);
            done(scene, target, database);
        }
        Health::Refused => set(target, Phase::Failed, Some(state.summary.clone())),
        Health::Waiting | Health::Paused | Health::Stopped => {
            set(target, Phase::Updating, Some(state.summary.clone()));
        }
        _ if is_stuck && is_late => set(target, Phase::Failed, Some(state.summary.clone())),
        Health::Unavailable
        | Health::Away
        | Health::Unknown
        | Health::Degraded
        | Health::Progressing => {
            at_work(scene, target, &state.summary);
        }
    }
}

/// Its turn has come, and its spec lacks the edit.
fn unwritten(scene: &Scene<'_>, target: &mut Target, database: &FleetDatabase) {
    if database.metadata.generation == target.generation {
        let rests = scene.spec.paused || scene.closed_until.is_some();
        let why = why_not_now(scene, target, database)
            .or_else(|| rests.then(|| "its spec is not edited yet".to_owned()));
        match why {
            Some(_) => set(target, Phase::Updating, why),
            None => at_work(
                scene,
                target,
                "its spec could not be edited; the hub's log says why",
            ),
        }
    } else if database.annotations().get(labels::ROLLOUT) == Some(&scene.mark(target)) {
        set(target, Phase::Failed, Some(OVERWRITTEN.to_owned()));
    } else {
        // Somebody else's edit came first, so ours can land no more.
        target.wave = None;
        set(target, Phase::Pending, why_not_now(scene, target, database));
    }
}

fn at_work(scene: &Scene<'_>, target: &mut Target, state: &str) {
    target.message = None;
    if lasted(scene, target) > scene.timeout {
        set(
            target,
            Phase::Failed,
            Some(format!("not done within {}: {state}", scene.spec.timeout)),
        );
    }
}

fn done(scene: &Scene<'_>, target: &mut Target, database: &FleetDatabase) {
    if scene.spec.rollback {
        return set(target, Phase::Done, None);
    }
    if !Values::goal(scene.spec, target).are_in(database) {
        return set(target, Phase::Failed, Some(OVERWRITTEN.to_owned()));
    }
    let Some(harm) = harm(target, database) else {
        return set(target, Phase::Done, None);
    };
    target.message = Some("it is not as well as before".to_owned());
    if lasted(scene, target) > GRACE {
        set(target, Phase::Failed, Some(harm.to_owned()));
    }
}

/// What is worse than before. What its owner does to it meanwhile is not, as long as members are well.
fn harm<'a>(target: &Target, database: &'a FleetDatabase) -> Option<&'a str> {
    let state = database.state();
    let member_returns = database
        .condition("Progressing")
        .is_some_and(|it| it.reason == "MembersReturn");
    if member_returns || [Health::Unavailable, Health::Degraded].contains(&state.health) {
        return Some(&state.summary);
    }
    let was_protected = target.before.as_ref().is_some_and(|it| it.protected);
    let lost = database
        .condition("Protected")
        .filter(|it| was_protected && it.status == "False");
    lost.map(|it| &*it.message)
}

/// Starts the target's clock unless it runs, and reads it.
fn lasted(scene: &Scene<'_>, target: &mut Target) -> SignedDuration {
    let now = scene.fleet.now;
    now.duration_since(target.since.get_or_insert(Time(now)).0)
}
