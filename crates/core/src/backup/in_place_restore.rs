//! In-place restores. A DatabaseOperation creates a [staging Database](crate::records::staging),
//! waits until its data is verified, then requests the switch that [`crate::backup::cutover`]
//! performs.
//!
//! Invariants:
//! - No member stops before the restored cluster is complete and verified.
//! - An operation switches once, and only on the cluster that it names.

use backlot_api::Reason;
use backlot_api::database::{ChangePolicy, DeletionPolicy};
use backlot_api::import::{ImportFrom, ImportMode};
use backlot_api::labels::{self, CLUSTER_UID};
use backlot_api::operation::Restore;
use backlot_api::protection::{InPlace, ProtectionStatus};
use backlot_api::upgrade::{BlueGreen, UpgradeStrategy};
use backlot_api::{Database, DatabaseOperation, DatabaseSpec};
use kube::{Resource as _, ResourceExt as _};

use super::{
    BackupAction, Facts, REQUEUE_BUSY, Step, Subject, execution, is_unfinished, mover, preflight,
    seconds_between, volume_snapshots,
};
use crate::backup::cutover;
use crate::lifecycle::{stopping, validate};
use crate::model::conditions::Conditions as _;
use crate::model::operation_status;
use crate::model::operation_status::OperationProgress::{self, Complete, Refused, Waits};
use crate::model::quantity::format_bytes;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{Counterpart, ImageFacts};
use crate::planning::build::password_key;
use crate::records::link_record::LinkRecord;
use crate::records::{import_record, origin, staging};

/// Seconds within which an in-place restore must create its temporary Database. Users would not
/// expect the restore to start later.
const START_TIMEOUT: i64 = 300;
/// Seconds for which the temporary Database of an in-place restore may be degraded before the
/// restore fails.
const DEGRADED_TIMEOUT: i64 = 1800;

/// Advances the Database's in-place restore operations. Returns whether new backups must wait for a
/// restore.
pub(super) fn advance(facts: &Facts<'_>, subject: Option<Subject<'_>>, step: &mut Step) -> bool {
    let database = facts.snapshot.map(|snapshot| &snapshot.database);
    let is_switching = database.and_then(origin::pending_switch).is_some();
    let subject = subject.filter(|_| !is_switching);
    let mut open: Vec<_> = facts.operations.iter().filter(|it| !it.is_over()).collect();
    // Newest first, because a newer operation may correct an older one.
    open.sort_by_key(|it| std::cmp::Reverse((it.creation_timestamp(), it.name_any())));
    let mut active: Option<&DatabaseOperation> = None;
    for operation in open {
        let Some(restore) = &operation.spec.restore else {
            continue;
        };
        let state = match (settled(facts, operation), subject, active) {
            (Some(state), ..) => state,
            (None, None, _) if has_started(operation) => continue,
            (None, None, _) => Waits(
                Reason::NotObserved,
                format!(
                    "spec.databaseName: Database {} does not exist or cannot be restored now. Check the name and the Database's conditions",
                    operation.spec.database_name
                ),
            ),
            (None, Some(_), Some(newer)) => Refused(
                Reason::Superseded,
                format!(
                    "this restore was superseded by databaseoperation/{}",
                    newer.name_any()
                ),
            ),
            (None, Some(subject), None) if import_record::is_unfinished(subject.snapshot) => {
                Refused(
                    Reason::RestoreRefused,
                    "the Database's import has not completed. Restore into a new Database"
                        .to_owned(),
                )
            }
            (None, Some(subject), None) => {
                let state = stage(facts, subject, operation, restore, step);
                active = state.is_ok().then_some(operation);
                state.unwrap_or_else(|it| {
                    // Restore errors name the Database field, so rewrite it to the operation field.
                    let message = it.message.replace("spec.restoreFrom", "spec.restore.from");
                    Refused(
                        it.reason,
                        format!("{message}. The Database was not changed"),
                    )
                })
            }
        };
        let mut updated = DatabaseOperation::clone(operation);
        let status = updated.status.get_or_insert_default();
        // Restores are never queued.
        status.start_time = operation.creation_timestamp();
        operation_status::update_status(status, state, operation, &facts.now.into());
        if updated.status != operation.status {
            step.actions
                .push(BackupAction::UpdateOperationStatus(Box::new(updated)));
        }
        step.requeue_after = Some(REQUEUE_BUSY);
    }
    if let Some(subject) = subject {
        let upgrade = staging::blue_green(subject.database()).filter(|_| active.is_none());
        let needed = active.and_then(|it| it.metadata.uid.as_deref());
        clean_up(subject, needed.or(upgrade.map(|it| &*it.id)), step);
        stage_upgrade(subject, upgrade, step);
    }
    // Only one write of the status can succeed. A running backup continues meanwhile.
    let writes_status = step
        .actions
        .iter()
        .any(|action| matches!(action, BackupAction::UpdateDatabaseStatus(_)));
    if writes_status {
        step.job = facts.mover.and_then(mover::job_of).map(str::to_owned);
    }
    is_switching || writes_status
}

