//! What a DatabaseRollout waits for, as lists of checks. The reason that decides is the reason that is shown.

use backlot_api::Reason;
use backlot_api::rollout::{DatabaseRolloutStatus, Hold, Phase, Target, selects_everything};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::scene::Scene;
use super::wave::{canaries_missing, may_be_canary};
use crate::model::reason::{Activity, counted, paused, stuck, working};

type Gate = fn(&Scene<'_>, &DatabaseRolloutStatus) -> Option<Activity>;

/// Why no spec is edited now.
pub(super) fn against_edits(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    first(&[has_failed, is_paused, window_is_closed], scene, status)
}

/// Why no wave begins.
pub(super) fn against_wave(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    first(
        &[is_at_work, is_in_doubt, soaks, awaits_promotion],
        scene,
        status,
    )
}

/// Why it is not complete although no wave has begun.
pub(super) fn against_completion(
    scene: &Scene<'_>,
    status: &DatabaseRolloutStatus,
) -> Option<Activity> {
    first(
        &[
            some_are_left,
            some_are_unseen,
            site_is_awaited,
            nothing_is_selected,
        ],
        scene,
        status,
    )
}

/// Keeps the time since which all is quiet and well. Time in which the hub saw none of those that are done does not count.
pub(super) fn note_soak(scene: &Scene<'_>, status: &mut DatabaseRolloutStatus) {
    let is_quiet = first(&[has_failed, is_at_work, is_in_doubt], scene, status).is_none();
    let done = scene.in_phase(status, Phase::Done);
    let seen_since = done
        .filter_map(|it| *scene.fleet.sites.get(&it.address.site)?)
        .min();
    let since = status
        .soak_start_time
        .as_ref()
        .map_or(scene.fleet.now, |it| it.0);
    status.soak_start_time = seen_since
        .filter(|_| is_quiet)
        .map(|seen| Time(since.max(seen)));
}

fn first(gates: &[Gate], scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    gates.iter().find_map(|gate| gate(scene, status))
}

fn why(target: &Target) -> String {
    format!(
        "{}: {}",
        target.address,
        target.message.as_deref().unwrap_or("it waits for its turn")
    )
}

fn has_failed(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let why = why(scene.in_phase(status, Phase::Failed).next()?);
    let ways = if scene.spec.rollback {
        "Retry, or skip it"
    } else {
        "Roll back, retry, or skip it"
    };
    Some(stuck(
        Reason::Halted,
        format!("{}. {ways}", why.trim_end_matches('.')),
    ))
}

fn is_paused(scene: &Scene<'_>, _: &DatabaseRolloutStatus) -> Option<Activity> {
    scene
        .spec
        .paused
        .then(|| paused(Reason::Paused, "spec.paused is set"))
}

fn window_is_closed(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let opens = scene.closed_until?;
    some_are_left(scene, status)?;
    Some(paused(
        Reason::WaitingForMaintenanceWindow,
        format!("the window opens at {opens}"),
    ))
}

fn is_at_work(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let mut all = scene
        .in_phase(status, Phase::Updating)
        .filter(|it| it.hold.is_none());
    let one = &all.next()?.address;
    let more = all.count();
    let more = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };
    let what = format!("wave {}: {one}{more}", status.wave);
    Some(if scene.spec.rollback {
        working(Reason::RollingBack, what)
    } else {
        working(Reason::Updating, what)
    })
}

/// One that was changed is not well; or it is a canary, and nobody knows. Of the others one that waits, or whose site is
/// away, holds nobody up.
fn is_in_doubt(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let changed = scene
        .in_phase(status, Phase::Done)
        .chain(scene.in_phase(status, Phase::Updating));
    let mut held = changed.filter(|it| it.hold.is_some());
    let are_canaries = is_at_canaries(scene, status);
    let doubted = held.find(|it| {
        are_canaries
            || it.hold == Some(Hold::Unhealthy)
            || it.retried && it.phase == Phase::Updating
    })?;
    Some(working(Reason::Blocked, why(doubted)))
}

/// Whether none but canaries have had their turn.
fn is_at_canaries(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> bool {
    let begun = status
        .targets
        .iter()
        .filter(|it| it.wave.is_some() && it.phase != Phase::Unchanged && scene.counts(it));
    !scene.spec.rollback && begun.count() <= scene.spec.canaries.count
}

fn soaks(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let until = status
        .soak_start_time
        .as_ref()?
        .0
        .checked_add(scene.soak)
        .ok()?;
    let what = format!("those that were changed must stay well until {until:.0}");
    (until > scene.fleet.now).then(|| working(Reason::Soaking, what))
}

fn awaits_promotion(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    scene.in_phase(status, Phase::Pending).next()?;
    let waits = scene.spec.canaries.pause_after
        && !scene.spec.rollback
        && canaries_missing(scene, status) == 0;
    waits.then(|| paused(Reason::CanariesDone, "the others wait until you promote it"))
}

fn some_are_left(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let phases = [Phase::Updating, Phase::Refused, Phase::Pending];
    let left: Vec<_> = phases
        .into_iter()
        .flat_map(|it| scene.in_phase(status, it))
        .collect();
    let first = left.iter().min_by_key(|it| it.message.is_none())?;
    let count = counted(left.len(), "is left", "are left");
    let lacks_canary = canaries_missing(scene, status) > 0
        && !selects_everything(&scene.spec.canaries.label_selector);
    let mut next = left
        .iter()
        .filter(|it| !lacks_canary || may_be_canary(scene, it));
    Some(
        if first.phase == Phase::Refused && next.all(|it| it.phase == Phase::Refused) {
            stuck(Reason::Refused, format!("{count}; {}", why(first)))
        } else if lacks_canary {
            working(
                Reason::Blocked,
                format!("{count}, and none with spec.canaries.labelSelector can begin"),
            )
        } else {
            working(Reason::Blocked, format!("{count}; {}", why(first)))
        },
    )
}

fn some_are_unseen(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let unseen = scene
        .in_phase(status, Phase::Done)
        .find(|it| it.hold == Some(Hold::SiteUnreachable))?;
    Some(working(Reason::Blocked, why(unseen)))
}

fn site_is_awaited(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let site = scene.awaited_sites(status).pop()?;
    let state = if scene.fleet.sites.contains_key(&site) {
        "is away"
    } else {
        "is not among kubectl get fleetsites"
    };
    Some(working(
        Reason::Blocked,
        format!("site {site} {state}, so its Databases are not known. Wait, or skip it"),
    ))
}

/// Complete would read as "all are patched" after a typing mistake.
fn nothing_is_selected(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> Option<Activity> {
    let why = "spec.selector matches no Database; see kubectl backlot fleet, and create the DatabaseRollout anew";
    (status.targets.is_empty() && !scene.spec.rollback).then(|| stuck(Reason::NothingSelected, why))
}
