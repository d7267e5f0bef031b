//! Computes a Database's `status.backup` and its `Protected` condition.
//!
//! Invariants:
//! - Only complete backups of the current cluster in the configured store count as protection.
//! - The status does not change while backups are healthy and nothing is due.

use backlot_api::Reason;
use backlot_api::protection::BackupSettings;
use backlot_api::reason::has_reason;
use backlot_api::{DatabaseStatus, labels};
use backlot_standard::backup::LogState;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::archiver::Shards;
use super::log_status::{archive_problem, lacks_base, log, log_start, time};
use super::verification::{self, VERIFIED};
use super::{
    Facts, PROTECTED, Subject, backup_result, conditions_of, creation_time, execution, find,
    preflight, presence, schedule, seconds_between, volume_snapshots,
};
use crate::lifecycle::stopping::final_archive;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;
use crate::records::backup_settings;

/// Seconds for which a store's probe may be unable to start, as during a node drain, before the
/// store counts as failed. Its claim or its Secret may be gone.
const PROBE_START_SECONDS: i64 = 180;

pub(super) fn update_status(
    [facts, snapshot_facts]: [&Facts<'_>; 2],
    subject: Subject<'_>,
    status: &mut DatabaseStatus,
) {
    let own = subject.own_backups(facts);
    let completion_times = || {
        own.iter()
            .filter_map(|backup| Some(backup_result(backup)?.completion_time.clone()))
    };
    let verifications = own
        .iter()
        .filter_map(|backup| find(conditions_of(backup), VERIFIED));
    let verified = verifications
        .filter(|it| it.status == "True")
        .map(|it| it.last_transition_time.clone());
    let log = log(subject);
    let backup_status = status.backup.get_or_insert_default();
    backup_status.last_backup_time = completion_times().max();
    backup_status.last_volume_snapshot_time = volume_snapshots::last(snapshot_facts, subject);
    backup_status.last_verified_backup_time = own
        .iter()
        .filter(|backup| super::is_true(conditions_of(backup), VERIFIED))
        .filter_map(|backup| Some(backup_result(backup)?.completion_time.clone()))
        .max();
    backup_status.earliest_restore_time = log_start(facts, subject).or(completion_times().min());
    backup_status.last_verification_time = verified
        .max()
        .max(backup_status.last_verification_time.take());
    let has_log = own
        .iter()
        .any(|it| backup_result(it).is_some_and(|it| it.log_from.is_some()));
    let before_gap = archive_problem(facts, subject).and_then(|it| time(it.recoverable_to?));
    backup_status.latest_restore_time = match log.filter(|_| has_log) {
        _ if before_gap.is_some() => before_gap,
        Some(LogState::Current) => None,
        Some(LogState::Behind(until)) => time(until).max(completion_times().max()),
        Some(LogState::New) | None => completion_times().max(),
    };
    let verified = backup_status.last_verification_time.clone();
    let Some(settings) = subject.settings else {
        return status
            .conditions
            .retain(|condition| condition.type_ != PROTECTED);
    };
    let mut parts = [
        check_backups(facts, subject, settings),
        check_archive(facts, subject, settings).map(str::to_owned),
        presence::verdict(facts, subject).map(|()| String::new()),
        check_verification(facts, subject, settings, verified),
        volume_snapshots::verdict(snapshot_facts, subject).map(|()| String::new()),
        preflight::is_restorable(facts, subject).map(|()| String::new()),
    ];
    // A problem with its own alert takes precedence over a backup that failed for the same cause.
    let is_behind = matches!(log, Some(LogState::Behind(_)));
    let has_alert = |it: &Refusal| {
        [Reason::VerificationFailed, Reason::ArchiveDamaged].contains(&it.reason)
            || it.reason == Reason::LogArchiveLagging && is_behind
    };
    parts.sort_by_key(|part| !part.as_ref().is_err_and(has_alert));
    set_protected(subject, status, parts.into_iter().collect());
}

/// Ends the message of `Protected` with the changes of the default policy that manual approval
/// withholds from the Database, if there are any.
pub(super) fn report_withheld_changes(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    status: &mut DatabaseStatus,
) {
    const PREFIX: &str = ". These changes of the default backup policy are not applied";
    let Some(protected) = (status.conditions.iter_mut()).find(|it| it.type_ == PROTECTED) else {
        return;
    };
    // A stopped Database keeps its previous message.
    if let Some(start) = protected.message.find(PREFIX) {
        protected.message.truncate(start);
    }
    let changes = withheld_changes(facts, subject).join(", ");
    if !changes.is_empty() {
        protected.message = format!(
            "{}{PREFIX}, because spec.changes.approval is Manual: {changes}. Set spec.backup to \
             the policy that you want",
            protected.message
        );
    }
}

fn withheld_changes(facts: &Facts<'_>, subject: Subject<'_>) -> Vec<String> {
    let (database, stores) = (subject.database(), facts.store_access);
    let is_inherited = |it: &&BackupSettings| {
        backup_settings::own(database).is_none() && stores.store(&it.store_name).is_ok()
    };
    let Some(settings) = subject.settings.filter(is_inherited) else {
        return vec![];
    };
    let Some(mut default) = stores.default_for(database) else {
        return vec!["default policy removed".to_owned()];
    };
    // The setting has no effect on an engine without a log.
    if !subject.has_log() {
        default.policy.log_archive = settings.policy.log_archive;
    }
    backup_settings::disruptive_differences(Some(&settings.policy), &default.policy)
}

fn set_protected(
    subject: Subject<'_>,
    status: &mut DatabaseStatus,
    verdict: Result<String, Refusal>,
) {
    match verdict {
        Ok(message) => subject.set_condition(status, (PROTECTED, true, Reason::BackedUp, &message)),
        Err(Refusal { reason, message }) => {
            subject.set_condition(status, (PROTECTED, false, reason, &message));
        }
    }
}

/// Updates the backup status of a stopped Database, whose members no longer report their log
/// archiving progress.
pub(super) fn update_stopped_status(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    status: &mut DatabaseStatus,
) {
    if subject.settings.is_some()
        && subject
            .own_backups(facts)
            .iter()
            .all(|it| backup_result(it).is_none())
    {
        let message = "the Database is stopped and its current data has no backup; start the Database to take one";
        return subject.set_condition(status, (PROTECTED, false, Reason::NoBackupYet, message));
    }
    let store = (subject.settings).map(|it| facts.store_access.store(&it.store_name));
    if let Err(refusal) = store.transpose().and(presence::verdict(facts, subject)) {
        return set_protected(subject, status, Err(refusal));
    }
    let last_check = presence::last_check(facts, subject);
    let last_verification = verification::last(facts, subject);
    let is_outdated = find(&status.conditions, PROTECTED).is_some_and(|protected| {
        let has_recovered = has_reason(protected, &[Reason::ArchiveDamaged, Reason::StoreFailed])
            && last_check.is_some_and(|it| protected.last_transition_time < it.time);
        // A verification that was running at the stop has ended.
        let is_contradicted = last_verification.is_some_and(|it| {
            (it.status == "False") != has_reason(protected, &[Reason::VerificationFailed])
                && Some(&it.last_transition_time) >= status.stop.as_ref().map(|it| &it.request_time)
        });
        has_recovered || is_contradicted || has_reason(protected, &[Reason::StoreNotFound])
    });
    if let Some((settings, stop)) = subject
        .settings
        .zip(status.stop.as_ref())
        .filter(|_| is_outdated)
    {
        // The failed check may have hidden another problem. Nothing becomes overdue during a stop.
        let at_stop = Facts {
            now: stop.request_time.0,
            ..*facts
        };
        let verified = status
            .backup
            .as_ref()
            .and_then(|it| it.last_verification_time.clone());
        let verdict = check_verification(&at_stop, subject, settings, verified)
            .and(preflight::is_restorable(&at_stop, subject))
            .and(check_backups(&at_stop, subject, settings));
        set_protected(subject, status, verdict);
    }
    let has_log = subject.archives() && super::archive_settings(subject.database()).is_some();
    let Some(stop) = status.stop.clone().filter(|_| has_log) else {
        return;
    };
    let backup = status.backup.get_or_insert_default();
    if backup.latest_restore_time.is_none() {
        // Without the final archive, only the last backup is known to be in the store.
        let archived_until = stop.log_archived.then_some(stop.request_time);
        backup.latest_restore_time = archived_until.or(backup.last_backup_time.clone());
    }
    if !stop.log_archived || stop.final_archive_failed {
        subject.set_condition(
            status,
            (
                PROTECTED,
                false,
                Reason::FinalLogNotArchived,
                final_archive::NOT_ARCHIVED_MESSAGE,
            ),
        );
    }
}

fn check_backups(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    settings: &BackupSettings,
) -> Result<String, Refusal> {
    let method = execution::method(subject)?;
    let store = facts.store_access.store(&settings.store_name)?;
    let probe = store
        .status
        .as_ref()
        .and_then(|it| find(&it.conditions, "Ready"));
    let has_failed = probe.is_some_and(|it| {
        let age = seconds_between(it.last_transition_time.0, facts.now);
        it.reason == Reason::StoreFailed
            || it.reason == Reason::MoverNotStarting && age >= PROBE_START_SECONDS
    });
    if has_failed {
        // The store's error changes with every probe, and would be written to all its Databases.
        let why = format!(
            "BackupStore {0} fails its health check. An administrator can read the error with \
             `kubectl describe backupstore {0}`",
            settings.store_name
        );
        return Err(refuse(Reason::StoreFailed, why));
    }
    let own = subject.own_backups(facts);
    let newest = own
        .iter()
        .rev()
        .find_map(|backup| Some((backup, backup_result(backup)?)));
    let due = schedule::next(
        subject,
        &settings.policy.schedule,
        newest.map_or(facts.now, |it| creation_time(it.0)),
    )?;
    let mut later = own
        .iter()
        .rev()
        .take_while(|backup| backup_result(backup).is_none());
    let of_schedule = later
        .clone()
        .filter(|it| label(**it, labels::SCHEDULED).is_some());
    let mut failed =
        of_schedule.filter_map(|it| Some((it.name_any(), find(conditions_of(it), "Failed")?)));
    if let Some((name, failed)) = failed.next() {
        return Err(refuse(
            Reason::BackupFailed,
            format!("{name}: {}", failed.message),
        ));
    }
    let open = later.find_map(|it| {
        find(conditions_of(it), "Complete")
            .filter(|it| it.reason == Reason::Waiting || it.reason == Reason::Queued)
    });
    let why = open
        .map(|open| format!(": {}", open.message))
        .unwrap_or_default();
    let Some((_, newest)) = newest.filter(|_| !schedule::has_other_data(facts, subject)) else {
        return Err(refuse(
            Reason::NoBackupYet,
            format!("the first backup is not complete{why}"),
        ));
    };
    if seconds_between(due, facts.now)
        > schedule::GRACE_SECONDS + seconds_between(newest.start_time.0, newest.completion_time.0)
    {
        return Err(refuse(
            Reason::BackupOverdue,
            format!("the backup due at {due} is not complete{why}"),
        ));
    }
    let excluded = method.excludes.as_ref();
    let warning = excluded.map(|it| format!("backups do not contain {it}; "));
    Ok(format!(
        "{}the last backup completed at {}",
        warning.unwrap_or_default(),
        newest.completion_time.0
    ))
}

fn check_archive(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    settings: &BackupSettings,
) -> Result<&'static str, Refusal> {
    if !settings.policy.log_archive {
        return Ok("");
    }
    if crate::records::origin::is_copy(subject.database()) {
        return Ok("; a mirror (read-only replica of a linked Database) does not archive its log");
    }
    if !subject.archives() {
        // An inherited policy applies to all engines, so only an explicit setting is an error.
        let class = &subject.desired.class;
        let message = format!(
            "spec.backup.logArchive: class {class} has no log to archive for point-in-time \
             recovery; remove the field"
        );
        return backup_settings::own(subject.database()).map_or(Ok(""), |_| {
            Err(refuse(Reason::LogArchiveUnsupported, message))
        });
    }
    if schedule::predates_upgrade(facts, subject) {
        let message = "writes since the upgrade cannot be restored until the next backup, which \
            is taken automatically";
        return Err(refuse(Reason::NoBackupYet, message));
    }
    if let Some(problem) = archive_problem(facts, subject) {
        let message = format!("{}. A new backup is taken automatically", problem.message);
        return Err(refuse(Reason::ArchiveDamaged, message));
    }
    let hint = || {
        let pod = Shards::of(facts.movers).archiver_of(subject.database(), &settings.store_name);
        let namespace = &subject.snapshot.operator.namespace;
        format!("kubectl logs -n {namespace} {pod}")
    };
    let own = subject.own_backups(facts);
    let has_base = own
        .iter()
        .any(|it| backup_result(it).is_some_and(|it| it.log_from.is_some()));
    match log(subject) {
        Some(LogState::Current) if has_base && !lacks_base(facts, subject) => {
            Ok("; the log is archived every minute")
        }
        Some(LogState::Current) => Err(refuse(
            Reason::NoBackupYet,
            "no backup has been taken since log archiving started, so point-in-time recovery is not possible yet",
        )),
        Some(LogState::Behind(until)) => {
            let until = Timestamp::from_second(until).unwrap_or_default();
            let message = format!(
                "the transaction log since {until} is not archived, and will be discarded if the members' volumes fill up. See {}",
                hint()
            );
            Err(refuse(Reason::LogArchiveLagging, message))
        }
        Some(LogState::New) | None => Err(refuse(
            Reason::LogArchiveLagging,
            format!(
                "members have not reported that their transaction log is archived. See {}",
                hint()
            ),
        )),
    }
}

