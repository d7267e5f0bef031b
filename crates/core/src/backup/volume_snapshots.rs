//! Backups that are VolumeSnapshots of the leader's volume (SPEC §5.6). The VolumeSnapshots are the
//! source of truth, and DatabaseBackups reflect them.
//!
//! Invariants:
//! - A snapshot is valid only if its member was the leader until the snapshot was cut. Any other
//!   member may have been in the middle of copying data.
//! - A valid snapshot is deleted only if it is scheduled, exceeds the retention count and is not
//!   needed by a pending restore.

use backlot_api::Reason;
use backlot_api::backup::BackupResult;
use backlot_api::protection::{RestoreFrom, Volume, VolumeSnapshots};
use backlot_api::volume_snapshot::{Content, Source, VolumeSnapshotSpec};
use backlot_api::{DatabaseBackup, Shared, VolumeSnapshot, labels};
use backlot_standard::backup::Consistency;
use backlot_standard::status::MemberStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::execution::{State, is_running, record};
use super::{
    BackupAction, Facts, REQUEUE_BUSY, Step, Subject, backup_result, conditions_of, creation_time,
    find, is_unfinished, schedule, seconds_between,
};
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{belongs_to, label};
use crate::model::{names, quantity};
use crate::network::routes;

/// Seconds within which the storage driver must capture a volume snapshot.
const CUT_TIMEOUT_SECONDS: i64 = 600;
/// Seconds until a snapshot must be ready. Drivers may upload it to remote storage.
const READY_TIMEOUT_SECONDS: i64 = 86_400;
/// Maximum number of VolumeSnapshots per Database.
const MAX_SNAPSHOTS: usize = 100;
/// Seconds by which the clocks of operator and members may differ.
const CLOCK_SKEW_SECONDS: i64 = 5;
const NOT_LISTED_MESSAGE: &str =
    "VolumeSnapshots cannot be listed; check that a snapshot controller is installed";

fn settings(subject: Subject<'_>) -> Option<&VolumeSnapshots> {
    subject.settings?.policy.volume_snapshots.as_ref()
}

fn check_supported(subject: Subject<'_>) -> Result<(), Refusal> {
    let class = &subject.desired.class;
    let refusal = || {
        refuse(
            Reason::BackupUnsupported,
            format!("the image of class {class} does not support volume snapshots"),
        )
    };
    subject
        .desired
        .manifest
        .has_volume_snapshots()
        .then_some(())
        .ok_or_else(refusal)
}

/// Returns the volume snapshot backups of the Database's current cluster UID, oldest first.
fn own<'a>(facts: &Facts<'a>, subject: Subject<'_>) -> Vec<&'a Shared<DatabaseBackup>> {
    let uid = Some(&subject.desired.cluster_uid);
    let is_own = |it: &&Shared<DatabaseBackup>| {
        it.status.as_ref().and_then(|it| it.cluster_uid.as_ref()) == uid
    };
    let mut own: Vec<_> = facts.backups.iter().filter(is_own).collect();
    own.sort_by_key(|backup| creation_time(backup));
    own
}

fn named<'a>(facts: &Facts<'a>, name: &str) -> Option<&'a Shared<VolumeSnapshot>> {
    facts
        .volume_snapshots?
        .iter()
        .find(|it| it.name_any() == name)
}

/// Advances unfinished volume snapshot backups. Deletes VolumeSnapshots that can never become
/// valid, and DatabaseBackups whose VolumeSnapshot is gone.
pub(super) fn finish(facts: &Facts<'_>, subject: Subject<'_>, step: &mut Step) {
    step.needs_volume_snapshots |= !facts.backups.is_empty();
    for backup in facts.backups {
        if is_unfinished(backup) {
            advance_backup(facts, subject, backup, step);
        } else if backup_result(backup).is_some()
            && facts.volume_snapshots.is_some()
            && named(facts, &backup.name_any()).is_none()
        {
            step.actions
                .push(BackupAction::DeleteBackupResource(backup.clone()));
        }
    }
    step.actions.extend(
        abandoned(facts, subject)
            .cloned()
            .map(BackupAction::DeleteVolumeSnapshot),
    );
}

