//! Restore verification. The newest backup and its log are restored into a temporary Database,
//! which checks its data and is then deleted.
//!
//! Invariant: the temporary Database is deleted only if the source Database owns it.

use backlot_api::Reason;
use backlot_api::database::{ChangePolicy, DeletionPolicy};
use backlot_api::protection::{BackupSettings, RestoreFrom, VerificationInterval};
use backlot_api::reason::has_reason;
use backlot_api::{Database, DatabaseBackup, DatabaseSpec, labels};
use backlot_standard::backup::LogState;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource as _, ResourceExt as _};

use super::{
    BackupAction, Facts, REQUEUE_BUSY, RESTORED, Step, Subject, backup_result, conditions_of, find,
    seconds_between, set_condition,
};
use crate::lifecycle::volumes;
use crate::model::gates;
use crate::model::quantity::format_bytes;

/// Type of the DatabaseBackup condition that records the result of a verification (test restore).
pub(super) const VERIFIED: &str = "Verified";
const DAY: i64 = 86_400;

/// Returns the name of the temporary Database that verifies the backups of `database`.
pub fn verification_name(database: &Database) -> String {
    format!(
        "verify-{:.16}-{:.8}",
        database.name_any(),
        database.uid().unwrap_or_default()
    )
}

pub(super) fn seconds(interval: VerificationInterval) -> i64 {
    match interval {
        VerificationInterval::Daily => DAY,
        VerificationInterval::Weekly => 7 * DAY,
    }
}

/// Returns the minimum time between verifications, or `None` if none are wanted.
fn interval_seconds(subject: Subject<'_>, settings: &BackupSettings) -> Option<i64> {
    if subject.awaits_conversion()
        && gates::lacks_verified_backup(subject.snapshot, &subject.desired.policy)
    {
        return Some(0);
    }
    settings.policy.verify.map(seconds)
}

/// Returns the result of the newest verification (test restore) whose backup still exists.
pub(super) fn last<'a>(facts: &Facts<'a>, subject: Subject<'a>) -> Option<&'a Condition> {
    let own = subject.own_backups(facts);
    own.into_iter()
        .rev()
        .find_map(|backup| find(conditions_of(backup), VERIFIED))
}

pub(super) fn advance(facts: &Facts<'_>, subject: Subject<'_>, step: &mut Step) {
    let settings = subject
        .settings
        .and_then(|it| Some((it, interval_seconds(subject, it)?)));
    let own = subject.own_backups(facts);
    let is_unverified = |backup: &DatabaseBackup| find(conditions_of(backup), VERIFIED).is_none();
    if let Some(verification_database) = facts.verification_database {
        let mut owners = verification_database.owner_references().iter();
        if !owners.any(|owner| Some(&owner.uid) == subject.database().metadata.uid.as_ref()) {
            return;
        }
        step.requeue_after = Some(REQUEUE_BUSY);
        let snapshot_id = verification_database
            .spec
            .restore_from
            .as_ref()
            .and_then(|from| from.backup_name.as_ref());
        let backup = own
            .iter()
            .find(|it| backup_result(it).is_some_and(|it| Some(&it.snapshot) == snapshot_id));
        match backup.filter(|backup| is_unverified(backup) && settings.is_some()) {
            Some(backup) => {
                step.actions
                    .extend(record_result(facts, backup, verification_database));
            }
            None if verification_database.metadata.deletion_timestamp.is_some() => {}
            None => step
                .actions
                .push(BackupAction::DeleteTemporaryDatabase(Box::new(
                    verification_database.clone(),
                ))),
        }
        return;
    }
    let newest = own.iter().rfind(|backup| backup_result(backup).is_some());
    let Some((newest, (settings, interval))) = newest.filter(|it| is_unverified(it)).zip(settings)
    else {
        return;
    };
    let status = subject
        .database()
        .status
        .as_ref()
        .and_then(|status| status.backup.as_ref());
    let last = last(facts, subject);
    let time = last
        .map(|it| &it.last_transition_time)
        .max(status.and_then(|it| it.last_verification_time.as_ref()));
    let has_failed = last.is_some_and(|last| last.status == "False");
    if !has_failed && time.is_some_and(|time| seconds_between(time.0, facts.now) < interval) {
        return;
    }
    let has_log = subject.archives() && super::archive_settings(subject.database()).is_some();
    // Protected already reports a log that is not ready for replay.
    let is_log_ready = super::log_status::log(subject) == Some(LogState::Current)
        && super::log_status::archive_problem(facts, subject).is_none()
        && !super::log_status::lacks_base(facts, subject);
    if has_log && !is_log_ready {
        return;
    }
    let now = Timestamp::from_second(facts.now.as_second()).unwrap_or(facts.now);
    let base = backup_result(newest).filter(|it| has_log && it.log_from.is_some());
    let replay_until = base.map(|it| it.completion_time.0.max(now));
    step.actions
        .push(BackupAction::CreateTemporaryDatabase(Box::new(
            verification_database(subject, settings, newest, replay_until),
        )));
}

