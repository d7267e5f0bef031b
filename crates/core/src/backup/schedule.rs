//! Decides when the next backup is due.
//!
//! The existing DatabaseBackups are the only state. Missed runs cause a single catch-up backup, and
//! a Database without a scheduled backup gets one immediately.

use std::time::Duration;

use backlot_api::Reason;
use backlot_api::{DatabaseBackup, DatabaseBackupSpec, Shared, labels};
use backlot_standard::changes::release_line;
use jiff::Timestamp;
use kube::ResourceExt as _;

use super::execution::method;
use super::log_status::lacks_base;
use super::{
    BackupAction, Facts, REQUEUE_BUSY, Step, Subject, backup_result, conditions_of, creation_time,
    find, is_unfinished, seconds_between,
};
use crate::model::calendar;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;

/// Seconds before a failed scheduled backup is retried. The delay is multiplied by the number of
/// consecutive failed DatabaseBackups that still exist.
const RETRY_SECONDS: i64 = 300;
/// Seconds that a backup may be late, in addition to the duration of the previous backup.
pub(super) const GRACE_SECONDS: i64 = 3600;
/// Number of failed scheduled DatabaseBackups to retain.
const FAILURES_KEPT: usize = 3;
/// Minimum seconds between the previous backup and an extra backup that replaces a damaged backup
/// or log archive. Prevents a backup loop if the cause persists.
const REPAIR_PAUSE: i64 = 120;

/// Returns the first scheduled time after `then`. Fails if the schedule is invalid.
pub(super) fn next(
    subject: Subject<'_>,
    schedule: &str,
    then: Timestamp,
) -> Result<Timestamp, Refusal> {
    let time_zone = subject
        .settings
        .and_then(|it| it.policy.time_zone.as_deref());
    calendar::next(schedule, time_zone, then).map_err(|why| {
        let message = format!(
            "spec.backup: schedule `{schedule}`: {why}. For example, daily at 02:00 is \"0 2 * * *\""
        );
        refuse(Reason::InvalidSchedule, message)
    })
}

/// Returns the time until the next scheduled backup or volume snapshot.
pub(super) fn until_next(subject: Subject<'_>, now: Timestamp) -> Duration {
    let schedules = subject.settings.into_iter().flat_map(|settings| {
        let snapshots = settings.policy.volume_snapshots.iter();
        snapshots
            .map(|it| &it.schedule)
            .chain([&settings.policy.schedule])
    });
    let next = schedules.filter_map(|it| next(subject, it, now).ok()).min();
    next.map_or(Duration::MAX, |next| {
        next.duration_since(now).unsigned_abs()
    })
}

fn scheduled_backups<'a>(own: &[&'a Shared<DatabaseBackup>]) -> Vec<&'a Shared<DatabaseBackup>> {
    let mut scheduled = own.to_vec();
    scheduled.retain(|backup| label(*backup, labels::SCHEDULED).is_some());
    scheduled
}

fn is_failed(backup: &DatabaseBackup) -> bool {
    !is_unfinished(backup) && backup_result(backup).is_none()
}

/// Returns the actions that delete failed scheduled DatabaseBackups, except for the most recent
/// ones (see [`FAILURES_KEPT`]).
///
/// `own` lists the Database's existing backups, oldest first.
pub(super) fn prune_failed_backups(own: &[&Shared<DatabaseBackup>]) -> Vec<BackupAction> {
    scheduled_backups(own)
        .into_iter()
        .rev()
        .filter(|backup| is_failed(backup))
        .skip(FAILURES_KEPT)
        .map(|backup| BackupAction::DeleteBackupResource(backup.clone()))
        .collect()
}

/// Whether a backup should be created now.
///
/// `own` lists the existing backups, oldest first. `is_needed` requests a backup ahead of schedule.
pub(super) fn is_due(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    own: &[&Shared<DatabaseBackup>],
    schedule: &str,
    is_needed: bool,
) -> bool {
    let scheduled = scheduled_backups(own);
    let last = scheduled
        .iter()
        .rfind(|backup| backup_result(backup).is_some());
    // An invalid schedule is reported in the status, but does not prevent the first backup.
    let is_time = last.is_none_or(|last| {
        next(subject, schedule, creation_time(last)).is_ok_and(|next| next <= facts.now)
    });
    let failures: Vec<_> = scheduled
        .iter()
        .rev()
        .take_while(|backup| is_failed(backup))
        .collect();
    let failed = failures
        .first()
        .and_then(|backup| find(conditions_of(backup), "Failed"));
    let is_backing_off = failed.is_some_and(|failed| {
        seconds_between(failed.last_transition_time.0, facts.now)
            < RETRY_SECONDS * i64::try_from(failures.len()).unwrap_or(1)
    });
    (is_time || is_needed)
        && !is_backing_off
        && !facts.backups.iter().any(|backup| is_unfinished(backup))
}

