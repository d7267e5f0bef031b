//! How one Database fares: whether it can have its turn, is done, or is worse off than before.
//!
//! | From | To | When |
//! |---|---|---|
//! | Pending | Updating, Refused, Unchanged | by its dry run, in `wave` |
//! | Updating | Done | it is Ready with the edit |
//! | Updating | Pending | somebody else's edit came first |
//! | Updating | Refused | in a rollback its operator keeps a setting |
//! | Updating, Done | Failed | it is late, stuck or unwell, or the edit was taken back |
//! | Refused | Pending | its spec has changed |
//!
//! Messages do not follow a Database's every step, since each new one writes the whole status.

use backlot_api::Reason;
use backlot_api::fleet::{FleetDatabase, Health};
use backlot_api::labels;
use backlot_api::reason::has_reason;
use backlot_api::rollout::{Hold, Phase, Target};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::scene::{Scene, has_labels};
use crate::model::gates;
use crate::model::reason::NEEDS_A_PERSON;

/// How long one may be unwell without halting all: nodes are drained amid rollouts, too. No wave begins meanwhile.
const GRACE: SignedDuration = SignedDuration::from_mins(2);
/// How often one that is done may fall ill, however briefly.
const MOST_RELAPSES: u8 = 2;
const OVERWRITTEN: &str = "somebody, or another DatabaseRollout, has taken the edit back; if a tool keeps this spec, change it there";

/// `may_edit` is whether the hub edits any spec now.
pub(super) fn judge(scene: &Scene<'_>, target: &mut Target, may_edit: bool) {
    if [Phase::Failed, Phase::Unchanged].contains(&target.phase) {
        return;
    }
    if !scene.fleet.is_connected(&target.address.site) {
        return away(target);
    }
    let Some(database) = scene.database(target) else {
        return target.end(Phase::Unchanged, "it was deleted");
    };
    if database.state().truncated {
        let hold = target
            .hold
            .filter(|it| *it == Hold::Unhealthy)
            .unwrap_or(Hold::Waiting);
        return target.hold_for(hold, &database.state().summary);
    }
    match target.phase {
        Phase::Refused if database.metadata.generation == target.generation => {}
        Phase::Refused | Phase::Pending => pending(scene, target, database),
        // The dry run has read a spec that the watch has not brought yet.
        Phase::Updating if database.metadata.generation < target.generation => {
            at_work(scene, target, "its site shows an old spec");
        }
        Phase::Updating if scene.has_goal(target) => updating(scene, target, database),
        Phase::Updating => unwritten(scene, target, database, may_edit),
        Phase::Done if scene.has_goal(target) => done(scene, target, database),
        Phase::Done => target.end(Phase::Failed, OVERWRITTEN),
        Phase::Failed | Phase::Unchanged => {}
    }
}

fn away(target: &mut Target) {
    if target.hold == Some(Hold::Unhealthy) {
        target.hold_for(Hold::Unhealthy, "it was not well when its site went away");
    } else if target.phase != Phase::Refused {
        target.hold_for(Hold::SiteUnreachable, "its site is away");
    }
}

fn pending(scene: &Scene<'_>, target: &mut Target, database: &FleetDatabase) {
    target.enter(Phase::Pending);
    let is_selected =
        scene.may_be_below(database) && has_labels(database, &scene.spec.selector.label_selector);
    if target.before.is_none() && !is_selected {
        target.end(
            Phase::Unchanged,
            "its version or labels do not match spec.selector",
        );
    } else if let Some(why) = why_not_now(scene, database) {
        target.hold_for(Hold::Waiting, &why);
    }
}

/// Only of one that was well can it be told whether the change did it harm.
fn why_not_now(scene: &Scene<'_>, database: &FleetDatabase) -> Option<String> {
    if scene.spec.rollback {
        return None;
    }
    let health = database.state().health;
    if health != Health::Ready {
        return Some(format!("it is {health}, and must be Ready first"));
    }
    let opens = gates::opens(database.spec.maintenance_window.as_ref()?, scene.fleet.now).ok()?;
    (opens > scene.fleet.now).then(|| format!("its maintenance window opens at {opens}"))
}

