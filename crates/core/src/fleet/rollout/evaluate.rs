//! Evaluates one Database of a rollout: whether its update can start, has finished or has made it
//! unhealthy.
//!
//! | From | To | When |
//! |---|---|---|
//! | Pending | Updating, Refused, Unchanged | `wave` applies the result of the dry run |
//! | Updating | Done | the Database is Ready with the new spec |
//! | Updating | Pending | another client changed the spec first |
//! | Updating | Refused | the operator cannot apply a setting during a rollback |
//! | Updating, Done | Failed | timeout, stuck or unhealthy Database, or reverted change |
//! | Refused | Pending | the Database's spec has changed |
//!
//! Target messages omit a Database's intermediate progress, because each new message rewrites the
//! whole rollout status.

use backlot_api::Reason;
use backlot_api::fleet::{FleetDatabase, Health};
use backlot_api::labels;
use backlot_api::reason::has_reason;
use backlot_api::rollout::{Hold, Phase, Target};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::context::{Context, has_labels};
use crate::model::gates;
use crate::model::reason::NEEDS_INTERVENTION;

/// How long a Database may be unhealthy before the rollout halts. This tolerates unrelated
/// disruptions such as node drains. No wave starts during this period.
const UNHEALTHY_GRACE_PERIOD: SignedDuration = SignedDuration::from_mins(2);
/// Number of times that an updated Database may become unhealthy, however briefly.
const MAX_UNHEALTHY_COUNT: u8 = 2;
const OVERWRITTEN: &str = "another client or DatabaseRollout reverted the change; if a GitOps tool manages this spec, make the change there";

/// Updates the rollout phase and message of one Database. `may_edit` is whether the rollout may
/// currently update any spec.
pub(super) fn evaluate(context: &Context<'_>, target: &mut Target, may_edit: bool) {
    if [Phase::Failed, Phase::Unchanged].contains(&target.phase) {
        return;
    }
    if !context.fleet.is_connected(&target.address.site) {
        return mark_unreachable(target);
    }
    let Some(database) = context.database(target) else {
        return target.end(
            Phase::Unchanged,
            "the database was deleted during the rollout",
        );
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
        Phase::Refused | Phase::Pending => evaluate_pending(context, target, database),
        // The dry run read a generation that the watch has not delivered yet.
        Phase::Updating if database.metadata.generation < target.generation => {
            mark_in_progress(
                context,
                target,
                "waiting for the database's site (Kubernetes cluster) to report the updated spec \
                 to the hub",
            );
        }
        Phase::Updating if context.has_desired_values(target) => {
            evaluate_updating(context, target, database);
        }
        Phase::Updating => evaluate_unwritten(context, target, database, may_edit),
        Phase::Done if context.has_desired_values(target) => {
            evaluate_done(context, target, database);
        }
        Phase::Done => target.end(Phase::Failed, OVERWRITTEN),
        Phase::Failed | Phase::Unchanged => {}
    }
}

fn mark_unreachable(target: &mut Target) {
    if target.hold == Some(Hold::Unhealthy) {
        target.hold_for(
            Hold::Unhealthy,
            "the database was unhealthy when its site became unreachable",
        );
    } else if target.phase != Phase::Refused {
        target.hold_for(
            Hold::SiteUnreachable,
            "the site is unreachable, so the hub cannot check this database",
        );
    }
}

fn evaluate_pending(context: &Context<'_>, target: &mut Target, database: &FleetDatabase) {
    target.enter(Phase::Pending);
    let is_selected = context.may_be_below(database)
        && has_labels(database, &context.spec.selector.label_selector);
    if target.before.is_none() && !is_selected {
        target.end(
            Phase::Unchanged,
            "the database's version or labels do not match spec.selector",
        );
    } else if let Some(message) = start_blocker(context, database) {
        target.hold_for(Hold::Waiting, &message);
    }
}

/// Returns the reason why the rollout cannot update this Database yet. The Database must be `Ready`
/// first, so that a later failure can be attributed to the update.
fn start_blocker(context: &Context<'_>, database: &FleetDatabase) -> Option<String> {
    if context.spec.rollback {
        return None;
    }
    let health = database.state().health;
    if health != Health::Ready {
        return Some(format!(
            "the database is {health} and must be Ready before the rollout updates it"
        ));
    }
    let opens = gates::window_start(
        database.spec.maintenance_window.as_ref()?,
        context.fleet.now,
    )
    .ok()?;
    (opens > context.fleet.now)
        .then(|| format!("the database's maintenance window opens at {opens}"))
}

