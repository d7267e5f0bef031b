//! Backups that are not over, the oldest first. Invariant: one is Complete only by a mover's word that it
//! has read it back.

use backlot_api::Reason;
use backlot_api::backup::BackupResult;
use backlot_api::job::{Order, Outcome, Task};
use backlot_api::protection::{BackupSettings, Retention};
use backlot_api::{BackupStore, DatabaseBackup, DatabaseBackupStatus, Shared, labels};
use backlot_standard::backup::{Method, Source};
use backlot_standard::status::MemberStatus;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;

use super::mover::{self, Run, Work};
use super::{Act, Facts, SOON, Step, Subject, is_open, leads, made, say, since, verification};
use crate::lifecycle::stopping;
use crate::model::conditions::Conditions as _;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;
use crate::model::{names, pods};
use crate::records::staging;

/// Seconds that a backup waits for members, or for its mover to run.
const PATIENCE: i64 = 3600;
/// Seconds after which a running backup no longer keeps other namespaces from their first slot.
const SLOT_SECONDS: i64 = 3600;

/// Fails the open backups of a Database that is not there. One that is applied with them may come a moment later.
pub(super) fn give_up(facts: &Facts<'_>, step: &mut Step) {
    for backup in facts.backups.iter().filter(|backup| is_open(backup)) {
        let message = format!(
            "spec.database: there is no Database {}",
            backup.spec.database_name
        );
        if since(made(backup), facts.now) < 30 {
            step.again = Some(SOON);
        } else {
            let status = backup.status.clone().unwrap_or_default();
            record(
                facts,
                backup,
                status,
                &State::Failed(refuse(Reason::DatabaseNotFound, message)),
                step,
            );
        }
    }
}

pub(super) enum State {
    Open(Reason, String),
    Complete(String),
    Failed(Refusal),
}

/// Moves the oldest open backup on.
pub(super) fn advance(facts: &Facts<'_>, subject: Subject<'_>, step: &mut Step) {
    let open = facts.backups.iter().filter(|backup| is_open(backup));
    let waits = |backup: &DatabaseBackup| mover::run(facts, &job(backup)).is_none();
    let Some(backup) = open
        .clone()
        .min_by_key(|it| (waits(it), made(it), it.name_any()))
    else {
        return;
    };
    step.again = Some(SOON);
    for later in open.filter(|it| it.conditions().is_empty() && it.name_any() != backup.name_any())
    {
        let state = State::Open(
            Reason::Waiting,
            format!("DatabaseBackup {} comes first", backup.name_any()),
        );
        record(facts, later, DatabaseBackupStatus::default(), &state, step);
    }
    let mut status = backup.status.clone().unwrap_or_default();
    let usual = subject.settings.map(|settings| &settings.store_name);
    status.store_name = status
        .store_name
        .or(backup.spec.store_name.as_ref().or(usual).cloned());
    status
        .cluster_uid
        .get_or_insert(subject.wanted.cluster_uid.clone());
    let run = mover::run(facts, &job(backup));
    step.job = run.as_ref().map(|_| job(backup));
    let state = match run {
        Some(Run::Ended(
            Outcome::Taken {
                taken,
                kept,
                warning,
            },
            _,
        )) => {
            forget(facts, &status, kept.as_deref(), step);
            let message = summary(&taken, warning);
            status.namespace_uid = Some(facts.offers.uid.to_owned());
            status.result = Some(*taken);
            State::Complete(message)
        }
        Some(Run::Ended(Outcome::Failed(why) | Outcome::Refused(why), _)) => {
            State::Failed(refuse(Reason::BackupFailed, why))
        }
        Some(Run::Ended(
            Outcome::Restored(_) | Outcome::Done | Outcome::Verified | Outcome::Damaged(_),
            _,
        )) => State::Failed(refuse(Reason::BackupFailed, "the mover did other work")),
        Some(Run::Running) => State::Open(
            Reason::Running,
            "the mover is at work; it tries an unreachable store for some minutes".to_owned(),
        ),
        Some(Run::Waiting(_)) | None => {
            begin(facts, subject, backup, &status, step).unwrap_or_else(State::Failed)
        }
    };
    record(facts, backup, status, &state, step);
}

fn job(backup: &DatabaseBackup) -> String {
    format!("backup-{}", backup.uid().unwrap_or_default())
}

/// How the Database's type is backed up, or why it is not.
pub(super) fn method(subject: Subject<'_>) -> Result<&Method, Refusal> {
    let backup = subject.wanted.manifest.backup.as_ref();
    backup
        .and_then(|backup| backup.methods.first())
        .ok_or_else(|| {
            let class = &subject.wanted.class;
            refuse(
                Reason::BackupUnsupported,
                format!("the image of class {class} makes no backups"),
            )
        })
}