/// Whether an in-place restore has started, that is, the operator has seen the temporary Database
/// into which it restores.
fn has_started(operation: &DatabaseOperation) -> bool {
    let complete = operation.find_condition("Complete");
    complete.is_some_and(|it| it.reason == Reason::Restoring)
}

/// Returns the progress of an in-place restore that no longer needs its temporary Database, because
/// it has switched to the restored data or cannot continue.
fn settled(facts: &Facts<'_>, operation: &DatabaseOperation) -> Option<OperationProgress> {
    let database = facts.snapshot.map(|snapshot| &snapshot.database);
    let switch = database.and_then(origin::in_place);
    let switch = switch.filter(|it| Some(&it.operation) == operation.metadata.uid.as_ref());
    if let Some((
        database,
        InPlace {
            replaces,
            summary: restored,
            ..
        },
    )) = database.zip(switch)
    {
        let ready = database.find_condition("Ready");
        let is_up = ready.is_some_and(|it| {
            it.status == "True"
                || it.reason == Reason::WritesBlocked
                || it.reason == Reason::ForeignEndpoints
        }) || stopping::is_stopped(database);
        return Some(if is_up && origin::pending_switch(database).is_none() {
            Complete(format!(
                "{restored}. The volume claims and Secret from before the restore are kept \
                 and have the label {CLUSTER_UID}={replaces}"
            ))
        } else {
            Waits(
                Reason::Restoring,
                format!("switching to the restored data: {}", summary(database)),
            )
        });
    }
    if has_started(operation) {
        let Some(database) = database else {
            let message = "the Database was deleted before the restore finished";
            return Some(Refused(Reason::RestoreFailed, message.to_owned()));
        };
        // A later restore has overwritten the record of this operation's switch.
        let replaces = &operation.spec.restore.as_ref()?.cluster_uid;
        return (origin::cluster_uid(database)? != replaces).then(|| {
            let message = format!(
                "the Database's data was replaced again before this restore completed. Retained \
                 volume claims from before this restore have the label {CLUSTER_UID}={replaces}"
            );
            Refused(Reason::Superseded, message)
        });
    }
    (seconds_between(operation.creation_timestamp()?.0, facts.now) > START_TIMEOUT).then(|| {
        let last = operation.find_condition("Complete");
        let why = last.map_or("no progress was recorded", |it| &it.message);
        Refused(
            Reason::RestoreRefused,
            format!("the restore was not started within {START_TIMEOUT} seconds: {why}"),
        )
    })
}

fn summary(database: &Database) -> &str {
    let status = database.status.as_ref();
    status
        .and_then(|it| it.summary.as_deref())
        .unwrap_or("starting")
}

fn write_status(subject: Subject<'_>, step: &mut Step, change: impl FnOnce(&mut ProtectionStatus)) {
    let mut database = subject.database().clone();
    change(
        database
            .status
            .get_or_insert_default()
            .backup
            .get_or_insert_default(),
    );
    step.actions
        .push(BackupAction::UpdateDatabaseStatus(Box::new(database)));
}

