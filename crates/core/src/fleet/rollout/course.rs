//! What a Rollout's status tells people.

use backlot_api::Rollout;
use backlot_api::rollout::{Phase, RolloutStatus};
use jiff::Timestamp;

use crate::reason::{Activity, ActivityKind, paused, truncate};
use crate::status::{conditions, verdict};

/// Writes progress, summary and conditions; without an activity it is complete.
pub(super) fn tell(
    rollout: &Rollout,
    status: &mut RolloutStatus,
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
        "{done} done, {unchanged} unchanged, {} skipped",
        skipped.len()
    );
    status.progress = format!("{done}/{}", due.len());
    let is_complete = activity.is_none();
    let end = if status.rolling_back {
        paused("RolledBack", result)
    } else {
        paused("RolledOut", result)
    };
    let Activity {
        kind,
        reason,
        message,
    } = activity.unwrap_or(end);
    status.summary = truncate(&format!("{reason}: {message}"));
    let verdicts = vec![
        verdict("Complete", is_complete, reason, &message),
        verdict("Halted", kind == ActivityKind::Stuck, reason, &message),
    ];
    status.conditions = conditions(
        &status.conditions,
        verdicts,
        rollout.metadata.generation,
        now,
    );
}
