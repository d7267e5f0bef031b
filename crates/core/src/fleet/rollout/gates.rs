//! Ordered checks that can block a DatabaseRollout. The status reports the first check that blocks.

use backlot_api::Reason;
use backlot_api::rollout::{DatabaseRolloutStatus, Hold, Phase, Target, selects_everything};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::context::Context;
use super::wave::{canaries_missing, may_be_canary};
use crate::model::reason::{Activity, counted, paused, stuck, working};

type Gate = fn(&Context<'_>, &DatabaseRolloutStatus) -> Option<Activity>;

/// Returns the reason why the rollout may not update any Database's spec now, if there is one.
pub(super) fn edit_blocker(
    context: &Context<'_>,
    status: &DatabaseRolloutStatus,
) -> Option<Activity> {
    first_blocker(&[has_failed, is_paused, window_is_closed], context, status)
}

/// Returns the reason why the rollout's next wave (batch of Databases) cannot start, if any.
pub(super) fn wave_blocker(
    context: &Context<'_>,
    status: &DatabaseRolloutStatus,
) -> Option<Activity> {
    first_blocker(
        &[
            is_updating,
            health_is_unconfirmed,
            is_soaking,
            awaits_promotion,
        ],
        context,
        status,
    )
}

/// Returns the reason why the rollout is incomplete although no batch (wave) of Databases is being
/// updated, if there is one.
pub(super) fn completion_blocker(
    context: &Context<'_>,
    status: &DatabaseRolloutStatus,
) -> Option<Activity> {
    first_blocker(
        &[
            has_remaining_targets,
            has_unreachable_targets,
            has_pending_site,
            nothing_is_selected,
        ],
        context,
        status,
    )
}

/// Updates the start of the rollout's observation (soak) period: the time since which no Database
/// has been updating, failed or unhealthy. Time during which all updated Databases were unreachable
/// does not count.
pub(super) fn update_soak_start(context: &Context<'_>, status: &mut DatabaseRolloutStatus) {
    let is_stable = first_blocker(
        &[has_failed, is_updating, health_is_unconfirmed],
        context,
        status,
    )
    .is_none();
    let done = context.in_phase(status, Phase::Done);
    let seen_since = done
        .filter_map(|it| *context.fleet.sites.get(&it.address.site)?)
        .min();
    let since = status
        .soak_start_time
        .as_ref()
        .map_or(context.fleet.now, |it| it.0);
    status.soak_start_time = seen_since
        .filter(|_| is_stable)
        .map(|seen| Time(since.max(seen)));
}

fn first_blocker(
    gates: &[Gate],
    context: &Context<'_>,
    status: &DatabaseRolloutStatus,
) -> Option<Activity> {
    gates.iter().find_map(|gate| gate(context, status))
}

fn describe_target(target: &Target) -> String {
    format!(
        "{}: {}",
        target.address,
        target
            .message
            .as_deref()
            .unwrap_or("waiting for a later wave of the rollout")
    )
}

fn has_failed(context: &Context<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let message = describe_target(context.in_phase(status, Phase::Failed).next()?);
    let next_steps = if context.spec.rollback {
        "Retry the rollback, or skip the database"
    } else {
        "Roll back the rollout, retry the update, or skip the database"
    };
    Some(stuck(
        Reason::Halted,
        format!("{}. {next_steps}", message.trim_end_matches('.')),
    ))
}

fn is_paused(context: &Context<'_>, _: &DatabaseRolloutStatus) -> Option<Activity> {
    context.spec.paused.then(|| {
        paused(
            Reason::Paused,
            "the rollout is paused because spec.paused is set",
        )
    })
}

fn window_is_closed(context: &Context<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let opens = context.closed_until?;
    has_remaining_targets(context, status)?;
    Some(paused(
        Reason::WaitingForMaintenanceWindow,
        format!("the rollout is waiting until the maintenance window opens at {opens}"),
    ))
}

fn is_updating(context: &Context<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let mut all = context
        .in_phase(status, Phase::Updating)
        .filter(|it| it.hold.is_none());
    let first_address = &all.next()?.address;
    let more = all.count();
    let more = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };
    let action = if context.spec.rollback {
        "rolling back"
    } else {
        "updating"
    };
    let message = format!(
        "{action} Database {first_address}{more} in wave {}",
        status.wave
    );
    Some(if context.spec.rollback {
        working(Reason::RollingBack, message)
    } else {
        working(Reason::Updating, message)
    })
}

