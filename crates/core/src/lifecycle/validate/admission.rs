//! Decides from its effects whether a valid edit is refused, held for approval or accepted (ADR
//! 20).
//!
//! Invariant: an edit is accepted atomically, in the same status write as the revision that it
//! causes.

use backlot_api::DatabaseSpec;
use backlot_api::Reason;
use backlot_api::database::{Approval, ChangePolicy, DeletionPolicy, PendingPlan};
use backlot_standard::changes::{Forbidden, release_line};
use serde_json::json;

use super::version;
use crate::lifecycle::preview::{Action, Preview, Step, preview};
use crate::model::gates;
use crate::model::reason::{Activity, Refusal, refuse};
use crate::model::snapshot::Snapshot;
use crate::planning::desired::Desired;
use crate::records::backup_settings;

/// A planned change to a Database that cannot start yet, for example because it needs approval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldPlan {
    /// The plan as shown in `status.pendingPlan`.
    pub plan: PendingPlan,
    /// What the plan is waiting for. `None` if it waits only for a paused or stopped Database to
    /// resume.
    pub why: Option<Activity>,
    /// Whether an edit of the Database's spec caused the pending change, as opposed to a new image
    /// in the DatabaseClass.
    pub is_edit: bool,
}

/// Returns the spec without the fields that are excluded from change previews and approval.
/// [`backup_settings`] determines which edits of `backup` need approval.
fn plan_fields(spec: &DatabaseSpec) -> DatabaseSpec {
    let mut components = spec.components.clone();
    components.sort_by(|a, b| a.name.cmp(&b.name));
    DatabaseSpec {
        components,
        paused: false,
        stopped: false,
        deletion_policy: DeletionPolicy::default(),
        changes: ChangePolicy::default(),
        backup: None,
        import_from: None,
        restore_from: None,
        ..spec.clone()
    }
}

fn is_edited(snapshot: &Snapshot) -> bool {
    let spec = &snapshot.database.spec;
    snapshot
        .database
        .accepted_spec()
        .is_some_and(|accepted| accepted != spec && plan_fields(accepted) != plan_fields(spec))
        || backup_settings::is_edit_held(&snapshot.database)
}

/// Whether the spec or the image has changed since the spec was last accepted.
pub(super) fn has_changes(snapshot: &Snapshot, desired: &Desired) -> bool {
    is_edited(snapshot)
        || version::accepted(snapshot).is_some_and(|image| image.pinned != desired.image)
}

/// Previews an edit and determines whether it needs approval.
///
/// # Errors
/// Fails if the edit requires an impossible move, or a membership change that an upgrade forbids.
pub(super) fn judge(
    snapshot: &Snapshot,
    before: Option<&Desired>,
    desired: &Desired,
) -> Result<Preview, Refusal> {
    let mut preview = preview(snapshot, before, desired);
    let database = &snapshot.database;
    let may_wait = !preview.changes.is_empty() || backup_settings::is_edit_held(database);
    (preview.changes).extend(backup_settings::disruptive_changes(database));
    let Some(before) = before.filter(|_| may_wait) else {
        return Ok(preview);
    };
    let moves = |step: &&Step| matches!(step.action, Action::Move | Action::MoveOrRestart);
    if let Some(problem) = &preview.impossible {
        return Err(refuse(Reason::MoveRefused, problem));
    }
    let begins = release_line(&before.manifest.version) != release_line(&desired.manifest.version)
        && version::upgrade(snapshot).is_none();
    let forbids = [before, desired]
        .iter()
        .any(|it| it.manifest.upgrade.forbids.contains(&Forbidden::Membership));
    let member_counts = |it: &Desired| {
        it.components
            .iter()
            .map(|it| it.members)
            .collect::<Vec<_>>()
    };
    // A lost member is replaced even during an upgrade.
    let counts = begins || member_counts(before) != member_counts(desired);
    let is_forbidden =
        |step: &&Step| moves(step) || counts && matches!(step.action, Action::Add | Action::Remove);
    if forbids
        && (begins || version::upgrade(snapshot).is_some())
        && let Some(step) = preview.steps.iter().find(is_forbidden)
    {
        let (engine, member) = (&desired.manifest.engine, &step.member);
        let message = format!(
            "spec.version: this edit requires adding, removing or moving {member}, but {engine} \
             cannot add, remove or move a member during an upgrade. Apply the changes one after \
             the other"
        );
        return Err(refuse(Reason::BlockedByUpgrade, message));
    }
    // Check both policies, so that applying an older spec without the policy cannot bypass
    // approval.
    if preview.always_needs_approval
        || [before, desired]
            .iter()
            .any(|it| it.policy.approval == Some(Approval::Manual))
    {
        preview.approval = Some(hash(snapshot, before, desired));
    }
    Ok(preview)
}

fn hash(snapshot: &Snapshot, before: &Desired, desired: &Desired) -> String {
    // Include the last approved hash, so that an approval is valid only once.
    let last = snapshot
        .database
        .status
        .as_ref()
        .and_then(|it| it.last_approved_plan.as_ref());
    let specs = (
        snapshot.database.accepted_spec().map(plan_fields),
        plan_fields(&snapshot.database.spec),
    );
    let database = &snapshot.database;
    let held_backup_changes = backup_settings::is_edit_held(database)
        .then(|| backup_settings::disruptive_changes(database));
    gates::hash(&json!([
        desired.cluster_uid,
        before.image,
        desired.image,
        specs,
        held_backup_changes,
        last
    ]))
}

/// Returns the planned change if it must wait, for example for approval or a recent backup. Returns
/// `None` if it may start.
pub(super) fn hold(snapshot: &Snapshot, desired: &Desired, preview: Preview) -> Option<HeldPlan> {
    let plan = PendingPlan {
        hash: preview.approval?,
        changes: preview.changes,
        point_of_no_return: preview
            .point_of_no_return
            .filter(|_| preview.always_needs_approval),
        ..PendingPlan::default()
    };
    let why = gates::plan_blocker(snapshot, &desired.policy, &plan);
    // A paused or stopped Database records no changes, so the approval would be consumed without
    // effect.
    let is_inactive = desired.paused || desired.stopped;
    let is_edit = is_edited(snapshot);
    (why.is_some() || is_inactive).then_some(HeldPlan { plan, why, is_edit })
}