pub(super) fn advance(facts: &Facts<'_>, subject: Subject<'_>, step: &mut Step) {
    finish(facts, subject, step);
    let Some(settings) = settings(subject).filter(|_| check_supported(subject).is_ok()) else {
        return;
    };
    let own = own(facts, subject);
    let may_begin = subject.is_ready() || own.iter().any(|it| backup_result(it).is_some());
    let is_offered = facts
        .store_access
        .snapshot_class(&settings.volume_snapshot_class_name)
        .is_ok();
    // A manual backup may wait for a long time, and must not block the schedule.
    let mut scheduled = facts.backups.to_vec();
    scheduled.retain(|it| label(it, labels::SCHEDULED).is_some());
    let of_schedule = Facts {
        backups: &scheduled,
        ..*facts
    };
    step.actions.extend(schedule::prune_failed_backups(&own));
    if schedule::is_due(&of_schedule, subject, &own, &settings.schedule, false)
        && may_begin
        && is_offered
    {
        schedule::create_backup(
            facts,
            subject,
            Some(&settings.volume_snapshot_class_name),
            false,
            step,
        );
    }
    let is_scheduled = |it: &&Shared<VolumeSnapshot>| {
        belongs_to(*it, &subject.desired.cluster_uid)
            && label(*it, labels::SCHEDULED).is_some()
            && it.moment().is_some()
    };
    let all = facts.volume_snapshots.unwrap_or_default();
    let mut valid: Vec<_> = all.iter().filter(is_scheduled).collect();
    valid.sort_by_key(|it| std::cmp::Reverse(it.cut_by()));
    // Delete one per step, so that failing deletions do not crowd out other actions.
    let mut old = valid.into_iter().skip(settings.retention_count as usize);
    let old = old.rfind(|it| !facts.snapshots_in_use.contains(&it.name_any()));
    step.actions
        .extend(old.cloned().map(BackupAction::DeleteVolumeSnapshot));
}

/// Finds a snapshot that can never become valid, because its DatabaseBackup failed or was deleted
/// before the storage driver captured the volume.
fn abandoned<'a>(facts: &Facts<'a>, subject: Subject<'_>) -> Option<&'a Shared<VolumeSnapshot>> {
    facts.volume_snapshots?.iter().find(|it| {
        let backup = facts
            .backups
            .iter()
            .find(|backup| backup.name_any() == it.name_any());
        label(*it, labels::DATABASE) == Some(&subject.desired.name)
            // A snapshot that has lost all its annotations may have been valid.
            && it.content().is_some()
            && it.cut_by().is_none()
            && it.metadata.deletion_timestamp.is_none()
            && it
                .creation_timestamp()
                .is_some_and(|creation_time| seconds_between(creation_time.0, facts.now) > CUT_TIMEOUT_SECONDS)
            && backup.is_none_or(|backup| !is_unfinished(backup) && backup_result(backup).is_none())
    })
}

fn advance_backup(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    backup: &DatabaseBackup,
    step: &mut Step,
) {
    step.requeue_after = Some(REQUEUE_BUSY);
    let mut status = backup.status.clone().unwrap_or_default();
    let uid = status
        .cluster_uid
        .get_or_insert(subject.desired.cluster_uid.clone());
    let mut actions = vec![];
    let state = if *uid == subject.desired.cluster_uid {
        check_supported(subject).and_then(|()| match named(facts, &backup.name_any()) {
            Some(snapshot) => track_snapshot(
                facts,
                subject,
                (backup, snapshot),
                &mut status.result,
                &mut actions,
            ),
            None => create_snapshot(facts, subject, backup, &mut actions),
        })
    } else {
        Err(refuse(
            Reason::DatabaseNotFound,
            "the Database was deleted and re-created after this backup started",
        ))
    };
    record(
        facts,
        backup,
        status,
        &state.unwrap_or_else(State::Failed),
        step,
    );
    step.actions.extend(actions);
}