/// Creates a DatabaseBackup if one is due.
pub(super) fn advance(facts: &Facts<'_>, subject: Subject<'_>, step: &mut Step) {
    let Some(settings) = subject.settings else {
        return;
    };
    let own = subject.own_backups(facts);
    step.actions.extend(prune_failed_backups(&own));
    let is_time = is_due(
        facts,
        subject,
        &own,
        &settings.policy.schedule,
        lacks_base(facts, subject)
            || has_other_data(facts, subject)
            || predates_upgrade(facts, subject)
            || needs_repair(facts, subject)
            || super::presence::is_damaged(facts, subject)
            || super::preflight::is_log_too_long(facts, subject),
    );
    let is_possible =
        method(subject).is_ok() && facts.store_access.store(&settings.store_name).is_ok();
    if !is_possible || !is_time {
        return;
    }
    step.requeue_after = Some(REQUEUE_BUSY);
    // While a new database adds members, the frequent changes would interrupt a backup.
    // The same applies to the end of an upgrade.
    let has_backup = own.iter().any(|it| backup_result(it).is_some());
    if subject.is_ready() || has_backup && !predates_upgrade(facts, subject) {
        let is_extra = !is_due(facts, subject, &own, &settings.policy.schedule, false);
        create_backup(facts, subject, None, is_extra, step);
    }
}

/// Creates a scheduled DatabaseBackup, at most once a minute. With `class`, the backup is a volume
/// snapshot of that VolumeSnapshotClass. `is_extra` marks a backup that is ahead of the schedule.
pub(super) fn create_backup(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    class: Option<&String>,
    is_extra: bool,
    step: &mut Step,
) {
    let database = subject.desired.name.clone();
    let kind = class.map_or("", |_| "-snapshot");
    let name = format!("{database}{kind}-{}", facts.now.strftime("%Y%m%d-%H%M"));
    let spec = DatabaseBackupSpec::new(database, class.cloned());
    let mut backup = DatabaseBackup::new(&name, spec);
    backup.metadata.namespace = Some(subject.desired.namespace.clone());
    for label in is_extra
        .then_some(labels::EXTRA)
        .into_iter()
        .chain([labels::SCHEDULED])
    {
        backup
            .labels_mut()
            .insert(label.to_owned(), "true".to_owned());
    }
    if !facts.backups.iter().any(|backup| backup.name_any() == name) {
        step.actions
            .push(BackupAction::CreateBackup(Box::new(backup)));
    }
}

/// Whether an extra backup is needed because the newest backup is damaged or the archived log has a
/// gap.
fn needs_repair(facts: &Facts<'_>, subject: Subject<'_>) -> bool {
    let problem = super::log_status::archive_problem(facts, subject);
    problem.is_some_and(|it| it.backup_finished <= facts.now.as_second() - REPAIR_PAUSE)
}

/// Whether the newest backup is of another release line than the data. The log that is written
/// now cannot be replayed on it.
pub(super) fn predates_upgrade(facts: &Facts<'_>, subject: Subject<'_>) -> bool {
    let mut own = subject.own_backups(facts).into_iter().rev();
    let newest = own.find_map(|it| backup_result(it));
    let version = newest.and_then(|it| it.version.as_deref());
    version.is_some_and(|it| release_line(it) != release_line(&subject.version()))
}

/// Whether a restore of the newest backup would return data that the Database no longer has.
///
/// That happens when a replication link has overwritten the Database's data since its last backup.
/// It also happens when a user has reverted an in-place restore and the newest backup is of the
/// discarded data.
pub(super) fn has_other_data(facts: &Facts<'_>, subject: Subject<'_>) -> bool {
    let status = subject.database().status.as_ref();
    let seeded = status.and_then(|it| it.link.as_ref()?.last_seed_time.as_ref());
    let of_other_clusters = facts.backups.iter().filter(|backup| {
        let owner = backup
            .status
            .as_ref()
            .and_then(|it| it.cluster_uid.as_ref());
        owner.is_some_and(|it| *it != subject.desired.cluster_uid)
    });
    let superseded = of_other_clusters.filter_map(|it| Some(&backup_result(it)?.start_time));
    let own = subject.own_backups(facts);
    superseded.chain(seeded).max().is_some_and(|at| {
        own.iter()
            .filter_map(|it| backup_result(it))
            .all(|it| it.start_time < *at)
    })
}
