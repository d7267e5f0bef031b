//! One step of a Rollout: choose its Databases, judge those that were changed, begin a wave if nothing speaks against it.
//!
//! Invariants: an [`Edit`] is made only after the status of its [`Step`] is stored, and only to the very spec for which it
//! was planned, so it is harmless when it comes twice or late. Nothing is concluded from a site that is away.

mod course;
mod edit;
mod gates;
mod judge;
mod order;
mod scene;
mod wave;

use backlot_api::fleet::Address;
use backlot_api::rollout::{Phase, RolloutStatus, Target};
use backlot_api::{Rollout, labels};
use kube::ResourceExt as _;

pub use edit::{Edit, Values, version_with};
pub use order::Order;
pub use scene::{DryRun, Fleet};

use super::query::Version;
use crate::reason::{Activity, stuck};
use scene::{Scene, has_labels};

/// Most Databases of one Rollout: its status must fit into one object.
const MOST_TARGETS: usize = 1500;

/// What is to be done next.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// What is stored first.
    pub status: RolloutStatus,
    /// Databases whose turn would come, if a dry run of their edit were in [`Fleet::dry_runs`].
    pub dry_runs: Vec<Target>,
    /// What is written to sites afterwards.
    pub edits: Vec<Edit>,
}

/// Whether nothing is done for it any more, unless somebody asks for a rollback.
pub fn is_over(rollout: &Rollout) -> bool {
    let is_complete =
        |it: &RolloutStatus| it.is("Complete") && it.rolling_back == rollout.spec.rollback;
    rollout.metadata.deletion_timestamp.is_some()
        || rollout.status.as_ref().is_some_and(is_complete)
}

/// The next step of one that is not over.
pub fn step(rollout: &Rollout, fleet: &Fleet) -> Step {
    let mut step = Step {
        status: rollout.status.clone().unwrap_or_default(),
        ..Step::default()
    };
    let activity = advance(rollout, fleet, &mut step).unwrap_or_else(Some);
    course::tell(rollout, &mut step.status, activity, fleet.now);
    step
}

/// Answers what goes on, nothing when all is done; or why the spec is refused.
fn advance(
    rollout: &Rollout,
    fleet: &Fleet,
    step: &mut Step,
) -> Result<Option<Activity>, Activity> {
    let (scene, status) = (Scene::new(rollout, fleet)?, &mut step.status);
    obey(rollout, status);
    enrol(&scene, status)?;
    for target in status.targets.iter_mut().filter(|it| scene.counts(it)) {
        judge::judge(&scene, target);
    }
    gates::note_soak(&scene, status);
    if let Some(why) = gates::against_edits(&scene, status) {
        return Ok(Some(why));
    }
    if gates::against_wave(&scene, status).is_none() {
        step.dry_runs = wave::begin(&scene, status);
    }
    step.edits = scene
        .in_phase(status, Phase::Updating)
        .filter_map(|it| scene.edit(it))
        .collect();
    Ok(gates::against_wave(&scene, status).or_else(|| gates::against_completion(&scene, status)))
}

/// Takes up `spec.rollback` and `spec.retry`.
fn obey(rollout: &Rollout, status: &mut RolloutStatus) {
    let turns = rollout.spec.rollback && !status.rolling_back;
    let retries = rollout.spec.retry != status.observed_retry;
    (status.rolling_back, status.observed_retry) = (rollout.spec.rollback, rollout.spec.retry);
    for target in &mut status.targets {
        if turns || retries && [Phase::Failed, Phase::Refused].contains(&target.phase) {
            let was_never_edited = turns && target.before.is_none();
            target.phase = if was_never_edited {
                Phase::Unchanged
            } else {
                Phase::Pending
            };
            (target.message, target.since, target.wave) = (None, None, None);
        }
    }
}

/// Adds the Databases of sites that answer for the first time.
fn enrol(scene: &Scene<'_>, status: &mut RolloutStatus) -> Result<(), Activity> {
    let (selector, fleet) = (&scene.spec.selector, scene.fleet);
    let mut sites = scene.awaited_sites(status);
    sites.retain(|site| fleet.is_connected(site));
    let below = selector
        .below
        .as_ref()
        .and_then(|it| it.parse::<Version>().ok());
    let is_there = |at: &Address| {
        sites.contains(&at.site)
            && (selector.namespaces.is_empty() || selector.namespaces.contains(&at.namespace))
    };
    let chosen = fleet.databases.iter().filter(|(address, database)| {
        is_there(address)
            && database.spec.class == selector.class
            && has_labels(database, &selector.match_labels)
            && !database.labels().contains_key(labels::VERIFIES)
            && below
                .as_ref()
                .is_none_or(|limit| Version::of(database).is_some_and(|runs| runs < *limit))
    });
    let targets = chosen.map(|(address, database)| Target {
        address: address.clone(),
        uid: database.uid().unwrap_or_default(),
        ..Target::default()
    });
    let targets: Vec<_> = targets.collect();
    if status.targets.len() + targets.len() > MOST_TARGETS {
        let why = format!(
            "spec.selector: more than {MOST_TARGETS} Databases. Make a Rollout for each site, or for some namespaces"
        );
        return Err(stuck("RolloutRefused", why));
    }
    status.targets.extend(targets);
    status.sites.extend(sites);
    Ok(())
}