/// Returns the message of a DatabaseBackup's `Complete` condition.
fn last_message(backup: &DatabaseBackup) -> String {
    let complete = find(conditions_of(backup), "Complete");
    complete.map_or("the DatabaseBackup has no status yet".to_owned(), |it| {
        it.message.clone()
    })
}

fn create_snapshot(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    backup: &DatabaseBackup,
    actions: &mut Vec<BackupAction>,
) -> Result<State, Refusal> {
    if seconds_between(creation_time(backup), facts.now) > CUT_TIMEOUT_SECONDS {
        return Err(refuse(
            Reason::BackupFailed,
            format!("the volume snapshot timed out: {}", last_message(backup)),
        ));
    }
    let (desired, class) = (
        subject.desired,
        backup
            .spec
            .volume_snapshot_class_name
            .clone()
            .unwrap_or_default(),
    );
    facts.store_access.snapshot_class(&class)?;
    is_running(subject)?;
    let all = facts.volume_snapshots.unwrap_or_default().iter();
    if all
        .filter(|it| label(*it, labels::DATABASE) == Some(&desired.name))
        .count()
        >= MAX_SNAPSHOTS
    {
        return Err(refuse(
            Reason::BackupFailed,
            format!(
                "the Database has {MAX_SNAPSHOTS} VolumeSnapshots, which is the limit; delete \
                 some before taking another"
            ),
        ));
    }
    let is_ready =
        |leader: &&MemberStatus| subject.ready_members().any(|it| it.member == leader.member);
    let why = match routes::leader(subject.snapshot, desired).filter(is_ready) {
        _ if facts.volume_snapshots.is_none() => NOT_LISTED_MESSAGE.to_owned(),
        None => {
            "no leader is ready, and a volume snapshot must be taken from the leader".to_owned()
        }
        Some(leader) => {
            let claims = names::claims(&desired.manifest, &leader.member);
            let spec = VolumeSnapshotSpec {
                volume_snapshot_class_name: class,
                source: Source {
                    persistent_volume_claim_name: claims.into_values().next().unwrap_or_default(),
                },
            };
            let mut snapshot = VolumeSnapshot::new(&backup.name_any(), spec);
            snapshot.metadata.namespace = Some(desired.namespace.clone());
            let scheduled = label(backup, labels::SCHEDULED).map(|it| (labels::SCHEDULED, it));
            let all = [
                (labels::MANAGED_BY, labels::MANAGED_BY_VALUE),
                (labels::DATABASE, &desired.name),
                (labels::CLUSTER_UID, &desired.cluster_uid),
            ];
            let all = all.into_iter().chain(scheduled);
            snapshot
                .labels_mut()
                .extend(all.map(|(key, value)| (key.into(), value.into())));
            let content = serde_json::json!(content(subject, backup, leader)).to_string();
            snapshot
                .annotations_mut()
                .insert(labels::CONTENT.into(), content);
            actions.push(BackupAction::CreateVolumeSnapshot(Box::new(snapshot)));
            "waiting for the VolumeSnapshot to be created".to_owned()
        }
    };
    Ok(State::Open(Reason::Waiting, why))
}

fn content(subject: Subject<'_>, backup: &DatabaseBackup, leader: &MemberStatus) -> Content {
    Content {
        backup: backup.uid().unwrap_or_default(),
        engine: subject.desired.manifest.engine.clone(),
        version: subject.version(),
        member: leader.member.clone(),
        term: leader.role.as_ref().and_then(|role| role.term),
        incarnation: leader.incarnation.clone(),
        has_log: leader.log.is_some(),
    }
}