pub(super) fn is_running(subject: Subject<'_>) -> Result<(), Refusal> {
    if stopping::is_stopped(subject.database()) {
        return Err(refuse(Reason::Stopped, "the Database is stopped"));
    }
    Ok(())
}

/// Whether Database and store are those for which a backup was begun, and the former runs.
fn is_still_meant(
    subject: Subject<'_>,
    backup: &DatabaseBackup,
    status: &DatabaseBackupStatus,
) -> Result<(), Refusal> {
    if status.cluster_uid.as_ref() != Some(&subject.wanted.cluster_uid) {
        return Err(refuse(
            Reason::DatabaseNotFound,
            "the Database was deleted and made anew",
        ));
    }
    is_running(subject)?;
    let usual = subject.settings.map(|settings| &settings.store_name);
    if backup.spec.store_name.is_none() && usual.is_some() && usual != status.store_name.as_ref() {
        return Err(refuse(
            Reason::BackupFailed,
            "the Database has got another store meanwhile",
        ));
    }
    Ok(())
}

/// Starts the mover, or says what it waits for.
fn begin(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    backup: &DatabaseBackup,
    status: &DatabaseBackupStatus,
    step: &mut Step,
) -> Result<State, Refusal> {
    let method = method(subject)?;
    is_still_meant(subject, backup, status)?;
    let unnamed = || {
        refuse(
            Reason::StoreNotFound,
            "spec.storeName: name a BackupStore here (--store), or in spec.backup of the Database",
        )
    };
    let store = facts
        .offers
        .store(status.store_name.as_deref().ok_or_else(unnamed)?)?;
    let members = sources(subject, method);
    let run = mover::run(facts, &job(backup));
    let why = if members.is_empty() {
        "no member is ready".to_owned()
    } else if run.is_none() && is_busy(facts, store) {
        // Its turn comes: that is no failure, however long it takes.
        let why = format!(
            "BackupStore {} takes {} at once",
            store.name_any(),
            store.spec.max_concurrent_backups
        );
        return Ok(State::Open(Reason::Waiting, why));
    } else if backup
        .status
        .as_ref()
        .is_none_or(|known| known.store_name != status.store_name)
    {
        // Where it goes is written down before anything goes there.
        return Ok(State::Open(Reason::Starting, "the mover starts".to_owned()));
    } else {
        let names = members.iter().map(|member| &member.member);
        let cluster = mover::cluster(
            subject.database(),
            names,
            &subject.snapshot.operator.cluster_domain,
        );
        let task = Task::Backup(
            cluster,
            Box::new(order(facts, subject, backup, method, store)),
        );
        mover::want(
            facts,
            subject,
            &job(backup),
            (store, Work::Task(task)),
            step,
        );
        match (run, facts.trouble) {
            (Some(Run::Waiting(Some(why))), _) => why,
            (_, Some(why)) => why.to_owned(),
            _ => return Ok(State::Open(Reason::Starting, "the mover starts".to_owned())),
        }
    };
    if since(made(backup), facts.now) > PATIENCE {
        step.acts.retain(|act| !matches!(act, Act::Start(_)));
        return Err(refuse(
            Reason::BackupFailed,
            format!("not begun within an hour: {why}"),
        ));
    }
    Ok(State::Open(Reason::Waiting, why))
}

/// Members that can give a backup, the best first.
fn sources<'a>(subject: Subject<'a>, method: &Method) -> Vec<&'a MemberStatus> {
    let mut members: Vec<_> = subject.ready_members().collect();
    members.retain(|member| method.from == Source::Follower || leads(member));
    // Only from one with a spool does the log go on.
    members.sort_by_key(|member| (subject.archives() && member.log.is_none(), leads(member)));
    members
}

fn is_busy(facts: &Facts<'_>, store: &BackupStore) -> bool {
    let writing = facts.movers.iter().filter(|pod| {
        label(&***pod, labels::STORE) == store.metadata.name.as_deref()
            && mover::job_of(pod).is_some_and(|job| job.starts_with("backup-"))
            && !pods::has_mover_ended(pod)
    });
    let is_own =
        |pod: &Pod| names::moved(&pod.name_any()).is_some_and(|it| it.0 == facts.offers.namespace);
    let slots = store.spec.max_concurrent_backups as usize;
    if writing.clone().any(|pod| is_own(pod)) {
        // The other half is reserved for namespaces with no running backup.
        return writing.count() >= slots / 2;
    }
    let is_recent = |pod: &Pod| {
        pod.creation_timestamp()
            .is_none_or(|it| since(it.0, facts.now) < SLOT_SECONDS)
    };
    writing.filter(|pod| is_recent(pod)).count() >= slots
}

