//! The backup settings that are in effect for a Database.
//!
//! An edit of `spec.backup` normally applies at once, even while another edit is refused or waits
//! for approval, because an upgrade can be waiting for a backup. With manual approval, an edit that
//! deletes backups or restarts members applies only after it was recorded in `status.acceptedSpec`.

use backlot_api::database::Approval;
use backlot_api::protection::{BackupPolicy, BackupSettings, Retention};
use backlot_api::{Database, DatabaseSpec};

/// Returns `spec.backup`, or its last accepted value while an edit of it waits for approval.
pub(crate) fn own(database: &Database) -> Option<&BackupSettings> {
    let held = accepted_spec(database).filter(|_| is_edit_held(database));
    held.unwrap_or(&database.spec).backup.as_ref()
}

/// Returns the Database's own settings, or else those that it inherited from a BackupStore.
pub fn effective(database: &Database) -> Option<&BackupSettings> {
    own(database).or_else(|| inherited(database))
}

/// Whether an edit of `spec.backup` must be approved before it applies.
pub(crate) fn is_edit_held(database: &Database) -> bool {
    // Check both specs, so that disabling manual approval in the same edit cannot bypass it.
    let mut specs = accepted_spec(database).into_iter().chain([&database.spec]);
    specs.any(|it| it.changes.approval == Some(Approval::Manual))
        && !disruptive_changes(database).is_empty()
}

/// Describes the changes of `spec.backup` since the last accepted spec that can delete backups or
/// archived logs, or restart members.
pub(crate) fn disruptive_changes(database: &Database) -> Vec<String> {
    let Some((from, to)) = edit(database) else {
        return vec![];
    };
    let Some(to) = to else {
        return vec!["backup settings removed (a default policy may replace them)".to_owned()];
    };
    let mut changes = vec![];
    match (from.is_some_and(|it| it.log_archive), to.log_archive) {
        (false, true) => changes.push("log archiving enabled".to_owned()),
        (true, false) => {
            changes.push("log archiving disabled (ends point-in-time recovery)".to_owned());
        }
        _ => {}
    }
    // A failed verification suspends the retention policy.
    if from.is_some_and(|it| it.verify.is_some()) && to.verify.is_none() {
        changes.push("backup verification disabled".to_owned());
    }
    // A later schedule with a lower count would otherwise delete the snapshots without approval.
    if from.is_some_and(|it| it.volume_snapshots.is_some()) && to.volume_snapshots.is_none() {
        changes.push("volume snapshots disabled".to_owned());
    }
    let counts = from.into_iter().flat_map(retention_counts);
    for ((what, from), (_, to)) in counts.zip(retention_counts(to)) {
        if let Some((from, to)) = from.zip(to).filter(|(from, to)| to < from) {
            changes.push(format!("{what} {from} → {to} (deletes backups)"));
        }
    }
    changes
}

/// Whether the current spec enables log archiving and the last accepted one does not.
pub(crate) fn enables_log_archive(database: &Database) -> bool {
    let archives = |policy: Option<&BackupPolicy>| policy.is_some_and(|it| it.log_archive);
    edit(database).is_some_and(|(from, to)| !archives(from) && archives(to))
}

/// Whether `spec.backup` was added and is not recorded in `status.acceptedSpec` yet. Until then, the
/// status must keep the inherited settings, because the edit is compared with them.
pub(crate) fn is_being_added(database: &Database) -> bool {
    database.spec.backup.is_some() && accepted_spec(database).is_some_and(|it| it.backup.is_none())
}

/// Returns the previous and the requested policy, if `spec.backup` differs from its last accepted
/// value.
fn edit(database: &Database) -> Option<(Option<&BackupPolicy>, Option<&BackupPolicy>)> {
    let accepted = accepted_spec(database)?.backup.as_ref();
    let requested = database.spec.backup.as_ref();
    let previous = accepted.or_else(|| inherited(database));
    (accepted != requested).then(|| {
        (
            previous.map(|it| &it.policy),
            requested.map(|it| &it.policy),
        )
    })
}

/// Returns each number of backups that a policy retains, with its name. Without a snapshot
/// schedule, no snapshots are deleted, so that number is `None`.
fn retention_counts(policy: &BackupPolicy) -> [(&'static str, Option<u32>); 5] {
    let Retention {
        last,
        daily,
        weekly,
        monthly,
    } = policy.retention.unwrap_or(Retention::DEFAULT);
    let snapshots = policy.volume_snapshots.as_ref();
    [
        ("backup retention.last", Some(last)),
        ("backup retention.daily", Some(daily)),
        ("backup retention.weekly", Some(weekly)),
        ("backup retention.monthly", Some(monthly)),
        (
            "volume snapshot retention",
            snapshots.map(|it| it.retention_count),
        ),
    ]
}

fn accepted_spec(database: &Database) -> Option<&DatabaseSpec> {
    database.status.as_ref()?.accepted_spec.as_deref()
}

fn inherited(database: &Database) -> Option<&BackupSettings> {
    let status = database.status.as_ref()?;
    status.backup.as_ref()?.inherited.as_ref()
}