/// Tracks an existing VolumeSnapshot. An invalid snapshot is deleted; the backup then starts again
/// or times out.
fn track_snapshot(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    (backup, snapshot): (&DatabaseBackup, &Shared<VolumeSnapshot>),
    taken: &mut Option<BackupResult>,
    actions: &mut Vec<BackupAction>,
) -> Result<State, Refusal> {
    let content = snapshot
        .content()
        .filter(|it| Some(&it.backup) == backup.metadata.uid.as_ref());
    let name_conflict = || {
        refuse(
            Reason::NameConflict,
            "a VolumeSnapshot with this name belongs to another DatabaseBackup; choose another \
             name",
        )
    };
    let content = content.ok_or_else(name_conflict)?;
    if snapshot.metadata.deletion_timestamp.is_some() {
        return match State::Open(Reason::Waiting, last_message(backup)) {
            waits if seconds_between(creation_time(backup), facts.now) <= CUT_TIMEOUT_SECONDS => {
                Ok(waits)
            }
            _ => create_snapshot(facts, subject, backup, actions),
        };
    }
    if let Some(moment) = snapshot.moment() {
        *taken = Some(BackupResult {
            snapshot: snapshot.name_any(),
            member: content.member.clone(),
            start_time: moment.clone(),
            completion_time: Time(facts.now),
            bytes: size(snapshot),
            stored_bytes: 0,
            consistency: Consistency::Exact,
            version: Some(content.version.clone()),
            position: None,
            log_from: None,
            restore_space: None,
        });
        return Ok(State::Complete(format!(
            "took a volume snapshot of {} at {}",
            content.member, moment.0
        )));
    }
    let status = snapshot.status.clone().unwrap_or_default();
    let leader =
        routes::leader(subject.snapshot, subject.desired).filter(|_| snapshot.cut_by().is_none());
    let is_same = leader.map(|it| {
        let term = it.role.as_ref().and_then(|role| role.term);
        (&it.member, term, &it.incarnation) == (&content.member, content.term, &content.incarnation)
    });
    let (has_changed, timeout) = (
        is_same == Some(false),
        snapshot
            .cut_by()
            .map_or(CUT_TIMEOUT_SECONDS, |_| READY_TIMEOUT_SECONDS),
    );
    if is_same == Some(true) && status.creation_time.is_some() {
        actions.push(BackupAction::MarkVolumeSnapshotCut(
            snapshot.clone(),
            facts.now,
        ));
    } else if has_changed || seconds_between(creation_time(backup), facts.now) > timeout {
        actions.push(BackupAction::DeleteVolumeSnapshot(snapshot.clone()));
    }
    Ok(match status.error {
        _ if has_changed => State::Open(
            Reason::Waiting,
            "the leader has changed during the volume snapshot, so the snapshot is discarded"
                .to_owned(),
        ),
        Some(error) => State::Open(Reason::Waiting, error.message),
        None => State::Open(
            Reason::Running,
            "the storage driver is taking the snapshot".to_owned(),
        ),
    })
}

fn size(snapshot: &VolumeSnapshot) -> u64 {
    let size = snapshot
        .status
        .as_ref()
        .and_then(|it| it.restore_size.as_ref());
    size.and_then(quantity::bytes).unwrap_or_default()
}

/// Returns the time of the newest complete volume snapshot.
pub(super) fn last(facts: &Facts<'_>, subject: Subject<'_>) -> Option<Time> {
    let own = own(facts, subject).into_iter();
    own.filter_map(|backup| Some(backup_result(backup)?.start_time.clone()))
        .max()
}

