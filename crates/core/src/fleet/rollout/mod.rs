//! Plans one step of a DatabaseRollout: selects the targets, evaluates the updated ones, and starts
//! a wave unless a gate blocks it.
//!
//! Invariants: an [`Edit`] is applied only after the status of its [`Step`] is stored, and only to
//! the spec generation for which it was planned. A duplicate or delayed edit is therefore harmless.
//! Nothing is inferred from an unreachable site.

mod command;
mod context;
mod edit;
mod evaluate;
mod gates;
mod status;
mod wave;

use backlot_api::Reason;
use backlot_api::fleet::Address;
use backlot_api::rollout::{DatabaseRolloutStatus, Phase, Target};
use backlot_api::{DatabaseRollout, labels};
use kube::ResourceExt as _;

pub use command::RolloutCommand;
pub use context::{DryRun, Fleet};
pub use edit::{Edit, Values, preserve_external_changes, version_with};

use crate::model::reason::{Activity, stuck};
use context::{Context, has_labels};

/// Maximum number of Databases in a DatabaseRollout. The status must fit into one object.
const MAX_TARGETS: usize = 1500;
const BROKEN_BY_EARLIER_ROLLOUT: &str = "the database is unhealthy after an update by an earlier \
    DatabaseRollout with the same name. This rollout cannot roll it back, because the database's \
    previous values are unknown";

/// The result of planning one reconcile of a DatabaseRollout.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// The new status, which must be stored before `edits` are applied.
    pub status: DatabaseRolloutStatus,
    /// Databases whose update needs a dry run before it can start. The caller adds the results to
    /// [`Fleet::dry_runs`].
    pub required_dry_runs: Vec<Target>,
    /// The Database spec updates to send to the Kubernetes clusters that host the Databases.
    pub edits: Vec<Edit>,
}

/// Whether the rollout is complete or being deleted. Requesting a rollback reactivates a complete
/// rollout.
pub fn is_finished(rollout: &DatabaseRollout) -> bool {
    // A target that was removed from `spec.skip` can still be rolled back.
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

/// Plans the next step of an unfinished rollout.
pub fn step(rollout: &DatabaseRollout, fleet: &Fleet) -> Step {
    let mut step = Step {
        status: rollout.status.clone().unwrap_or_default(),
        ..Step::default()
    };
    let activity = match Context::new(rollout, fleet) {
        Ok(context) => step.advance(&context),
        Err(refused) => Some(refused),
    };
    status::write(rollout, &mut step.status, activity, fleet.now);
    step
}

impl Step {
    /// Advances the rollout. Returns the current activity or blocker, or `None` if it is complete.
    fn advance(&mut self, context: &Context<'_>) -> Option<Activity> {
        let status = &mut self.status;
        start_rollback(context, status);
        retry(context, status);
        if let Err(refused) = add_targets(context, status) {
            return Some(refused);
        }
        status.pending_sites = context.pending_sites(status);
        let may_edit = gates::edit_blocker(context, status).is_none();
        for target in status.targets.iter_mut().filter(|it| context.includes(it)) {
            evaluate::evaluate(context, target, may_edit);
        }
        gates::update_soak_start(context, status);
        if let Some(message) = gates::edit_blocker(context, status) {
            return Some(message);
        }
        if gates::wave_blocker(context, status).is_none() {
            self.required_dry_runs = wave::begin(context, status);
        }
        self.edits = context
            .in_phase(status, Phase::Updating)
            .filter_map(|it| context.edit(it))
            .collect();
        // Check again, because a wave that has just started blocks the next one.
        gates::wave_blocker(context, status).or_else(|| gates::completion_blocker(context, status))
    }
}

/// Whether a Database failed before this rollout saved its previous values, and is still unhealthy
/// from an earlier rollout or unreachable. It cannot be rolled back or retried, and must be fixed
/// or skipped.
fn stays_failed(context: &Context<'_>, target: &Target) -> bool {
    let is_broken = context
        .database(target)
        .is_some_and(|it| context.was_broken_by_earlier_rollout(it));
    target.phase == Phase::Failed
        && target.before.is_none()
        && (is_broken || !context.fleet.is_connected(&target.address.site))
}

fn start_rollback(context: &Context<'_>, status: &mut DatabaseRolloutStatus) {
    if context.spec.rollback && !status.rolling_back {
        for target in status
            .targets
            .iter_mut()
            .filter(|it| !stays_failed(context, it))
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
    status.rolling_back = context.spec.rollback;
}

fn retry(context: &Context<'_>, status: &mut DatabaseRolloutStatus) {
    let request_id = &context.spec.retry_request_id;
    if request_id.is_none() || *request_id == status.observed_retry_request_id {
        return;
    }
    status.observed_retry_request_id.clone_from(request_id);
    for target in status.targets.iter_mut().filter(|it| {
        [Phase::Failed, Phase::Refused].contains(&it.phase) && !stays_failed(context, it)
    }) {
        // A Database that already has the change must recover before any other is updated.
        if target.phase == Phase::Failed
            && target.before.is_some()
            && (context.has_desired_values(target) || context.database(target).is_none())
        {
            target.retried = true;
            target.enter(Phase::Updating);
        } else {
            let is_untouched = context.spec.rollback && target.before.is_none();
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

/// Adds the matching Databases of sites that are connected for the first time during this rollout.
fn add_targets(context: &Context<'_>, status: &mut DatabaseRolloutStatus) -> Result<(), Activity> {
    let selector = &context.spec.selector;
    let fleet = context.fleet;
    let mut sites = context.pending_sites(status);
    sites.retain(|site| fleet.is_connected(site));
    let is_in_scope = |at: &Address| {
        sites.contains(&at.site)
            && (selector.namespaces.is_empty() || selector.namespaces.contains(&at.namespace))
    };
    let selected = fleet.databases.iter().filter(|(address, database)| {
        is_in_scope(address)
            && database.spec.class_name == selector.class_name
            && (database.state().truncated || has_labels(database, &selector.label_selector))
            && (context.may_be_below(database) || context.was_broken_by_earlier_rollout(database))
    });
    let targets = selected.map(|(address, database)| {
        let mut target = Target {
            address: address.clone(),
            uid: database.uid().unwrap_or_default(),
            ..Target::default()
        };
        if database.labels().contains_key(labels::VERIFIES) {
            // A tenant can set the label too, so the Database must not be omitted silently.
            target.end(Phase::Unchanged, gates::TEMPORARY_COPY);
        } else if context.was_broken_by_earlier_rollout(database) {
            target.end(Phase::Failed, BROKEN_BY_EARLIER_ROLLOUT);
        }
        target
    });
    let mut targets: Vec<_> = targets.collect();
    if status.targets.len() + targets.len() > MAX_TARGETS {
        targets.retain(|it| context.includes(it));
    }
    if status.targets.len() + targets.len() > MAX_TARGETS {
        let message = format!(
            "spec.selector matches more than {MAX_TARGETS} Databases, the limit for one rollout. \
             Add sites or namespaces to spec.skip, and create a separate DatabaseRollout for them"
        );
        return Err(stuck(Reason::InvalidRollout, message));
    }
    status.targets.extend(targets);
    status.sites.extend(sites);
    Ok(())
}
