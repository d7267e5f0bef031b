//! The source that a cluster is restored from, and whether clients have access during the restore.

use backlot_api::protection::BackupSettings;
use backlot_api::protection::{InPlace, RestoreFrom};
use backlot_api::{Database, Reason};
use backlot_standard::manifest::Manifest;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::model::progress;
use crate::model::reason::{Activity, stuck, working};
use crate::model::snapshot::Snapshot;
use crate::records::{backup_settings, import_record};

/// Database condition: backups satisfy the backup settings.
pub const PROTECTED: &str = "Protected";
/// Database condition: the cluster was restored from a backup and passed verification.
pub const RESTORED: &str = "Restored";

/// The most recent in-place restore.
pub(crate) fn in_place(database: &Database) -> Option<&InPlace> {
    database.status.as_ref()?.backup.as_ref()?.in_place.as_ref()
}

pub(crate) fn cluster_uid(database: &Database) -> Option<&String> {
    database.status.as_ref()?.cluster_uid.as_ref()
}

/// Returns the in-place restore whose data the Database is switching to, if any.
pub(crate) fn pending_switch(database: &Database) -> Option<&InPlace> {
    in_place(database).filter(|it| cluster_uid(database) == Some(&it.replaces))
}

/// Returns the in-place restore that produced the Database's current data, if any.
pub(crate) fn completed_switch(database: &Database) -> Option<&InPlace> {
    in_place(database).filter(|it| cluster_uid(database) == Some(&it.cluster_uid))
}

/// Returns the Database's `spec.restoreFrom`, or `None` once an in-place restore has replaced that
/// data. If the field was removed, its value stays in effect while the accepted spec contains it.
pub(crate) fn of(database: &Database) -> Option<&RestoreFrom> {
    let accepted = || database.accepted_spec()?.restore_from.as_ref();
    let from = database.spec.restore_from.as_ref().or_else(accepted);
    from.filter(|_| completed_switch(database).is_none())
}

/// Whether the restore has failed permanently with the current spec.
pub(crate) fn has_failed(database: &Database) -> bool {
    restored_condition(database).is_some_and(|it| {
        it.reason == Reason::RestoreFailed && it.observed_generation == database.metadata.generation
    })
}

/// Whether restored data is still being loaded. The engine may already accept connections.
pub(crate) fn is_loading(database: &Database) -> bool {
    let mut groups = database.status.iter().flat_map(|status| &status.groups);
    of(database).is_some() && !groups.any(|group| group.bootstrapped)
}

/// Returns `spec.restoreFrom` while the restore is in progress, and `None` once it is complete and
/// verified.
///
/// A restore that failed verification counts as finished, because damaged data can still be useful.
/// That does not apply with a mask, which may have missed the damaged data.
pub fn unfinished(database: &Database) -> Option<&RestoreFrom> {
    let is_done = |from: &RestoreFrom, condition: &Condition| {
        condition.status == "True" || is_over(condition) && from.mask_name.is_none()
    };
    of(database).filter(|from| {
        !restored_condition(database).is_some_and(|condition| is_done(from, condition))
    })
}

pub(crate) fn is_over(restored: &Condition) -> bool {
    restored.status == "True" || restored.reason == Reason::VerificationFailed
}

/// Returns the Database's [`RESTORED`] condition, if it has one.
pub fn restored_condition(database: &Database) -> Option<&Condition> {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    conditions.find(|it| it.type_ == RESTORED)
}

/// Whether restore work remains after bootstrap before clients get access: masking, or loading data
/// into a running cluster.
pub(crate) fn has_post_bootstrap_work(database: &Database, manifest: &Manifest) -> bool {
    unfinished(database).is_some_and(|from| from.mask_name.is_some() || manifest.restores_running())
}

/// Whether a restore or an import blocks client access, so that Services have no endpoints and no
/// binding Secret is published.
pub(crate) fn is_closed(snapshot: &Snapshot, manifest: &Manifest) -> bool {
    let database = &snapshot.database;
    import_record::phase(snapshot).is_some_and(|it| !it.is_open())
        || is_loading(database)
        || has_post_bootstrap_work(database, manifest)
}

/// Returns the name of the VolumeSnapshot from which the first member's volume is created, or
/// `None` once the restore has finished.
pub fn volume_snapshot(database: &Database) -> Option<&str> {
    unfinished(database)?.volume_snapshot_name.as_deref()
}

/// Whether a claim was created from the restore's VolumeSnapshot and the cluster is not
/// bootstrapped yet. Other claims, such as those from a namespace backup, hold original data and
/// must not be treated as copies.
pub(crate) fn is_from_snapshot(database: &Database, claim: &PersistentVolumeClaim) -> bool {
    let source = claim.spec.as_ref().and_then(|it| it.data_source.as_ref());
    let is_named = |name: &str| {
        source.is_some_and(|source| source.kind == "VolumeSnapshot" && source.name == name)
    };
    volume_snapshot(database).is_some_and(is_named) && is_loading(database)
}

/// Returns the progress message for the first member of a new Database while it waits for backup
/// data. `None` if the Database is not being restored.
pub(crate) fn restore_activity(database: &Database, bootstrap_member: &str) -> Option<Activity> {
    let (from, condition) = (of(database)?, restored_condition(database));
    let backup = database.status.as_ref().and_then(|it| it.backup.as_ref());
    let progress = backup.and_then(|it| it.restore_progress.as_ref());
    let progress = progress.map(|it| format!(": {}", progress::describe(it)));
    Some(
        match condition.filter(|condition| condition.reason != Reason::Restoring) {
            Some(condition) if condition.reason == Reason::RestoreRetrying => {
                stuck(Reason::RestoreRetrying, condition.message.clone())
            }
            Some(condition) => stuck(Reason::RestoreFailed, condition.message.clone()),
            None => working(
                Reason::Restoring,
                format!(
                    "{bootstrap_member} is restoring a backup of {}{}",
                    from.database_name,
                    progress.unwrap_or_default()
                ),
            ),
        },
    )
}

/// The backup settings, if the Database's log should be archived. Does not check whether the image
/// supports archiving.
pub fn archive_settings(database: &Database) -> Option<&BackupSettings> {
    let settings = backup_settings::effective(database);
    // The log that is written during masking contains unmasked data.
    let is_unmasked = unfinished(database).is_some_and(|from| from.mask_name.is_some());
    settings.filter(|settings| settings.policy.log_archive && !is_unmasked && !is_copy(database))
}

/// Whether the Database's log is replicated from another Database. Its segment names may then
/// collide with those in this Database's archive.
pub(crate) fn is_copy(database: &Database) -> bool {
    database
        .status
        .as_ref()
        .and_then(|it| it.link.as_ref())
        .is_some_and(|it| it.copy)
}