/// Fails if scheduled snapshots are misconfigured, failing or overdue.
pub(super) fn verdict(facts: &Facts<'_>, subject: Subject<'_>) -> Result<(), Refusal> {
    let Some(settings) = settings(subject) else {
        return Ok(());
    };
    if let Err(refusal) = check_supported(subject) {
        // An inherited policy applies to all engines, so only an explicit setting is an error.
        return subject
            .database()
            .spec
            .backup
            .as_ref()
            .map_or(Ok(()), |_| Err(refusal));
    }
    facts
        .store_access
        .snapshot_class(&settings.volume_snapshot_class_name)?;
    let own = own(facts, subject);
    let mut scheduled = own
        .iter()
        .filter(|it| label(**it, labels::SCHEDULED).is_some());
    let newest = scheduled.clone().next_back();
    let due = schedule::next(
        subject,
        &settings.schedule,
        newest.map_or(facts.now, |it| creation_time(it)),
    )?;
    if let Some(failed) = scheduled
        .rfind(|it| !is_unfinished(it))
        .filter(|it| backup_result(it).is_none())
    {
        return Err(refuse(
            Reason::BackupFailed,
            format!("{}: {}", failed.name_any(), last_message(failed)),
        ));
    }
    if seconds_between(due, facts.now) > schedule::GRACE_SECONDS {
        return Err(refuse(
            Reason::BackupOverdue,
            format!("the volume snapshot due at {due} has not started"),
        ));
    }
    Ok(())
}

/// Returns the volume snapshot that a restore names, if any. Fails if it cannot be restored.
pub(super) fn chosen(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    from: &RestoreFrom,
    step: &mut Step,
) -> Result<Option<Volume>, Refusal> {
    let (Some(name), desired) = (&from.volume_snapshot_name, subject.desired) else {
        return Ok(None);
    };
    let refused = |why: &str| {
        refuse(
            Reason::SnapshotNotFound,
            format!("spec.restoreFrom.volumeSnapshotName: {why}"),
        )
    };
    step.needs_volume_snapshots = true;
    check_supported(subject)?;
    facts
        .volume_snapshots
        .ok_or_else(|| refused(NOT_LISTED_MESSAGE))?;
    let source = from
        .database_name
        .strip_prefix(&format!("{}/", desired.namespace));
    let source = source.unwrap_or(&from.database_name);
    let snapshot = named(facts, name).filter(|it| label(*it, labels::DATABASE) == Some(source));
    let (snapshot, content) = snapshot
        .and_then(|it| Some((it, it.content()?)))
        .ok_or_else(|| {
            refused(&format!(
                "this namespace has no snapshot {name} of Database {source}; see kubectl get \
                 databasebackups -n {}",
                desired.namespace
            ))
        })?;
    let moment = snapshot
        .moment()
        .ok_or_else(|| refused("the snapshot is not complete and cannot be restored yet"))?
        .0;
    let cut_by = snapshot.cut_by().unwrap_or(moment);
    let (min_size, sizes) = (
        size(snapshot),
        desired
            .components
            .iter()
            .filter(|it| !it.declared.stateless),
    );
    let why = if content.engine != desired.manifest.engine {
        format!(
            "the snapshot was taken from engine {}, but this Database uses {}",
            content.engine, desired.manifest.engine
        )
    } else if sizes.map(|it| it.storage_bytes).min() < Some(min_size) {
        let min_size = quantity::format_bytes(min_size);
        format!("the snapshot needs a spec.storage.size of {min_size} or more")
    } else if from.target_time.is_some() && !content.has_log {
        "no log was archived when the snapshot was taken, so point-in-time recovery is not possible; remove targetTime".to_owned()
    } else if from
        .target_time
        .is_some_and(|time| seconds_between(cut_by, time) < CLOCK_SKEW_SECONDS)
    {
        format!(
            "the snapshot may contain writes until {cut_by:.0}; targetTime must be at least {CLOCK_SKEW_SECONDS} seconds later"
        )
    } else {
        return Ok(Some(Volume {
            name: name.clone(),
            cluster_uid: label(snapshot, labels::CLUSTER_UID)
                .unwrap_or_default()
                .to_owned(),
            version: content.version,
            time: moment,
        }));
    };
    Err(refused(&why))
}
