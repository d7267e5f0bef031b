//! Validates `spec.restoreFrom`.

use backlot_api::Reason;
use backlot_api::database::DatabaseSpec;
use backlot_api::labels;
use backlot_standard::manifest::Manifest;
use kube::ResourceExt as _;

use super::bootstrap_member;
use super::draft::Draft;
use crate::model::names;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::annotation;
use crate::records::{bootstrap_record, origin, staging};

pub(super) fn is_possible(draft: &Draft<'_>) -> Vec<Refusal> {
    let database = &draft.snapshot.database;
    let requested = draft.spec.restore_from.as_ref();
    let Some(from) = requested.or_else(|| origin::unfinished(database)) else {
        return vec![];
    };
    // `restoreFrom` no longer applies once it was carried out or an in-place restore superseded it.
    let restored = annotation(database, labels::RESTORED_CLUSTER);
    if origin::in_place(database).is_some() || restored == Some(&draft.identity.cluster_uid) {
        return vec![];
    }
    let (class, backup) = (&draft.spec.class_name, draft.image.manifest.backup.as_ref());
    let problem = if staging::target(database).is_some()
        && staging::target_secret(draft.snapshot).is_none()
    {
        "this temporary Database was created for an in-place restore that is no longer \
         running. Delete it"
            .to_owned()
    } else if requested.is_some()
        && Some(&draft.identity.cluster_uid) != database.metadata.uid.as_ref()
    {
        format!(
            "spec.restoreFrom: data from an earlier Database with this name still exists. To adopt that \
             data, remove the field. To restore, choose another name, or first delete the earlier \
             Database's claims and Secret {}",
            names::cluster_secret(&database.name_any())
        )
    } else if backup.is_none() {
        format!("spec.restoreFrom: the image of class {class} cannot restore backups")
    } else if from.volume_snapshot_name.is_some() && !draft.image.manifest.has_volume_snapshots() {
        format!(
            "spec.restoreFrom.volumeSnapshotName: the image of class {class} cannot restore \
             volume snapshots"
        )
    } else if !draft.image.manifest.restores_running()
        && !bootstrap_member::bootstraps(draft, draft.image.manifest.bound_component())
    {
        "spec.restoreFrom: a backup cannot be restored into a Database with these components; \
         remove the separate voters (members that store no data) from spec.components"
            .to_owned()
    } else if from.target_position.is_some() && from.backup_name.is_none() {
        "spec.restoreFrom.targetPosition: this field requires backupName; set backupName to a backup that ended before this position"
            .to_owned()
    } else if from.target_position.is_some() && !restores_positions(&draft.image.manifest) {
        format!(
            "spec.restoreFrom.targetPosition: the image of class {class} cannot restore to a log position"
        )
    } else if from.mask_statements.is_some() && backup.is_some_and(|backup| backup.masks.is_none())
    {
        format!(
            "spec.restoreFrom.maskStatements: the image of class {class} does not support masking"
        )
    } else {
        return vec![];
    };
    vec![refuse(Reason::RestoreRefused, problem)]
}

/// Settings can decide which data a masking image sees. The check after masking must run with the
/// same ones, or it could miss data that was hidden from the image.
pub(super) fn masking_keeps_settings(draft: &Draft<'_>) -> Vec<Refusal> {
    let database = &draft.snapshot.database;
    let is_masking = origin::unfinished(database).is_some_and(|it| it.mask_name.is_some())
        && !origin::is_loading(database)
        && bootstrap_record::was_never_open(draft.snapshot, &draft.image.manifest);
    let settings = |spec: &DatabaseSpec| {
        let components = spec.components.iter().filter(|it| !it.config.is_empty());
        let components: Vec<_> = components
            .map(|it| (it.name.clone(), it.config.clone()))
            .collect();
        (spec.config.clone(), components)
    };
    let accepted = database.accepted_spec();
    if !is_masking || accepted.is_none_or(|it| settings(it) == settings(draft.spec)) {
        return vec![];
    }
    let message = "spec.config: settings cannot change until the copy is masked and checked. Revert \
                   the edit, or create the copy again with the new settings";
    vec![refuse(Reason::RestoreRefused, message)]
}

fn restores_positions(manifest: &Manifest) -> bool {
    manifest
        .backup
        .as_ref()
        .is_some_and(|it| it.spool.is_some())
        && backlot_standard::covers(&manifest.standard, "0.12")
}