/// Deletes the temporary Database of an in-place restore once no operation needs it. Then removes
/// its name from the target Database's status.
fn clean_up(subject: Subject<'_>, needed: Option<&str>, step: &mut Step) {
    if let Some(Counterpart { database, .. }) = staging::of(subject.snapshot) {
        step.requeue_after = Some(REQUEUE_BUSY);
        if staging::operation(database) != needed && database.metadata.deletion_timestamp.is_none()
        {
            step.actions
                .push(BackupAction::DeleteTemporaryDatabase(Box::new(
                    Database::clone(database),
                )));
        }
    } else if needed.is_none() && staging::is_announced(subject.database()) {
        write_status(subject, step, |it| it.staging_database = None);
    }
}

/// Creates the temporary Database into which an in-place restore loads the backup, or reports its
/// progress if it exists.
fn stage(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    operation: &DatabaseOperation,
    restore: &Restore,
    step: &mut Step,
) -> Result<OperationProgress, Refusal> {
    let name = staging::name(subject.database());
    let existing = staging::of(subject.snapshot);
    let own = existing.filter(|it| {
        staging::operation(&it.database) == operation.metadata.uid.as_deref()
            && it.database.metadata.deletion_timestamp.is_none()
    });
    if let Some(staged) = own {
        return track_staging(facts, subject, restore, staged, step);
    }
    if has_started(operation) {
        return Err(refuse(
            Reason::RestoreFailed,
            format!("the staging Database {name} was deleted before the restore into it finished"),
        ));
    }
    if let Some(message) = pending_inspection(subject) {
        return Ok(Waits(Reason::Starting, message));
    }
    check_preconditions(subject, restore)?;
    facts.store_access.source(&restore.from)?;
    if let Err(refusal) = volume_snapshots::chosen(facts, subject, &restore.from, step) {
        // Snapshots are only watched from now on.
        return match facts.volume_snapshots {
            Some(_) => Err(refusal),
            None => Ok(Waits(Reason::Starting, refusal.message)),
        };
    }
    let spec = DatabaseSpec {
        restore_from: Some(restore.from.clone()),
        ..staging_spec(subject, &subject.database().spec)
    };
    create(subject, &operation.uid().unwrap_or_default(), spec, step);
    Ok(Waits(
        Reason::Starting,
        format!(
            "creating the staging Database {name}, a temporary Database into which the backup \
             is restored"
        ),
    ))
}

/// Reports the progress of an in-place restore into its temporary Database. Requests the switch to
/// the restored data once that Database is ready.
fn track_staging(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    restore: &Restore,
    staged: &Counterpart,
    step: &mut Step,
) -> Result<OperationProgress, Refusal> {
    let database = &*staged.database;
    let (name, progress) = (database.name_any(), summary(database));
    let restored = origin::restored_condition(database);
    let outcome = restored.map(|it| it.message.clone()).unwrap_or_default();
    for reason in [Reason::RestoreFailed, Reason::VerificationFailed] {
        if restored.is_some_and(|it| it.reason == reason) {
            return Err(refuse(reason, outcome));
        }
    }
    // A retry keeps the Database degraded until shortly after it has succeeded.
    let backup = database.status.as_ref().and_then(|it| it.backup.as_ref());
    let progressed_at = backup.and_then(|it| Some(it.last_restore_progress_time.as_ref()?.0));
    let is_stuck = database.true_condition("Degraded").is_some_and(|it| {
        let since = it
            .last_transition_time
            .0
            .max(progressed_at.unwrap_or_default());
        seconds_between(since, facts.now) > DEGRADED_TIMEOUT
            // Retries have their own limit.
            && restored.is_none_or(|it| it.reason != Reason::RestoreRetrying)
    });
    if is_stuck || database.is_spec_refused() {
        return Err(refuse(
            Reason::RestoreFailed,
            format!("the restore failed in the staging Database {name}: {progress}"),
        ));
    }
    if !cutover::can_switch_to(staged) {
        return Ok(Waits(
            Reason::Restoring,
            format!("restoring into the staging Database {name}: {progress}"),
        ));
    }
    if let Some(message) = pending_inspection(subject) {
        return Ok(Waits(Reason::Restoring, message));
    }
    check_preconditions(subject, restore)?;
    if !is_compatible(subject, staged) {
        let message = "the Database's version or one of its passwords changed during the restore; \
            create another DatabaseOperation";
        return Err(refuse(Reason::RestoreRefused, message));
    }
    if let Some(obstacle) = cutover::unstoppable_pod(subject.snapshot, &restore.cluster_uid) {
        return Ok(Waits(
            Reason::Restoring,
            format!(
                "the switch to the restored data is waiting: {}",
                obstacle.message
            ),
        ));
    }
    if is_backing_up(facts) {
        let message = "the switch to the restored data is waiting for a running backup to finish; to cancel that backup and switch now, delete its DatabaseBackup";
        return Ok(Waits(Reason::Restoring, message.to_owned()));
    }
    write_status(subject, step, |status| {
        status.in_place = Some(InPlace {
            operation: staging::operation(database).unwrap_or_default().to_owned(),
            cluster_uid: database.uid().unwrap_or_default(),
            replaces: restore.cluster_uid.clone(),
            upgrade: false,
            summary: outcome,
            start_time: Some(facts.now.into()),
        });
    });
    Ok(Waits(
        Reason::Restoring,
        "switching to the restored data".to_owned(),
    ))
}

