//! What a cluster begins with, and what follows for its clients while that is under way.

use backlot_api::Database;
use backlot_api::Reason;
use backlot_api::protection::BackupSettings;
use backlot_api::protection::{InPlace, RestoreFrom};
use backlot_standard::manifest::Manifest;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::model::reason::{Activity, stuck, working};

/// Condition of a Database: its backups are as its settings want them.
pub const PROTECTED: &str = "Protected";
/// Condition of a Database: it began with a backup, and that was found sound.
pub const RESTORED: &str = "Restored";

/// The last restore in place.
pub(crate) fn in_place(database: &Database) -> Option<&InPlace> {
    database.status.as_ref()?.backup.as_ref()?.in_place.as_ref()
}

pub(crate) fn cluster_uid(database: &Database) -> Option<&String> {
    database.status.as_ref()?.cluster_uid.as_ref()
}

/// The in-place restore that is replacing the present cluster.
pub(crate) fn pending_switch(database: &Database) -> Option<&InPlace> {
    in_place(database).filter(|it| cluster_uid(database) == Some(&it.replaces))
}

/// The in-place restore that produced the present cluster.
pub(crate) fn completed_switch(database: &Database) -> Option<&InPlace> {
    in_place(database).filter(|it| cluster_uid(database) == Some(&it.cluster_uid))
}

/// What the present cluster begins with, if this Database restores it.
pub(crate) fn of(database: &Database) -> Option<&RestoreFrom> {
    let from = database.spec.restore_from.as_ref();
    from.filter(|_| completed_switch(database).is_none())
}

/// Whether the restore has failed for good with the current spec.
pub(crate) fn has_failed(database: &Database) -> bool {
    told(database).is_some_and(|it| {
        it.reason == Reason::RestoreFailed && it.observed_generation == database.metadata.generation
    })
}

/// Whether the data that the cluster begins with is still on its way into the engine, which may listen already.
pub(crate) fn is_loading(database: &Database) -> bool {
    let mut groups = database.status.iter().flat_map(|status| &status.groups);
    of(database).is_some() && !groups.any(|group| group.bootstrapped)
}

/// What the cluster begins with, until that is all there and checked. A damaged copy is of some use, unless it has a
/// mask, which may have missed what is damaged.
pub(crate) fn unfinished(database: &Database) -> Option<&RestoreFrom> {
    let is_done = |from: &RestoreFrom, told: &Condition| {
        told.status == "True" || is_over(told) && from.mask_name.is_none()
    };
    of(database).filter(|from| !told(database).is_some_and(|told| is_done(from, told)))
}

pub(crate) fn is_over(restored: &Condition) -> bool {
    restored.status == "True" || restored.reason == Reason::VerificationFailed
}

/// The condition [`RESTORED`].
pub fn told(database: &Database) -> Option<&Condition> {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    conditions.find(|it| it.type_ == RESTORED)
}

/// Whether work on a founded cluster is left before clients may come: a mask, or the load of a cluster that runs.
pub(crate) fn goes_on(database: &Database, manifest: &Manifest) -> bool {
    unfinished(database).is_some_and(|from| from.mask_name.is_some() || manifest.restores_running())
}

/// Whether clients get neither a route nor a binding.
pub(crate) fn is_closed(database: &Database, manifest: &Manifest) -> bool {
    is_loading(database) || goes_on(database, manifest)
}

/// The VolumeSnapshot from which the founder's volume is to be made, until that is done with.
pub fn volume_snapshot(database: &Database) -> Option<&str> {
    unfinished(database)?.volume_snapshot_name.as_deref()
}

/// Whether a claim is made from that very snapshot, and its cluster is not founded yet. Others, such as those that a
/// backup of the namespace has brought back, hold data that is nobody's copy.
pub(crate) fn is_from_snapshot(database: &Database, claim: &PersistentVolumeClaim) -> bool {
    let source = claim.spec.as_ref().and_then(|it| it.data_source.as_ref());
    let is_named = |name: &str| {
        source.is_some_and(|source| source.kind == "VolumeSnapshot" && source.name == name)
    };
    volume_snapshot(database).is_some_and(is_named) && is_loading(database)
}

/// What a founder waits for that has no backup yet, if it is to have one.
pub(crate) fn awaited(database: &Database, founder: &str) -> Option<Activity> {
    let (from, told) = (of(database)?, told(database));
    Some(match told.filter(|told| told.reason != Reason::Restoring) {
        Some(told) if told.reason == Reason::RestoreRetrying => {
            stuck(Reason::RestoreRetrying, told.message.clone())
        }
        Some(told) => stuck(Reason::RestoreFailed, told.message.clone()),
        None => working(
            Reason::Restoring,
            format!("{founder} is given a backup of {}", from.database_name),
        ),
    })
}

/// Whether the log of a Database is to be archived, if its type can.
pub fn wants_archive(database: &Database) -> Option<&BackupSettings> {
    let inherited = || {
        database
            .status
            .as_ref()?
            .backup
            .as_ref()?
            .inherited
            .as_ref()
    };
    let settings = database.spec.backup.as_ref().or_else(inherited);
    // The log of a mask has what it removes.
    let is_unmasked = unfinished(database).is_some_and(|from| from.mask_name.is_some());
    settings.filter(|settings| settings.policy.log_archive && !is_unmasked && !is_copy(database))
}

/// Whether its log is another Database's. Segments of that may have names which its own archive has already.
pub(crate) fn is_copy(database: &Database) -> bool {
    database
        .status
        .as_ref()
        .and_then(|it| it.link.as_ref())
        .is_some_and(|it| it.copy)
}
