//! The backup settings that are in effect for a Database.
//!
//! An edit of `spec.backup` normally applies at once, even while another edit is refused or waits
//! for approval, because an upgrade can be waiting for a backup. With manual approval, an edit that
//! deletes backups or restarts members applies only after it was recorded in `status.acceptedSpec`.
//! Such a change of an inherited default policy is withheld from that Database.

use backlot_api::Database;
use backlot_api::database::Approval;
use backlot_api::protection::{BackupPolicy, BackupSettings, Retention};

/// Returns `spec.backup`, or its last accepted value while an edit of it waits for approval.
pub(crate) fn own(database: &Database) -> Option<&BackupSettings> {
    let held = database.accepted_spec().filter(|_| is_edit_held(database));
    held.unwrap_or(&database.spec).backup.as_ref()
}

/// Returns the Database's own settings, or else those that it inherited from a BackupStore.
pub fn effective(database: &Database) -> Option<&BackupSettings> {
    own(database).or_else(|| inherited(database))
}

/// Whether an edit of `spec.backup` must be approved before it applies.
pub(crate) fn is_edit_held(database: &Database) -> bool {
    needs_approval(database) && !disruptive_changes(database).is_empty()
}

/// Returns the settings that a Database without its own inherits when the stores' default is
/// `default`. With manual approval, it adopts the default except for the changes that can delete
/// backups or restart members. The first default that it inherits is adopted completely.
pub(crate) fn inherit(
    database: &Database,
    default: Option<BackupSettings>,
) -> Option<BackupSettings> {
    let is_protected = needs_approval(database) && own(database).is_none();
    let Some(previous) = inherited(database).filter(|_| is_protected) else {
        return default;
    };
    let mut settings = default.unwrap_or_else(|| previous.clone());
    let (from, to) = (&previous.policy, &mut settings.policy);
    to.log_archive = from.log_archive;
    to.verify = to.verify.or(from.verify);
    match (&mut to.volume_snapshots, &from.volume_snapshots) {
        (Some(to), Some(from)) => to.retention_count = to.retention_count.max(from.retention_count),
        (to @ None, from) => to.clone_from(from),
        (Some(_), None) => {}
    }
    let [old, new] = [from.retention, to.retention].map(|it| it.unwrap_or(Retention::DEFAULT));
    let longest = Retention {
        last: old.last.max(new.last),
        daily: old.daily.max(new.daily),
        weekly: old.weekly.max(new.weekly),
        monthly: old.monthly.max(new.monthly),
    };
    if longest != new {
        to.retention = Some(longest);
    }
    Some(settings)
}

fn needs_approval(database: &Database) -> bool {
    // Check both specs, so that disabling manual approval in the same edit cannot bypass it.
    let mut specs = database.accepted_spec().into_iter().chain([&database.spec]);
    specs.any(|it| it.changes.approval == Some(Approval::Manual))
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
    disruptive_differences(from, to)
}

/// Describes the differences between two policies that can delete backups or archived logs, or
/// restart members.
pub(crate) fn disruptive_differences(
    from: Option<&BackupPolicy>,
    to: &BackupPolicy,
) -> Vec<String> {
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
    database.spec.backup.is_some()
        && database
            .accepted_spec()
            .is_some_and(|it| it.backup.is_none())
}

/// Returns the previous and the requested policy, if `spec.backup` differs from its last accepted
/// value.
fn edit(database: &Database) -> Option<(Option<&BackupPolicy>, Option<&BackupPolicy>)> {
    let accepted = database.accepted_spec()?.backup.as_ref();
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

fn inherited(database: &Database) -> Option<&BackupSettings> {
    let status = database.status.as_ref()?;
    status.backup.as_ref()?.inherited.as_ref()
}
