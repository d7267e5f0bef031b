//! One step of a DatabaseRollout: choose its Databases, judge those that were changed, begin a wave if nothing speaks against it.
//!
//! Invariants: an [`Edit`] is made only after the status of its [`Step`] is stored, and only to the very spec for which it
//! was planned, so it is harmless when it comes twice or late. Nothing is concluded from a site that is away.

mod command;
mod edit;
mod gates;
mod judge;
mod scene;
mod status;
mod wave;

use backlot_api::Reason;
use backlot_api::fleet::Address;
use backlot_api::rollout::{DatabaseRolloutStatus, Phase, Target};
use backlot_api::{DatabaseRollout, labels};
use kube::ResourceExt as _;

pub use command::Order;
pub use edit::{Edit, Values, keep_what_others_set, version_with};
pub use scene::{DryRun, Fleet};

use crate::model::reason::{Activity, stuck};
use scene::{Scene, has_labels};

/// Most Databases of one DatabaseRollout: its status must fit into one object.
const MOST_TARGETS: usize = 1500;
const HARMED_EARLIER: &str = "it is not well, and an earlier DatabaseRollout of this name has edited it; what it had before is not known";

/// What is to be done next.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// What is stored first.
    pub status: DatabaseRolloutStatus,
    /// Databases whose turn would come, if a dry run of their edit were in [`Fleet::dry_runs`].
    pub wanted_dry_runs: Vec<Target>,
    /// What is written to sites afterwards.
    pub edits: Vec<Edit>,
}

/// Whether nothing is done for it any more, unless somebody asks for a rollback.
pub fn is_over(rollout: &DatabaseRollout) -> bool {
    // One that is skipped no more can still be rolled back.
    let is_due = |it: &Target| {
        rollout.spec.rollback && it.phase == Phase::Pending && !rollout.spec.skips(&it.address)
    };
    let is_complete = |it: &DatabaseRolloutStatus| {
        it.is("Complete")
            && it.rolling_back == rollout.spec.rollback
            && !it.targets.iter().any(is_due)
    };
    rollout.metadata.deletion_timestamp.is_some()
        || rollout.status.as_ref().is_some_and(is_complete)
}

/// The next step of one that is not over.
pub fn step(rollout: &DatabaseRollout, fleet: &Fleet) -> Step {
    let mut step = Step {
        status: rollout.status.clone().unwrap_or_default(),
        ..Step::default()
    };
    let activity = match Scene::new(rollout, fleet) {
        Ok(scene) => step.advance(&scene),
        Err(refused) => Some(refused),
    };
    status::write(rollout, &mut step.status, activity, fleet.now);
    step
}

impl Step {
    /// Answers what goes on or stands in the way; nothing when all is done.
    fn advance(&mut self, scene: &Scene<'_>) -> Option<Activity> {
        let status = &mut self.status;
        turn_back(scene, status);
        retry(scene, status);
        if let Err(refused) = enrol(scene, status) {
            return Some(refused);
        }
        status.pending_sites = scene.awaited_sites(status);
        let may_edit = gates::against_edits(scene, status).is_none();
        for target in status.targets.iter_mut().filter(|it| scene.counts(it)) {
            judge::judge(scene, target, may_edit);
        }
        gates::note_soak(scene, status);
        if let Some(why) = gates::against_edits(scene, status) {
            return Some(why);
        }
        if gates::against_wave(scene, status).is_none() {
            self.wanted_dry_runs = wave::begin(scene, status);
        }
        self.edits = scene
            .in_phase(status, Phase::Updating)
            .filter_map(|it| scene.edit(it))
            .collect();
        // Asked again: a wave that has just begun is what speaks against the next.
        gates::against_wave(scene, status).or_else(|| gates::against_completion(scene, status))
    }
}

/// Of one that an earlier DatabaseRollout has harmed there is nothing to give back or try again: it must be mended, or skipped.
fn stays_failed(scene: &Scene<'_>, target: &Target) -> bool {
    let is_harmed = scene
        .database(target)
        .is_some_and(|it| scene.was_harmed_earlier(it));
    target.phase == Phase::Failed
        && target.before.is_none()
        && (is_harmed || !scene.fleet.is_connected(&target.address.site))
}

fn turn_back(scene: &Scene<'_>, status: &mut DatabaseRolloutStatus) {
    if scene.spec.rollback && !status.rolling_back {
        for target in status
            .targets
            .iter_mut()
            .filter(|it| !stays_failed(scene, it))
        {
            target.retried = false;
            target.enter(if target.before.is_some() {
                Phase::Pending
            } else {
                Phase::Unchanged
            });
            target.wave = None;
        }
    }
    status.rolling_back = scene.spec.rollback;
}

fn retry(scene: &Scene<'_>, status: &mut DatabaseRolloutStatus) {
    let request_id = &scene.spec.retry_request_id;
    if request_id.is_none() || *request_id == status.observed_retry_request_id {
        return;
    }
    status.observed_retry_request_id.clone_from(request_id);
    for target in status.targets.iter_mut().filter(|it| {
        [Phase::Failed, Phase::Refused].contains(&it.phase) && !stays_failed(scene, it)
    }) {
        // One that has the edit must get well before anybody else gets it.
        if target.phase == Phase::Failed
            && target.before.is_some()
            && (scene.has_goal(target) || scene.database(target).is_none())
        {
            target.retried = true;
            target.enter(Phase::Updating);
        } else {
            let is_untouched = scene.spec.rollback && target.before.is_none();
            target.enter(if is_untouched {
                Phase::Unchanged
            } else {
                Phase::Pending
            });
            target.wave = None;
        }
        target.unhealthy_count = None;
    }
}

/// Adds the Databases of sites that answer for the first time.
fn enrol(scene: &Scene<'_>, status: &mut DatabaseRolloutStatus) -> Result<(), Activity> {
    let selector = &scene.spec.selector;
    let fleet = scene.fleet;
    let mut sites = scene.awaited_sites(status);
    sites.retain(|site| fleet.is_connected(site));
    let is_there = |at: &Address| {
        sites.contains(&at.site)
            && (selector.namespaces.is_empty() || selector.namespaces.contains(&at.namespace))
    };
    let chosen = fleet.databases.iter().filter(|(address, database)| {
        is_there(address)
            && database.spec.class_name == selector.class_name
            && (database.state().truncated || has_labels(database, &selector.label_selector))
            && !database.labels().contains_key(labels::VERIFIES)
            && (scene.may_be_below(database) || scene.was_harmed_earlier(database))
    });
    let targets = chosen.map(|(address, database)| {
        let mut target = Target {
            address: address.clone(),
            uid: database.uid().unwrap_or_default(),
            ..Target::default()
        };
        if scene.was_harmed_earlier(database) {
            target.end(Phase::Failed, HARMED_EARLIER);
        }
        target
    });
    let mut targets: Vec<_> = targets.collect();
    if status.targets.len() + targets.len() > MOST_TARGETS {
        targets.retain(|it| scene.counts(it));
    }
    if status.targets.len() + targets.len() > MOST_TARGETS {
        let why = format!(
            "spec.selector: more than {MOST_TARGETS} Databases. Skip a site or a namespace, and give it a DatabaseRollout of its own"
        );
        return Err(stuck(Reason::InvalidRollout, why));
    }
    status.targets.extend(targets);
    status.sites.extend(sites);
    Ok(())
}