/// Whether the temporary Database of an in-place restore has the same version and generated
/// passwords as the Database whose data it replaces.
fn is_compatible(subject: Subject<'_>, staged: &Counterpart) -> bool {
    let desired = subject.desired;
    let keys = desired
        .manifest
        .secrets
        .iter()
        .map(|it| password_key(&it.name));
    staged.database.spec.version.as_ref() == Some(&desired.class_version)
        && staging::has_same_passwords(subject.snapshot, staged, keys)
}

/// Whether a backup of the Database is in progress. It may be the last backup of the data that an
/// in-place restore is about to replace.
fn is_backing_up(facts: &Facts<'_>) -> bool {
    let is_unfinished = facts.backups.iter().any(|backup| is_unfinished(backup));
    let job = facts.mover.and_then(mover::job_of);
    is_unfinished && job.is_some_and(|job| job.starts_with("backup-"))
}

/// Derives the spec of a staging Database from its target's, without backups or external access.
fn staging_spec(subject: Subject<'_>, target: &DatabaseSpec) -> DatabaseSpec {
    let desired = subject.desired;
    let mut spec = DatabaseSpec {
        version: Some(desired.class_version.clone()),
        exposure: None,
        changes: ChangePolicy::default(),
        stopped: false,
        deletion_policy: DeletionPolicy::Delete,
        backup: None,
        import_from: None,
        restore_from: None,
        paused: false,
        ..target.clone()
    };
    if desired.growth.is_some() {
        let data = spec.component_or_insert(desired.manifest.bound_component());
        data.storage.size = Some(
            format_bytes(preflight::volume_bytes(subject))
                .as_str()
                .into(),
        );
    }
    spec
}

/// Creates the staging Database of a blue/green upgrade.
fn stage_upgrade(subject: Subject<'_>, upgrade: Option<&BlueGreen>, step: &mut Step) {
    let spec = &subject.database().spec;
    // The status write that starts the upgrade does not wake this controller.
    if spec.changes.upgrade_strategy == Some(UpgradeStrategy::BlueGreen)
        && spec
            .version
            .iter()
            .any(|it| *it != subject.desired.class_version)
    {
        step.requeue_after = Some(REQUEUE_BUSY);
    }
    if let Some((upgrade, target)) = upgrade.zip(validate::blue_green_target(subject.snapshot)) {
        let spec = upgrade_spec(subject, &target.class_version);
        create(subject, &upgrade.id, spec, step);
    }
}

/// The spec of a blue/green upgrade's staging Database.
fn upgrade_spec(subject: Subject<'_>, version: &str) -> DatabaseSpec {
    let database = subject.database();
    let accepted = database.accepted_spec();
    // A live import needs the default durability, which two members cannot provide. The target's
    // own values apply again after the switch.
    let mut spec = DatabaseSpec {
        durability: None,
        version: Some(version.to_owned()),
        import_from: Some(Box::new(ImportFrom {
            database_name: Some(database.name_any()),
            mode: Some(ImportMode::Live),
            ..ImportFrom::default()
        })),
        ..staging_spec(subject, accepted.unwrap_or(&database.spec))
    };
    if let Some(data) = preflight::data_component(subject.desired).filter(|it| it.members == 2) {
        spec.component_or_insert(&data.declared.name).members = Some(3);
    }
    spec
}

