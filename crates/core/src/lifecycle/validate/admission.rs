//! A valid edit, judged by what it would do: refused, held for a person, or accepted.
//!
//! Invariant: an edit is accepted whole or not at all, and in the same write of status as the revision that it causes.

use backlot_api::DatabaseSpec;
use backlot_api::Reason;
use backlot_api::database::{Approval, ChangePolicy, DeletionPolicy, PendingPlan};
use backlot_standard::changes::{Forbidden, line};
use serde_json::json;

use super::version;
use crate::lifecycle::preview::{Action, Preview, Step, preview};
use crate::model::gates;
use crate::model::reason::{Activity, Refusal, refuse};
use crate::model::snapshot::Snapshot;
use crate::planning::desired::Wanted;

/// A plan that has not begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The plan.
    pub plan: PendingPlan,
    /// What it waits for; nothing if only for the Database to go on.
    pub why: Option<Activity>,
    /// Whether somebody has edited the spec; else the class names another image.
    pub is_edit: bool,
}

/// A spec without what no plan is about.
fn planned(spec: &DatabaseSpec) -> DatabaseSpec {
    DatabaseSpec {
        paused: false,
        stopped: false,
        deletion_policy: DeletionPolicy::default(),
        changes: ChangePolicy::default(),
        backup: None,
        restore_from: None,
        ..spec.clone()
    }
}

fn accepted_spec(snapshot: &Snapshot) -> Option<&DatabaseSpec> {
    snapshot.database.status.as_ref()?.accepted_spec.as_deref()
}

fn is_edited(snapshot: &Snapshot) -> bool {
    let spec = &snapshot.database.spec;
    accepted_spec(snapshot)
        .is_some_and(|accepted| accepted != spec && planned(accepted) != planned(spec))
}

/// Whether there is anything to judge.
pub(super) fn is_news(snapshot: &Snapshot, wanted: &Wanted) -> bool {
    is_edited(snapshot)
        || version::accepted(snapshot).is_some_and(|image| image.pinned != wanted.image)
}

/// What an edit would do, or why it cannot be done.
pub(super) fn judge(
    snapshot: &Snapshot,
    before: Option<&Wanted>,
    wanted: &Wanted,
) -> Result<Preview, Refusal> {
    let mut preview = preview(snapshot, before, wanted);
    let Some(before) = before.filter(|_| !preview.changes.is_empty()) else {
        return Ok(preview);
    };
    let moves = |step: &&Step| matches!(step.action, Action::Move | Action::MoveOrRestart);
    if let Some((step, why)) = preview
        .steps
        .iter()
        .find(moves)
        .zip(preview.impossible.as_ref())
    {
        let what = step.why.first().cloned().unwrap_or_default();
        return Err(refuse(
            Reason::MoveRefused,
            format!("spec.storage: {what} refused: {why}. Set it back"),
        ));
    }
    let begins = line(&before.manifest.version) != line(&wanted.manifest.version)
        && version::upgrade(snapshot).is_none();
    let forbids = [before, wanted]
        .iter()
        .any(|it| it.manifest.upgrade.forbids.contains(&Forbidden::Membership));
    let numbers = |it: &Wanted| {
        it.components
            .iter()
            .map(|it| it.members)
            .collect::<Vec<_>>()
    };
    // One that is lost is replaced also amid an upgrade.
    let counts = begins || numbers(before) != numbers(wanted);
    let is_forbidden =
        |step: &&Step| moves(step) || counts && matches!(step.action, Action::Add | Action::Remove);
    if forbids
        && (begins || version::upgrade(snapshot).is_some())
        && let Some(step) = preview.steps.iter().find(is_forbidden)
    {
        let (engine, member) = (&wanted.manifest.engine, &step.member);
        let message = format!(
            "spec.version: {engine} adds, removes and moves no member during an upgrade, as {member} would be. Make one edit after the other"
        );
        return Err(refuse(Reason::BlockedByUpgrade, message));
    }
    // An older file that lacks the policy does not get its other edits through by that.
    if preview.is_grave
        || [before, wanted]
            .iter()
            .any(|it| it.policy.approval == Some(Approval::Manual))
    {
        preview.approval = Some(hash(snapshot, before, wanted));
    }
    Ok(preview)
}

fn hash(snapshot: &Snapshot, before: &Wanted, wanted: &Wanted) -> String {
    // So that an approval counts once.
    let last = snapshot
        .database
        .status
        .as_ref()
        .and_then(|it| it.last_approved_plan.as_ref());
    let specs = (
        accepted_spec(snapshot).map(planned),
        planned(&snapshot.database.spec),
    );
    gates::hash(&json!([
        wanted.cluster_uid,
        before.image,
        wanted.image,
        specs,
        last
    ]))
}

/// The plan, while it must not begin.
pub(super) fn hold(snapshot: &Snapshot, wanted: &Wanted, preview: Preview) -> Option<Held> {
    let plan = PendingPlan {
        hash: preview.approval?,
        changes: preview.changes,
        point_of_no_return: preview.point_of_no_return.filter(|_| preview.is_grave),
    };
    let why = gates::why_held(snapshot, &wanted.policy, &plan);
    // At rest nothing is recorded, so the approval would be spent for nothing.
    let rests = wanted.paused || wanted.stopped;
    let is_edit = is_edited(snapshot);
    (why.is_some() || rests).then_some(Held { plan, why, is_edit })
}