/// Records the result on the DatabaseBackup once the verification (test restore) has finished or
/// timed out.
fn record_result(
    facts: &Facts<'_>,
    backup: &DatabaseBackup,
    verification_database: &Database,
) -> Option<BackupAction> {
    let observed = verification_database.status.as_ref();
    let restored = observed.and_then(|status| find(&status.conditions, RESTORED));
    let is_over = |it: &&Condition| {
        it.status == "True" || has_reason(it, &[Reason::RestoreFailed, Reason::VerificationFailed])
    };
    let summary = observed.and_then(|status| status.summary.as_deref());
    let timeout_message = format!(
        "the restore of the backup under verification made no progress for a day: {}",
        summary.unwrap_or_default()
    );
    // An exceeded quota or a missing ConfigMap does not show that the backup is bad.
    let cannot_start = observed
        .and_then(|it| find(&it.conditions, "Ready"))
        .is_some_and(|it| has_reason(it, &[Reason::QuotaExceeded, Reason::InvalidFile]));
    let last_progress = observed
        .and_then(|it| it.backup.as_ref()?.last_restore_progress_time.clone())
        .or(verification_database.creation_timestamp());
    let condition = match restored.filter(is_over) {
        Some(it) => (VERIFIED, it.status == "True", Reason::of(it), &*it.message),
        None if seconds_between(last_progress?.0, facts.now) > DAY && !cannot_start => {
            (VERIFIED, false, Reason::RestoreFailed, &*timeout_message)
        }
        None => return None,
    };
    let mut backup = backup.clone();
    let generation = backup.metadata.generation;
    set_condition(
        &mut backup.status.as_mut()?.conditions,
        condition,
        generation,
        facts.now,
    );
    Some(BackupAction::UpdateBackupStatus(Box::new(backup)))
}

/// Builds the temporary Database for a test restore. It copies the Database's spec, with the fewest
/// members that can hold the data.
fn verification_database(
    subject: Subject<'_>,
    settings: &BackupSettings,
    backup: &DatabaseBackup,
    replay_until: Option<Timestamp>,
) -> Database {
    let (database, desired) = (subject.database(), subject.desired);
    let accepted = database.accepted_spec();
    let fewest = desired
        .components
        .iter()
        .map(|it| it.declared.members.min)
        .max();
    let source = accepted.unwrap_or(&database.spec);
    // These engines distribute their data, which may not fit on one member.
    let is_spread = desired.manifest.restores_running();
    let mut spec = DatabaseSpec {
        version: Some(desired.class_version.clone()),
        members: if is_spread { source.members } else { fewest },
        durability: None,
        exposure: None,
        changes: ChangePolicy::default(),
        paused: false,
        stopped: false,
        deletion_policy: DeletionPolicy::Delete,
        backup: None,
        import_from: None,
        restore_from: Some(RestoreFrom {
            store_name: settings.store_name.clone(),
            database_name: desired.name.clone(),
            backup_name: backup_result(backup).map(|taken| taken.snapshot.clone()),
            target_time: replay_until,
            ..RestoreFrom::default()
        }),
        ..source.clone()
    };
    // The user's certificate does not cover the names of this Database.
    spec.tls.secret_ref = None;
    // The class may have denied a setting since the source accepted it. A restore needs none.
    if let Some(class) = &subject.snapshot.class {
        let schema = desired.manifest.schema();
        let components = spec.components.iter_mut().map(|it| &mut it.config);
        for config in components.chain([&mut spec.config]) {
            config.retain(|key, value| {
                let checked = schema.check(key, &value.to_string(), &class.spec.settings);
                checked.is_ok()
            });
        }
    }
    if desired.growth.is_some() {
        // Match the size to which the source's volumes have grown, up to `maxSize`.
        let claims = subject
            .snapshot
            .objects
            .claims
            .iter()
            .filter_map(|claim| volumes::requested(claim));
        let largest = claims.max().min(desired.growth.map(|it| it.max));
        spec.storage.size = largest
            .map(|bytes| format_bytes(bytes).as_str().into())
            .or(spec.storage.size);
        spec.components
            .iter_mut()
            .for_each(|it| it.storage.size = None);
    }
    spec.components
        .iter_mut()
        .filter(|_| !is_spread)
        .for_each(|component| component.members = None);
    let mut verification_database = Database::new(&verification_name(database), spec);
    verification_database.metadata.namespace = Some(desired.namespace.clone());
    verification_database
        .labels_mut()
        .insert(labels::VERIFIES.to_owned(), desired.name.clone());
    verification_database
        .owner_references_mut()
        .extend(database.owner_ref(&()));
    verification_database
}