/// Announces a staging Database in its target's status, and then creates it unless one exists.
fn create(subject: Subject<'_>, operation: &str, spec: DatabaseSpec, step: &mut Step) {
    let (target, desired) = (subject.database(), subject.desired);
    let name = staging::name(target);
    if !staging::is_announced(target) {
        return write_status(subject, step, |it| it.staging_database = Some(name));
    }
    if staging::of(subject.snapshot).is_some() {
        return;
    }
    let mut database = Database::new(&name, spec);
    database.metadata.namespace = Some(desired.namespace.clone());
    database
        .labels_mut()
        .insert(labels::VERIFIES.to_owned(), desired.name.clone());
    database
        .annotations_mut()
        .insert(labels::RESTORE_OPERATION.to_owned(), operation.to_owned());
    database
        .owner_references_mut()
        .extend(target.owner_ref(&()));
    step.actions
        .push(BackupAction::CreateTemporaryDatabase(Box::new(database)));
}

/// Describes a running inspection of the image. It follows each edit of the class and ends by
/// itself, so it is no reason to refuse a restore.
fn pending_inspection(subject: Subject<'_>) -> Option<String> {
    match &subject.snapshot.image {
        ImageFacts::Refused {
            reason: Reason::ImageNotInspected,
            message,
        } => Some(format!("the restore is waiting: {message}")),
        _ => None,
    }
}

fn check_preconditions(subject: Subject<'_>, restore: &Restore) -> Result<(), Refusal> {
    let Restore {
        from,
        cluster_uid: replaces,
        ..
    } = restore;
    let (snapshot, desired) = (subject.snapshot, subject.desired);
    execution::method(subject)?;
    preflight::check_topology(desired)
        .map_err(|why| refuse(Reason::RestoreRefused, why.to_string()))?;
    // New members are created from the current spec and class.
    let validation = validate::validate(snapshot);
    let origin = snapshot.database.spec.restore_from.as_ref();
    let backup = desired.manifest.backup.as_ref();
    let needs_client_restart = backup.is_some_and(|it| it.restore_needs_client_restart);
    let why = if *replaces != desired.cluster_uid {
        "spec.restore.clusterUid is not the Database's status.clusterUid; another restore may \
         already have replaced the data"
    } else if staging::target(&snapshot.database).is_some() {
        "spec.databaseName is the staging Database of another restore; name the \
         Database that is being restored instead"
    } else if LinkRecord::from_snapshot(snapshot).is_some_and(|it| !it.has_ended()) {
        "the Database is linked to another Database for replication; end the link first, or \
         restore into a new Database"
    } else if subject.awaits_conversion() || staging::blue_green(&snapshot.database).is_some() {
        "a major upgrade of the Database is pending; set spec.version back first, or restore into \
         a new Database"
    } else if validation.held.is_some() {
        "the Database has a pending plan (an unapproved spec change), which the restored \
         members would apply; approve the plan or revert the edit"
    } else if !matches!(snapshot.image, ImageFacts::Usable(_)) || !validation.refusals.is_empty() {
        "the Database's spec is refused, or its class no longer offers its version; see the Database's conditions for the cause"
    } else if origin.is_some_and(|it| it.mask_name.is_some()) {
        "the Database is a masked copy and must stay masked; restore into a new Database"
    } else if from.mask_statements.is_some() || from.mask_name.is_some() {
        "spec.restore.from: an in-place restore cannot apply a mask; restore into a new Database"
    } else if desired.paused || snapshot.objects.secret.is_none() {
        "an in-place restore requires an unpaused Database and its cluster Secret. Check that spec.paused is not set on the Database and that the Secret exists"
    } else if needs_client_restart && restore.acknowledge_client_restart != Some(true) {
        "running clients of this engine can stop working after an in-place restore; create a DatabaseOperation with \
         spec.restore.acknowledgeClientRestart: true, and restart the applications when it is complete"
    } else {
        return Ok(());
    };
    Err(refuse(Reason::RestoreRefused, why))
}
