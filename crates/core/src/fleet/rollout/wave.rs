//! Selects the next wave: as many eligible Databases as the concurrency limits allow.
//!
//! Invariant: a started Database counts against the limits until it is done, even while it is
//! waiting or its site is unreachable.

use std::collections::BTreeMap;

use backlot_api::rollout::{Before, DatabaseRolloutStatus, Hold, Phase, Target};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::context::{Context, DryRun, has_labels};
use super::edit::{Values, preserve_external_changes};
use crate::fleet::summary::sanitize_line;

/// The part of the fleet to which a rollout's concurrency limit applies, such as a site or a
/// namespace.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    All,
    Site(String),
    Zone(String, Option<String>),
    Namespace(String),
}

/// Number of Databases that are being updated, for each concurrency limit of a rollout.
#[derive(Default)]
struct Slots(BTreeMap<Scope, usize>);

impl Slots {
    fn fit(&self, limits: &[(Scope, usize)]) -> bool {
        limits
            .iter()
            .all(|(scope, max)| self.0.get(scope).unwrap_or(&0) < max)
    }

    fn take(&mut self, limits: Vec<(Scope, usize)>) {
        for (scope, _) in limits {
            *self.0.entry(scope).or_default() += 1;
        }
    }
}

/// Starts updating the next batch of Databases. Returns the Databases that need a dry run before
/// they can be added to the batch.
pub(super) fn begin(context: &Context<'_>, status: &mut DatabaseRolloutStatus) -> Vec<Target> {
    let mut slots = Slots::default();
    for target in context.in_phase(status, Phase::Updating) {
        slots.take(limits(context, target));
    }
    let wave = status.wave + 1;
    let canaries = canaries_missing(context, status);
    let mut remaining = if canaries > 0 { canaries } else { usize::MAX };
    let can_begin =
        |it: &Target| it.phase == Phase::Pending && it.hold.is_none() && context.includes(it);
    let candidates = status
        .targets
        .iter_mut()
        .filter(|it| can_begin(it) && (canaries == 0 || may_be_canary(context, it)));
    let mut candidates: Vec<_> = candidates.collect();
    // Unhealthy Databases are rolled back or retried first. The rest are ordered by UID, which
    // spreads a wave across sites and namespaces.
    candidates.sort_by_cached_key(|it| {
        (
            it.missed_wave,
            it.before.is_none(),
            context.database(it).map(|it| it.state().health),
            it.uid.clone(),
        )
    });
    let mut missing = vec![];
    for target in candidates {
        let limits = limits(context, target);
        if remaining == 0 || !slots.fit(&limits) {
            continue;
        }
        match context.fleet.dry_runs.get(&target.address) {
            None => missing.push(target.clone()),
            Some(dry_run) => {
                apply_dry_run(context, target, dry_run);
                target.missed_wave = matches!(dry_run, DryRun::Unanswered(_)).then_some(wave);
                if target.phase != Phase::Updating {
                    continue;
                }
                (target.wave, status.wave, status.soak_start_time) = (Some(wave), wave, None);
            }
        }
        remaining -= 1;
        slots.take(limits);
    }
    missing
}

/// Returns how many more canary Databases must finish updating before the other Databases may
/// start. If fewer Databases are eligible than `spec.canaries.count`, the eligible ones suffice.
pub(super) fn canaries_missing(context: &Context<'_>, status: &DatabaseRolloutStatus) -> usize {
    let done = context.in_phase(status, Phase::Done).count();
    let mut left = context
        .in_phase(status, Phase::Pending)
        .chain(context.in_phase(status, Phase::Updating));
    if context.spec.rollback || done > 0 && !left.any(|it| may_be_canary(context, it)) {
        return 0;
    }
    context.spec.canaries.count.saturating_sub(done)
}

pub(super) fn may_be_canary(context: &Context<'_>, target: &Target) -> bool {
    context
        .database(target)
        .is_none_or(|it| has_labels(it, &context.spec.canaries.label_selector))
}

/// Returns the concurrency limits that apply to updating this Database.
fn limits(context: &Context<'_>, target: &Target) -> Vec<(Scope, usize)> {
    let max = context.spec.max_concurrent;
    let address = &target.address;
    let known = context
        .database(target)
        .into_iter()
        .flat_map(|it| &it.state().zones);
    let mut zones: Vec<_> = known.cloned().map(Some).collect();
    if zones.is_empty() {
        // A site whose nodes have no zone labels counts as a single zone.
        zones.push(None);
    }
    let zones = zones
        .into_iter()
        .map(|zone| (Scope::Zone(address.site.clone(), zone), max.per_zone));
    let others = [
        (Scope::All, Some(max.total)),
        (Scope::Site(address.site.clone()), max.per_site),
        (
            Scope::Namespace(address.namespace.clone()),
            max.per_namespace,
        ),
    ];
    zones
        .chain(others)
        .filter_map(|(scope, max)| Some((scope, max?)))
        .collect()
}

fn apply_dry_run(context: &Context<'_>, target: &mut Target, dry_run: &DryRun) {
    match dry_run {
        DryRun::Unanswered(message) => target.hold_for(Hold::Waiting, &sanitize_line(message)),
        DryRun::Refused(message) => {
            target.end(Phase::Refused, &sanitize_line(message));
            target.generation = context
                .database(target)
                .and_then(|it| it.metadata.generation);
        }
        DryRun::Accepted {
            generation,
            before,
            version,
        } => {
            (target.generation, target.version) = (Some(*generation), version.clone());
            accept(context, target, before);
        }
    }
}

/// Marks a Database as `Updating` after a successful dry run, or as `Unchanged` if it already had
/// the requested values. `current` holds the values in its spec, which are saved for a rollback.
fn accept(context: &Context<'_>, target: &mut Target, current: &Before) {
    let current_values = Values::of(context.spec, current);
    let has_change = current_values.is_equivalent(&Values::changed(context.spec, target));
    if context.spec.rollback {
        preserve_external_changes(context.spec, target, current);
    } else if !has_change {
        target.before = Some(current.clone());
    } else if target.before.is_none() {
        return target.end(
            Phase::Unchanged,
            "the database already has the requested values",
        );
    }
    target.enter(Phase::Updating);
    target.last_transition_time = Some(Time(context.fleet.now));
}