/// Evaluates a Database that the rollout has marked as `Updating`, but whose spec does not contain
/// the change.
fn evaluate_unwritten(
    context: &Context<'_>,
    target: &mut Target,
    database: &FleetDatabase,
    may_edit: bool,
) {
    if database.metadata.generation == target.generation {
        match start_blocker(context, database) {
            Some(message) => target.hold_for(Hold::Waiting, &message),
            None if may_edit => mark_in_progress(
                context,
                target,
                "the database's spec could not be updated; see the hub's log",
            ),
            None => target.hold_for(
                Hold::Waiting,
                "the rollout has not updated the database's spec yet",
            ),
        }
    } else if database.annotations().get(labels::ROLLOUT) == Some(&context.annotation(target)) {
        target.end(Phase::Failed, OVERWRITTEN);
    } else {
        // Another client changed the spec first, so the planned update no longer applies.
        target.wave = None;
        evaluate_pending(context, target, database);
    }
}

fn evaluate_updating(context: &Context<'_>, target: &mut Target, database: &FleetDatabase) {
    let state = database.state();
    match state.health {
        Health::Ready => {
            target.enter(Phase::Done);
            evaluate_done(context, target, database);
        }
        Health::Refused => target.end(Phase::Failed, &state.summary),
        Health::Waiting | Health::Paused | Health::Stopped => {
            target.hold_for(Hold::Waiting, &state.summary);
        }
        Health::Unavailable | Health::Degraded if is_stuck(context, target, database) => {
            target.end(Phase::Failed, &state.summary);
        }
        Health::Unavailable
        | Health::Unreachable
        | Health::Unknown
        | Health::Degraded
        | Health::Progressing => {
            mark_in_progress(context, target, &state.summary);
        }
    }
}

fn is_stuck(context: &Context<'_>, target: &Target, database: &FleetDatabase) -> bool {
    let obstacle = database
        .condition("Degraded")
        .filter(|it| it.status == "True" && has_reason(it, &NEEDS_INTERVENTION));
    let since = obstacle
        .zip(target.last_transition_time.as_ref())
        .map(|(it, started)| it.last_transition_time.0.max(started.0));
    since.is_some_and(|since| context.fleet.now.duration_since(since) > UNHEALTHY_GRACE_PERIOD)
}

fn mark_in_progress(context: &Context<'_>, target: &mut Target, state: &str) {
    (target.hold, target.message) = (None, None);
    if elapsed(context, target) > context.timeout {
        target.end(
            Phase::Failed,
            &format!(
                "the update did not finish within {}: {state}",
                context.spec.timeout
            ),
        );
    }
}

fn evaluate_done(context: &Context<'_>, target: &mut Target, database: &FleetDatabase) {
    let health = database.state().health;
    if context.spec.rollback {
        target.enter(Phase::Done);
    } else if let Some(regression) = regression(target, database) {
        mark_unhealthy(context, target, regression);
    } else if ![Health::Refused, Health::Unknown, Health::Stopped].contains(&health) {
        target.enter(Phase::Done);
    } else if target.hold != Some(Hold::Unhealthy) {
        target.hold_for(
            Hold::Waiting,
            &format!("the database's health is {health}, so the effect of the update is unknown"),
        );
    }
}

fn mark_unhealthy(context: &Context<'_>, target: &mut Target, regression: &str) {
    if target.hold != Some(Hold::Unhealthy) {
        target.hold_for(
            Hold::Unhealthy,
            "the database became unhealthy after the update",
        );
        target.unhealthy_count = Some(target.unhealthy_count.unwrap_or(0).saturating_add(1));
    }
    if target.unhealthy_count > Some(MAX_UNHEALTHY_COUNT) {
        target.end(
            Phase::Failed,
            &format!("the database repeatedly became unhealthy after the update: {regression}"),
        );
    } else if elapsed(context, target) > UNHEALTHY_GRACE_PERIOD {
        target.end(Phase::Failed, regression);
    }
}

/// Describes how the Database's health or backups have regressed since the update. Concurrent
/// changes by the owner do not count while the members stay healthy.
fn regression<'a>(target: &Target, database: &'a FleetDatabase) -> Option<&'a str> {
    let state = database.state();
    let is_recovering = database
        .condition("Progressing")
        .is_some_and(|it| it.reason == Reason::MembersRecovering);
    if is_recovering || [Health::Unavailable, Health::Degraded].contains(&state.health) {
        return Some(&state.summary);
    }
    let was_protected = target.before.as_ref().is_some_and(|it| it.protected);
    let lost = database
        .condition("Protected")
        .filter(|it| was_protected && it.status == "False");
    lost.map(|it| &*it.message)
}

/// Returns the time since `last_transition_time` of a Database in the rollout. Sets that field to
/// now if it is unset.
fn elapsed(context: &Context<'_>, target: &mut Target) -> SignedDuration {
    let now = context.fleet.now;
    now.duration_since(target.last_transition_time.get_or_insert(Time(now)).0)
}
