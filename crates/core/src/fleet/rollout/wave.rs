//! Who is in the next wave: as many as the limits allow of those that can have their turn now.
//!
//! Invariant: a Database counts against the limits until it is done, also while it waits or its site is away.

use std::collections::BTreeMap;

use backlot_api::rollout::{Before, DatabaseRolloutStatus, Hold, Phase, Target};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::edit::{Values, keep_what_others_set};
use super::scene::{DryRun, Scene, has_labels};
use crate::fleet::summary::line;

/// What Databases share, and a limit is about.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    All,
    Site(String),
    Zone(String, Option<String>),
    Namespace(String),
}

/// How many Databases are being changed in each scope.
#[derive(Default)]
struct Slots(BTreeMap<Scope, usize>);

impl Slots {
    fn fit(&self, limits: &[(Scope, usize)]) -> bool {
        limits
            .iter()
            .all(|(scope, most)| self.0.get(scope).unwrap_or(&0) < most)
    }

    fn take(&mut self, limits: Vec<(Scope, usize)>) {
        for (scope, _) in limits {
            *self.0.entry(scope).or_default() += 1;
        }
    }
}

/// Begins a wave; answers whose dry runs are missing for a full one.
pub(super) fn begin(scene: &Scene<'_>, status: &mut DatabaseRolloutStatus) -> Vec<Target> {
    let mut slots = Slots::default();
    for target in scene.in_phase(status, Phase::Updating) {
        slots.take(limits(scene, target));
    }
    let wave = status.wave + 1;
    let canaries = canaries_missing(scene, status);
    let mut places = if canaries > 0 { canaries } else { usize::MAX };
    let can_begin =
        |it: &Target| it.phase == Phase::Pending && it.hold.is_none() && scene.counts(it);
    let candidates = status
        .targets
        .iter_mut()
        .filter(|it| can_begin(it) && (canaries == 0 || may_be_canary(scene, it)));
    let mut candidates: Vec<_> = candidates.collect();
    // Who has suffered is the first to go back, or to be tried again. The others by UID, which mixes sites and teams.
    candidates.sort_by_cached_key(|it| {
        (
            it.missed_wave,
            it.before.is_none(),
            scene.database(it).map(|it| it.state().health),
            it.uid.clone(),
        )
    });
    let mut missing = vec![];
    for target in candidates {
        let limits = limits(scene, target);
        if places == 0 || !slots.fit(&limits) {
            continue;
        }
        match scene.fleet.dry_runs.get(&target.address) {
            None => missing.push(target.clone()),
            Some(dry_run) => {
                take_up(scene, target, dry_run);
                target.missed_wave = matches!(dry_run, DryRun::Unanswered(_)).then_some(wave);
                if target.phase != Phase::Updating {
                    continue;
                }
                (target.wave, status.wave, status.soak_start_time) = (Some(wave), wave, None);
            }
        }
        places -= 1;
        slots.take(limits);
    }
    missing
}

/// How many more canaries must be done before others begin. Where fewer can be one than are asked for, those are enough.
pub(super) fn canaries_missing(scene: &Scene<'_>, status: &DatabaseRolloutStatus) -> usize {
    let done = scene.in_phase(status, Phase::Done).count();
    let mut left = scene
        .in_phase(status, Phase::Pending)
        .chain(scene.in_phase(status, Phase::Updating));
    if scene.spec.rollback || done > 0 && !left.any(|it| may_be_canary(scene, it)) {
        return 0;
    }
    scene.spec.canaries.count.saturating_sub(done)
}

pub(super) fn may_be_canary(scene: &Scene<'_>, target: &Target) -> bool {
    scene
        .database(target)
        .is_none_or(|it| has_labels(it, &scene.spec.canaries.label_selector))
}

/// The limits that a target counts against.
fn limits(scene: &Scene<'_>, target: &Target) -> Vec<(Scope, usize)> {
    let most = scene.spec.max_concurrent;
    let at = &target.address;
    let known = scene
        .database(target)
        .into_iter()
        .flat_map(|it| &it.state().zones);
    let mut zones: Vec<_> = known.cloned().map(Some).collect();
    if zones.is_empty() {
        // A site whose nodes name no zones is one.
        zones.push(None);
    }
    let zones = zones
        .into_iter()
        .map(|zone| (Scope::Zone(at.site.clone(), zone), most.per_zone));
    let others = [
        (Scope::All, Some(most.total)),
        (Scope::Site(at.site.clone()), most.per_site),
        (Scope::Namespace(at.namespace.clone()), most.per_namespace),
    ];
    zones
        .chain(others)
        .filter_map(|(scope, most)| Some((scope, most?)))
        .collect()
}

fn take_up(scene: &Scene<'_>, target: &mut Target, dry_run: &DryRun) {
    match dry_run {
        DryRun::Unanswered(why) => target.hold_for(Hold::Waiting, &line(why)),
        DryRun::Refused(why) => {
            target.end(Phase::Refused, &line(why));
            target.generation = scene.database(target).and_then(|it| it.metadata.generation);
        }
        DryRun::Accepted {
            generation,
            before,
            version,
        } => {
            (target.generation, target.version) = (Some(*generation), version.clone());
            accept(scene, target, before);
        }
    }
}

/// `present` is what its spec has now.
fn accept(scene: &Scene<'_>, target: &mut Target, present: &Before) {
    let has = Values::of(scene.spec, present);
    let has_change = has.is_like(&Values::changed(scene.spec, target));
    if scene.spec.rollback {
        keep_what_others_set(scene.spec, target, present);
    } else if !has_change {
        target.before = Some(present.clone());
    } else if target.before.is_none() {
        return target.end(Phase::Unchanged, "it has that already");
    }
    target.enter(Phase::Updating);
    target.last_transition_time = Some(Time(scene.fleet.now));
}
