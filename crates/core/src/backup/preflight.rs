//! Checks whether a backup can be restored onto a Database's spec, without restoring it.

use backlot_api::Reason;
use backlot_api::labels;

use super::{Facts, Subject, backup_result, log_status};
use crate::lifecycle::volumes;
use crate::model::quantity::format_bytes;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{belongs_to, label};
use crate::planning::desired::{Desired, DesiredComponent};

pub(super) fn data_component(desired: &Desired) -> Option<&DesiredComponent> {
    let mut components = desired.components.iter();
    components.find(|it| it.declared.name == desired.manifest.bound_component())
}

/// Returns the components that store data: the bound component, and the stateful ones that join it.
fn storing_components(desired: &Desired) -> impl Iterator<Item = &DesiredComponent> {
    let manifest = &desired.manifest;
    desired.components.iter().filter(|it| {
        let mut chain = manifest.chain(&it.declared.name);
        chain.any(|name| name == manifest.bound_component()) && !it.declared.stateless
    })
}

/// Size in bytes of the volume of a member that stores data, including automatic expansion so far.
/// With storage tiers, this is the average of all their members.
pub(super) fn volume_bytes(subject: Subject<'_>) -> u64 {
    let desired = subject.desired;
    let size = |component: &DesiredComponent| {
        let claims = subject.snapshot.objects.claims.iter().filter(|claim| {
            belongs_to(*claim, &desired.cluster_uid)
                && label(*claim, labels::COMPONENT) == Some(&component.declared.name)
        });
        let largest = claims.filter_map(|claim| volumes::requested(claim)).max();
        let grown = largest.min(desired.growth.map(|it| it.max));
        grown.unwrap_or(0).max(component.storage_bytes)
    };
    let Some(members) = spread_over(desired) else {
        return data_component(desired).map_or(0, size);
    };
    let sizes = storing_components(desired).map(|it| size(it).saturating_mul(it.members.into()));
    sizes.fold(0, u64::saturating_add) / u64::from(members.max(1))
}

/// Returns the number of members that share the restored data, or `None` if one member receives the
/// whole backup.
pub(super) fn spread_over(desired: &Desired) -> Option<u32> {
    let members = storing_components(desired).map(|it| it.members).sum();
    desired.manifest.restores_running().then_some(members)
}

/// Returns the amount of data, in bytes, that can be restored onto one member's volumes. `None` if
/// the image has no backups.
pub(super) fn max_backup_bytes(subject: Subject<'_>) -> Option<u64> {
    let manifest = &subject.desired.manifest;
    let backup = manifest.backup.as_ref()?;
    let bytes = volume_bytes(subject).saturating_mul(manifest.volumes.len() as u64);
    // A file system needs about a tenth for itself.
    (bytes - bytes / 10).checked_div(backup.restore_space_factor.unwrap_or(1).into())
}

/// Why a Database's components rule out a restore.
#[derive(Debug, thiserror::Error)]
pub(super) enum TopologyError {
    #[error(
        "spec.components[{component}]: a backup cannot be restored into a Database with separate \
         voters (members that vote but store no data). Restore the backup into a new Database \
         without that component"
    )]
    SeparateVoters { component: String },
}

/// Fails if a component other than the one that clients connect to bootstraps the cluster, unless
/// the image restores into a running cluster. The bootstrap member would have to hold the data.
pub(super) fn check_topology(desired: &Desired) -> Result<(), TopologyError> {
    let data = desired.manifest.bound_component();
    match desired.root(data) {
        root if root == data || desired.manifest.restores_running() => Ok(()),
        root => Err(TopologyError::SeparateVoters {
            component: root.to_owned(),
        }),
    }
}

/// Returns the sizes, in bytes, of one member's part of the newest backup and of the transaction
/// log archived since that backup.
fn restore_bytes(facts: &Facts<'_>, subject: Subject<'_>) -> Option<(u64, u64)> {
    let newest = subject
        .own_backups(facts)
        .into_iter()
        .rev()
        .find_map(|it| backup_result(it))?;
    let report = log_status::archive_report(subject)
        .filter(|it| it.newest_backup == Some(newest.completion_time.0.as_second()));
    let bytes = newest.bytes_per_member(spread_over(subject.desired));
    Some((bytes, report.map_or(0, |it| it.log_bytes)))
}

/// Whether the log since the last backup would use half of the disk space available for it during a
/// restore. A new backup is then needed.
pub(super) fn is_log_too_long(facts: &Facts<'_>, subject: Subject<'_>) -> bool {
    let sizes = restore_bytes(facts, subject).zip(max_backup_bytes(subject));
    // The lower limit prevents continuous backups of a nearly full volume.
    sizes.is_some_and(|((backup, log), max)| {
        backup < max && log > ((max - backup) / 2).max(max / 20)
    })
}

/// Fails if a new Database with the same spec could not restore the newest backup, because of its
/// components or its volume size.
pub(super) fn is_restorable(facts: &Facts<'_>, subject: Subject<'_>) -> Result<(), Refusal> {
    check_topology(subject.desired)
        .map_err(|why| refuse(Reason::NotRestorable, why.to_string()))?;
    match restore_bytes(facts, subject).zip(max_backup_bytes(subject)) {
        Some(((backup, log), max)) if backup.saturating_add(log) > max => Err(refuse(
            Reason::NotRestorable,
            format!(
                "the newest backup is {} MiB{} for a member that restores it, but a volume of {} \
                 can restore at most {} MiB. Raise spec.storage.size",
                backup.saturating_add(log).div_ceil(1 << 20),
                if log > 0 { " with its log" } else { "" },
                format_bytes(volume_bytes(subject)),
                max >> 20
            ),
        )),
        _ => Ok(()),
    }
}