/// Its turn has come, and its spec lacks the edit.
fn unwritten(scene: &Scene<'_>, target: &mut Target, database: &FleetDatabase, may_edit: bool) {
    if database.metadata.generation == target.generation {
        match why_not_now(scene, database) {
            Some(why) => target.hold_for(Hold::Waiting, &why),
            None if may_edit => at_work(
                scene,
                target,
                "its spec could not be edited; the hub's log says why",
            ),
            None => target.hold_for(Hold::Waiting, "its spec is not edited yet"),
        }
    } else if database.annotations().get(labels::ROLLOUT) == Some(&scene.mark(target)) {
        target.end(Phase::Failed, OVERWRITTEN);
    } else {
        // Somebody else's edit came first, so ours can land no more.
        target.wave = None;
        pending(scene, target, database);
    }
}

fn updating(scene: &Scene<'_>, target: &mut Target, database: &FleetDatabase) {
    let state = database.state();
    match state.health {
        Health::Ready => {
            if let Some(why) = unapplied_setting(scene, database) {
                target.generation = database.metadata.generation;
                // The rest of the edit is in force, and must not go on to others unwatched.
                let phase = if scene.spec.rollback {
                    Phase::Refused
                } else {
                    Phase::Failed
                };
                return target.end(phase, &why);
            }
            target.enter(Phase::Done);
            done(scene, target, database);
        }
        Health::Refused => target.end(Phase::Failed, &state.summary),
        Health::Waiting | Health::Paused | Health::Stopped => {
            target.hold_for(Hold::Waiting, &state.summary);
        }
        Health::Unavailable | Health::Degraded if is_stuck(scene, target, database) => {
            target.end(Phase::Failed, &state.summary);
        }
        Health::Unavailable
        | Health::Unreachable
        | Health::Unknown
        | Health::Degraded
        | Health::Progressing => {
            at_work(scene, target, &state.summary);
        }
    }
}

/// A Database is Ready also while its operator keeps a setting that cannot be lowered.
fn unapplied_setting(scene: &Scene<'_>, database: &FleetDatabase) -> Option<String> {
    let mut keys = database.state().unapplied_settings.iter();
    let key = keys.find(|key| scene.spec.change.config.contains_key(*key))?;
    Some(format!(
        "{key} keeps its value because the engine cannot lower it"
    ))
}

fn is_stuck(scene: &Scene<'_>, target: &Target, database: &FleetDatabase) -> bool {
    let obstacle = database
        .condition("Degraded")
        .filter(|it| it.status == "True" && has_reason(it, &NEEDS_A_PERSON));
    let since = obstacle
        .zip(target.last_transition_time.as_ref())
        .map(|(it, turn)| it.last_transition_time.0.max(turn.0));
    since.is_some_and(|since| scene.fleet.now.duration_since(since) > GRACE)
}

fn at_work(scene: &Scene<'_>, target: &mut Target, state: &str) {
    (target.hold, target.message) = (None, None);
    if run_clock(scene, target) > scene.timeout {
        target.end(
            Phase::Failed,
            &format!("not done within {}: {state}", scene.spec.timeout),
        );
    }
}

fn done(scene: &Scene<'_>, target: &mut Target, database: &FleetDatabase) {
    let health = database.state().health;
    if scene.spec.rollback {
        target.enter(Phase::Done);
    } else if let Some(harm) = harm(target, database) {
        unwell(scene, target, harm);
    } else if ![Health::Refused, Health::Unknown, Health::Stopped].contains(&health) {
        target.enter(Phase::Done);
    } else if target.hold != Some(Hold::Unhealthy) {
        target.hold_for(
            Hold::Waiting,
            &format!("it is {health}, so nobody can tell how it fares"),
        );
    }
}

fn unwell(scene: &Scene<'_>, target: &mut Target, harm: &str) {
    if target.hold != Some(Hold::Unhealthy) {
        target.hold_for(Hold::Unhealthy, "it is not as well as before");
        target.unhealthy_count = Some(target.unhealthy_count.unwrap_or(0).saturating_add(1));
    }
    if target.unhealthy_count > Some(MOST_RELAPSES) {
        target.end(
            Phase::Failed,
            &format!("it falls ill again and again: {harm}"),
        );
    } else if run_clock(scene, target) > GRACE {
        target.end(Phase::Failed, harm);
    }
}

/// What is worse than before. What its owner does to it meanwhile is not, as long as members are well.
fn harm<'a>(target: &Target, database: &'a FleetDatabase) -> Option<&'a str> {
    let state = database.state();
    let member_returns = database
        .condition("Progressing")
        .is_some_and(|it| it.reason == Reason::MembersRecovering);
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
fn run_clock(scene: &Scene<'_>, target: &mut Target) -> SignedDuration {
    let now = scene.fleet.now;
    now.duration_since(target.last_transition_time.get_or_insert(Time(now)).0)
}