fn check_verification(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    settings: &BackupSettings,
    verified: Option<Time>,
) -> Result<String, Refusal> {
    let Some(interval) = settings.policy.verify else {
        return Ok(String::new());
    };
    if let Some(failed) = verification::last(facts, subject).filter(|last| last.status == "False") {
        return Err(refuse(
            Reason::VerificationFailed,
            format!(
                "restore verification (a test restore into a temporary Database) failed: {}",
                failed.message
            ),
        ));
    }
    let own = subject.own_backups(facts);
    let mut completion_times = own
        .iter()
        .filter_map(|backup| Some(backup_result(backup)?.completion_time.0));
    // Each backup is verified at most once, so verification is due only for a newer backup.
    let unverified =
        completion_times.find(|end| verified.as_ref().is_none_or(|verified| *end > verified.0));
    if unverified
        .is_some_and(|end| seconds_between(end, facts.now) > 2 * verification::seconds(interval))
    {
        let name = verification::verification_name(subject.database());
        return Err(refuse(
            Reason::VerificationOverdue,
            format!(
                "restore verification is overdue; see Database {name}, the temporary Database that tests the restore"
            ),
        ));
    }
    Ok(
        verified.map_or("; no backup has been verified yet".to_owned(), |time| {
            format!("; last verified at {}", time.0)
        }),
    )
}