fn order(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    backup: &DatabaseBackup,
    method: &Method,
    store: &BackupStore,
) -> Order {
    let (database, manifest) = (subject.database(), &subject.wanted.manifest);
    // Nothing goes while a backup is being tried, or while the last one that was may be junk.
    let is_doubted = |settings: &BackupSettings| {
        let last = verification::last(facts, subject);
        settings.policy.verify.is_some()
            && (facts.trial.is_some() || last.is_some_and(|it| it.status == "False"))
    };
    let settings = subject.settings.filter(|it| {
        it.store_name == store.name_any() && !is_doubted(it) && !staging::is_announced(database)
    });
    let groups = database.status.as_ref().map(|status| &status.groups);
    Order {
        id: backup.uid().unwrap_or_default(),
        name: backup.name_any(),
        is_scheduled: label(backup, labels::SCHEDULED).is_some(),
        engine: manifest.engine.clone(),
        version: subject.version(),
        method: method.clone(),
        about: json!({"spec": database.spec, "manifest": manifest, "groups": groups}),
        minimum_retention_days: store.spec.minimum_retention_days.unwrap_or(0),
        namespace_uid: Some(facts.offers.uid.to_owned()),
        inherits_backups: facts.offers.may_copy(store, facts.offers.namespace),
        is_restored: database
            .status
            .as_ref()
            .and_then(|it| it.backup.as_ref())
            .is_some_and(|it| it.restored.is_some()),
        segment_names: manifest
            .backup
            .as_ref()
            .and_then(|it| it.segment_names.clone()),
        log_archive: settings.map(|settings| settings.policy.log_archive),
        keep: settings.map(|settings| settings.policy.retention.unwrap_or(Retention::DEFAULT)),
    }
}

/// Deletes the objects of backups that the store has no more.
fn forget(facts: &Facts<'_>, of: &DatabaseBackupStatus, kept: Option<&[String]>, step: &mut Step) {
    let is_gone = |backup: &&Shared<DatabaseBackup>| {
        backup.status.as_ref().is_some_and(|status| {
            let named = status.result.as_ref().zip(kept);
            (&status.store_name, &status.cluster_uid) == (&of.store_name, &of.cluster_uid)
                && named.is_some_and(|(taken, kept)| !kept.contains(&taken.snapshot))
        })
    };
    step.acts
        .extend(facts.backups.iter().filter(is_gone).cloned().map(Act::Drop));
}

fn summary(taken: &BackupResult, warning: Option<String>) -> String {
    let size = |bytes: u64| match bytes {
        ..0x10_0000 => format!("{} KiB", bytes.div_ceil(1 << 10)),
        0x10_0000..0x2_8000_0000 => format!("{} MiB", bytes >> 20),
        _ => format!("{} GiB", bytes >> 30),
    };
    let (all, new) = (size(taken.bytes), size(taken.stored_bytes));
    let seconds = since(taken.start_time.0, taken.completion_time.0);
    let warning = warning.map(|why| format!("; warning: {why}"));
    format!(
        "{all} in {seconds} s, {new} more in the store{}",
        warning.unwrap_or_default()
    )
}

pub(super) fn record(
    facts: &Facts<'_>,
    backup: &DatabaseBackup,
    mut status: DatabaseBackupStatus,
    state: &State,
    step: &mut Step,
) {
    let mut tell = |said| {
        say(
            &mut status.conditions,
            said,
            backup.metadata.generation,
            facts.now,
        );
    };
    match state {
        State::Open(reason, message) => tell(("Complete", false, *reason, message)),
        State::Complete(message) => tell(("Complete", true, Reason::Stored, message)),
        State::Failed(Refusal { reason, message }) => {
            tell(("Complete", false, *reason, message));
            tell(("Failed", true, *reason, message));
        }
    }
    if backup.status.as_ref() != Some(&status) {
        let status = Some(status);
        let at = step
            .acts
            .iter()
            .position(|act| matches!(act, Act::Start(_)));
        let recorded = Act::Record(Box::new(DatabaseBackup {
            status,
            ..backup.clone()
        }));
        // What stands in a mover's way is told although its start fails.
        step.acts.insert(at.unwrap_or(step.acts.len()), recorded);
    }
}
