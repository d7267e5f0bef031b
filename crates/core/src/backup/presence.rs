//! Checks every hour that the newest backup still exists in the store, unless an archiver does so.
//! After a successful check, the store's monitor can take over (ADR 79).
//!
//! A check never delays a backup or a restore: it gives up the Database's mover to them.

use backlot_api::DatabaseStatus;
use backlot_api::Reason;
use backlot_api::backup::BackupResult;
use backlot_api::job::{Outcome, Task};
use backlot_api::protection::{BackupCheck, BackupCheckResult};
use backlot_api::{BackupStore, labels};
use jiff::Timestamp;
use kube::ResourceExt as _;

use super::mover::{self, JobState, Work};
use super::{
    Facts, Step, Subject, archiver, backup_result, is_unfinished, probes, seconds_between,
};
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;

const INTERVAL_SECONDS: i64 = 3600;
/// Seconds until a backup's presence in the store is checked again after a problem was found.
const RETRY_SECONDS: i64 = 300;
/// Timeout for checking that a backup exists, so that a hung check cannot block other jobs.
const TIMEOUT_SECONDS: i64 = 900;
const JOB_PREFIX: &str = "check-";

/// Starts a check that the newest backup is still in the store, if due. Records the result in
/// `status`.
pub(super) fn advance(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    status: &mut DatabaseStatus,
    step: &mut Step,
) {
    let store = subject
        .settings
        .and_then(|it| facts.store_access.store(&it.store_name).ok());
    let Some((backup, store)) = checked_backup(facts, subject).zip(store) else {
        return;
    };
    if is_monitored(facts, subject, backup, store) {
        return;
    }
    let due = match last_check(facts, subject) {
        None => backup.completion_time.0.as_second() + INTERVAL_SECONDS,
        Some(check) if check.result == BackupCheckResult::Present => {
            check.time.0.as_second() + INTERVAL_SECONDS
        }
        Some(check) => check.time.0.as_second() + RETRY_SECONDS,
    };
    let is_mover_needed = step.job.is_some() || facts.backups.iter().any(|it| is_unfinished(it));
    if facts.now.as_second() < due || is_mover_needed {
        return;
    }
    let job = format!("{JOB_PREFIX}{due}");
    let is_overdue = facts
        .mover
        .and_then(kube::ResourceExt::creation_timestamp)
        .is_some_and(|start| seconds_between(start.0, facts.now) > TIMEOUT_SECONDS);
    let (result, message) = match mover::run(facts, &job) {
        Some(JobState::Ended(Outcome::Done, _)) => (BackupCheckResult::Present, None),
        Some(JobState::Ended(Outcome::Damaged(why), _)) => (BackupCheckResult::Damaged, Some(why)),
        Some(JobState::Ended(Outcome::Failed(why), _)) => (BackupCheckResult::Failed, Some(why)),
        Some(_) if is_overdue => {
            let why = "the pod that checks the backup did not finish in 15 minutes".to_owned();
            (BackupCheckResult::Failed, Some(why))
        }
        None if facts.mover_start_error.is_some()
            && facts.now.as_second() > due + TIMEOUT_SECONDS =>
        {
            (
                BackupCheckResult::Failed,
                facts.mover_start_error.map(str::to_owned),
            )
        }
        None if !has_free_slot(facts, store) => {
            let since = Timestamp::from_second(due).unwrap_or(facts.now);
            step.waits_for_slot = Some((format!("{}/checks", store.name_any()), since));
            return;
        }
        _ => {
            let domain = &subject.snapshot.operator.cluster_domain;
            let cluster = mover::cluster(subject.database(), [], domain);
            let task = Task::CheckPresence(cluster, backup.snapshot.clone());
            return mover::request_job(facts, subject, &job, (store, Work::Task(task)), step);
        }
    };
    status.backup.get_or_insert_default().last_check = Some(BackupCheck {
        snapshot: backup.snapshot.clone(),
        time: facts.now.into(),
        result,
        message,
    });
}

/// Whether the backup passed a check at a time when the running monitor had already listed its
/// objects. The monitor ends if one of them is lost. It does not watch archived logs.
fn is_monitored(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    backup: &BackupResult,
    store: &BackupStore,
) -> bool {
    let check = last_check(facts, subject).filter(|it| it.result == BackupCheckResult::Present);
    let since = probes::backups_watched_since(store, facts.movers);
    check.zip(since).is_some_and(|(check, since)| {
        let start = since.max(backup.completion_time.0);
        !subject.archives() && seconds_between(start, check.time.0) >= INTERVAL_SECONDS
    })
}

/// Fails if the last check could not confirm that the newest backup is still in the store.
pub(super) fn verdict(facts: &Facts<'_>, subject: Subject<'_>) -> Result<(), Refusal> {
    let Some(check) = last_check(facts, subject) else {
        return Ok(());
    };
    let why = check.message.as_deref().unwrap_or_default();
    match check.result {
        BackupCheckResult::Present => Ok(()),
        BackupCheckResult::Damaged => Err(refuse(
            Reason::ArchiveDamaged,
            format!("{why}. A running Database takes a new backup automatically"),
        )),
        BackupCheckResult::Failed => Err(refuse(
            Reason::StoreFailed,
            format!("cannot check the newest backup: {why}"),
        )),
    }
}

/// Whether the last check found that the newest backup is missing or incomplete.
pub(super) fn is_damaged(facts: &Facts<'_>, subject: Subject<'_>) -> bool {
    last_check(facts, subject).is_some_and(|it| it.result == BackupCheckResult::Damaged)
}

/// Returns the result of the last backup presence check, if it covered the newest backup.
pub(super) fn last_check<'a>(facts: &Facts<'a>, subject: Subject<'a>) -> Option<&'a BackupCheck> {
    let status = subject.database().status.as_ref()?.backup.as_ref()?;
    let check = status.last_check.as_ref()?;
    (check.snapshot == checked_backup(facts, subject)?.snapshot).then_some(check)
}

fn checked_backup<'a>(facts: &Facts<'a>, subject: Subject<'a>) -> Option<&'a BackupResult> {
    if subject.archives() && archiver::needs_archiver(subject.database()) {
        return None;
    }
    subject
        .own_backups(facts)
        .iter()
        .rev()
        .find_map(|it| backup_result(it))
}

fn has_free_slot(facts: &Facts<'_>, store: &BackupStore) -> bool {
    let checks = facts.movers.iter().filter(|pod| {
        label(&***pod, labels::STORE) == store.metadata.name.as_deref()
            && mover::job_of(pod).is_some_and(|job| job.starts_with(JOB_PREFIX))
    });
    checks.count() < store.spec.max_concurrent_backups as usize
}
