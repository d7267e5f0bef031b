//! Builds the user-facing part of a DatabaseRollout's status.

use backlot_api::DatabaseRollout;
use backlot_api::Reason;
use backlot_api::rollout::{DatabaseRolloutStatus, Phase};
use jiff::Timestamp;

use crate::database::status::{conditions, verdict};
use crate::model::reason::{Activity, ActivityKind, truncate};

/// Sets the progress, summary and conditions. The rollout is complete if `activity` is `None`.
pub(super) fn write(
    rollout: &DatabaseRollout,
    status: &mut DatabaseRolloutStatus,
    activity: Option<Activity>,
    now: Timestamp,
) {
    let due = status
        .targets
        .iter()
        .filter(|it| it.phase != Phase::Unchanged);
    let (skipped, due): (Vec<_>, Vec<_>) = due.partition(|it| rollout.spec.skips(&it.address));
    let done = due.iter().filter(|it| it.phase == Phase::Done).count();
    let unchanged = status.targets.len() - due.len() - skipped.len();
    let result = format!(
        "{done} done, {unchanged} unchanged, {} skipped among the selected Databases",
        skipped.len()
    );
    status.progress = format!("{done}/{}", due.len());
    let is_complete = activity.is_none();
    let is_halted = activity
        .as_ref()
        .is_some_and(|it| it.kind == ActivityKind::Stuck);
    let end = if status.rolling_back {
        Reason::RolledBack
    } else {
        Reason::RolledOut
    };
    let (reason, message) = activity.map_or((end, result), |it| (it.reason, it.message));
    status.summary = truncate(&format!("{reason}: {message}"));
    let verdicts = vec![
        verdict("Complete", is_complete, reason, &message),
        verdict("Halted", is_halted, reason, &message),
    ];
    status.conditions = conditions(
        &status.conditions,
        verdicts,
        rollout.metadata.generation,
        now,
    );
}