/// Blocks the rollout if an updated Database is unhealthy, or if the health of a canary or a
/// retried Database is unknown. Other Databases that are waiting or unreachable do not block the
/// rollout.
fn health_is_unconfirmed(
    context: &Context<'_>,
    status: &DatabaseRolloutStatus,
) -> Option<Activity> {
    let changed = context
        .in_phase(status, Phase::Done)
        .chain(context.in_phase(status, Phase::Updating));
    let mut held = changed.filter(|it| it.hold.is_some());
    let are_canaries = is_at_canaries(context, status);
    let unconfirmed = held.find(|it| {
        are_canaries
            || it.hold == Some(Hold::Unhealthy)
            || it.retried && it.phase == Phase::Updating
    })?;
    Some(working(Reason::Blocked, describe_target(unconfirmed)))
}

/// Whether the rollout is still in its canary stage: it is not a rollback, and has started updating
/// at most `spec.canaries.count` Databases.
fn is_at_canaries(context: &Context<'_>, status: &DatabaseRolloutStatus) -> bool {
    let started = status
        .targets
        .iter()
        .filter(|it| it.wave.is_some() && it.phase != Phase::Unchanged && context.includes(it));
    !context.spec.rollback && started.count() <= context.spec.canaries.count
}

fn is_soaking(context: &Context<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let until = status
        .soak_start_time
        .as_ref()?
        .0
        .checked_add(context.soak)
        .ok()?;
    let message = format!("updated databases must stay healthy until {until:.0}");
    (until > context.fleet.now).then(|| working(Reason::Soaking, message))
}

fn awaits_promotion(context: &Context<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    context.in_phase(status, Phase::Pending).next()?;
    let waits = context.spec.canaries.pause_after
        && !context.spec.rollback
        && canaries_missing(context, status) == 0;
    waits.then(|| {
        paused(
            Reason::CanariesDone,
            "the canary databases are updated; promote the rollout to update the remaining \
             databases",
        )
    })
}

fn has_remaining_targets(
    context: &Context<'_>,
    status: &DatabaseRolloutStatus,
) -> Option<Activity> {
    let phases = [Phase::Updating, Phase::Refused, Phase::Pending];
    let left: Vec<_> = phases
        .into_iter()
        .flat_map(|it| context.in_phase(status, it))
        .collect();
    let first = left.iter().min_by_key(|it| it.message.is_none())?;
    let count = counted(
        left.len(),
        "database is left to update",
        "databases are left to update",
    );
    let lacks_canary = canaries_missing(context, status) > 0
        && !selects_everything(&context.spec.canaries.label_selector);
    let mut next = left
        .iter()
        .filter(|it| !lacks_canary || may_be_canary(context, it));
    Some(
        if first.phase == Phase::Refused && next.all(|it| it.phase == Phase::Refused) {
            stuck(
                Reason::Refused,
                format!("{count}; {}", describe_target(first)),
            )
        } else if lacks_canary {
            working(
                Reason::Blocked,
                format!(
                    "{count}, but the rollout must update a canary first, and no database that matches spec.canaries.labelSelector can start its update"
                ),
            )
        } else {
            working(
                Reason::Blocked,
                format!("{count}; {}", describe_target(first)),
            )
        },
    )
}

fn has_unreachable_targets(
    context: &Context<'_>,
    status: &DatabaseRolloutStatus,
) -> Option<Activity> {
    let unreachable = context
        .in_phase(status, Phase::Done)
        .find(|it| it.hold == Some(Hold::SiteUnreachable))?;
    Some(working(Reason::Blocked, describe_target(unreachable)))
}

fn has_pending_site(context: &Context<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let site = context.pending_sites(status).pop()?;
    let state = if context.fleet.sites.contains_key(&site) {
        "is unreachable"
    } else {
        "is not listed by kubectl get fleetsites"
    };
    Some(working(
        Reason::Blocked,
        format!(
            "site {site} {state}, so its Databases are unknown. Wait for the site to connect, or skip the site"
        ),
    ))
}

/// The message of a target that a rollout never changes.
pub(super) const TEMPORARY_COPY: &str =
    "the label backlot.dev/verifies marks this Database as a temporary copy";

/// Blocks an empty rollout. After a typo in the selector, `Complete` would wrongly suggest that all
/// Databases were updated.
fn nothing_is_selected(context: &Context<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let message = "spec.selector matches no Database; check kubectl backlot fleet, and recreate the DatabaseRollout";
    let is_temporary = |it: &Target| it.message.as_deref() == Some(TEMPORARY_COPY);
    (status.targets.iter().all(is_temporary) && !context.spec.rollback)
        .then(|| stuck(Reason::NothingSelected, message))
}
