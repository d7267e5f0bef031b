//! Operations that restore a Database in place. Here it is decided that one begins; then [`crate::aside`] makes
//! room, and the rest is as with any restore.
//!
//! Invariants: nothing stops before a mover has found the backup; an Operation begins once, and only on the
//! cluster that it names.

use backlot_api::job::{Outcome, Task};
use backlot_api::labels::CLUSTER_UID;
use backlot_api::operation::Restore;
use backlot_api::protection::InPlace;
use backlot_api::{Database, Operation};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;

use super::mover::{self, Run, Work};
use super::restoring;
use super::{Act, Facts, RESTORED, SOON, Step, Subject, find, is_open, since, snapshots, taking};
use crate::course::Course::{self, Complete, Refused, Waits};
use crate::link_record::LinkRecord;
use crate::origin::RESTORING;
use crate::origin::VERIFICATION_FAILED;
use crate::reason::{Refusal, refuse};
use crate::snapshot::ImageFacts;
use crate::{aside, course, origin, validate};

/// Seconds after which one that has not begun is given up: a later start would surprise. Until then a log may
/// still be on its way into the store.
const PATIENCE: i64 = 300;
/// Seconds between two searches.
const AGAIN: i64 = 10;

/// Moves the Operations on; answers whether other work has to wait.
pub(super) fn advance(facts: &Facts<'_>, subject: Option<Subject<'_>>, step: &mut Step) -> bool {
    let database = facts.snapshot.map(|snapshot| &snapshot.database);
    let mut is_busy = database.and_then(aside::due).is_some();
    let mut open: Vec<_> = facts.operations.iter().filter(|it| !it.is_over()).collect();
    // The newest first: it may be the correction of another one.
    open.sort_by_key(|it| std::cmp::Reverse((it.creation_timestamp(), it.name_any())));
    for operation in open {
        let Some(restore) = &operation.spec.restore else {
            continue;
        };
        let age = operation
            .creation_timestamp()
            .map(|it| since(it.0, facts.now));
        let course = match (database.and_then(|it| begun(it, operation)), subject) {
            (Some(course), _) => course,
            _ if said(operation).is_some_and(|it| it.reason == RESTORING) => superseded(
                database.filter(|_| age <= Some(2 * PATIENCE)),
                operation,
                restore,
            ),
            _ if age.is_some_and(|age| age > PATIENCE) => given_up(operation),
            (None, None) => Waits(
                "NotObserved",
                format!(
                    "spec.database: {} is not there, or not understood now",
                    operation.spec.database
                ),
            ),
            (None, Some(_)) if is_busy => {
                Waits("Searching", "another restore comes first".to_owned())
            }
            (None, Some(_)) if is_backing_up(facts) => Waits(
                "Searching",
                "a backup is being made; wait for it, or delete it".to_owned(),
            ),
            (None, Some(subject)) => {
                let course = begin(facts, subject, operation, restore, step);
                is_busy = course.is_ok();
                course.unwrap_or_else(|it| Refused(it.reason, it.message))
            }
        };
        let mut told = Operation::clone(operation);
        let status = told.status.get_or_insert_default();
        status.conditions =
            course::conditions(course, &status.conditions, operation, &facts.now.into());
        if told.status != operation.status {
            step.acts.push(Act::Answer(Box::new(told)));
        }
        step.again = Some(SOON);
    }
    is_busy
}

fn said(operation: &Operation) -> Option<&Condition> {
    find(&operation.status.as_ref()?.conditions, "Complete")
}

/// It may be the last of the data that is to be replaced.
fn is_backing_up(facts: &Facts<'_>) -> bool {
    let is_open = facts.backups.iter().any(|backup| is_open(backup));
    let job = facts.mover.and_then(mover::job_of);
    is_open && job.is_some_and(|job| job.starts_with("backup-"))
}

/// Of one that had begun, and that status does not name.
fn superseded(database: Option<&Database>, operation: &Operation, restore: &Restore) -> Course {
    let uid = database.and_then(|it| it.status.as_ref()?.cluster_uid.as_ref());
    if uid == Some(&restore.replaces) {
        // The cache is behind. After long it is rather that somebody has gone back to the old data.
        return Waits(
            RESTORING,
            said(operation)
                .map(|it| it.message.clone())
                .unwrap_or_default(),
        );
    }
    let message = format!(
        "another restore has begun, or the Database is gone. {}",
        old_data(&restore.replaces)
    );
    Refused("Superseded", message)
}

fn old_data(uid: &str) -> String {
    format!("Claims and Secret of before have the label {CLUSTER_UID}={uid}")
}

fn given_up(operation: &Operation) -> Course {
    let why = said(operation).map_or("the operator was away", |it| &it.message);
    Refused(
        "RestoreRefused",
        format!("given up after {PATIENCE} seconds: {why}"),
    )
}

/// How an Operation stands that has begun.
fn begun(database: &Database, operation: &Operation) -> Option<Course> {
    let own = origin::in_place(database)
        .filter(|it| Some(&it.cluster_uid) == operation.metadata.uid.as_ref())?;
    let status = database.status.as_ref()?;
    let restored = find(&status.conditions, RESTORED)?;
    let message = format!("{}. {}", restored.message, old_data(&own.replaces));
    Some(match &*restored.reason {
        _ if restored.status == "True" => Complete(message),
        VERIFICATION_FAILED => Refused(VERIFICATION_FAILED, message),
        _ => Waits(RESTORING, restored.message.clone()),
    })
}

fn is_possible(subject: Subject<'_>, Restore { from, replaces }: &Restore) -> Result<(), Refusal> {
    let wanted = subject.wanted;
    let refused = |why: &str| Err(refuse("RestoreRefused", why));
    if *replaces != wanted.cluster_uid {
        return refused(
            "spec.restore.replaces is not the Database's status.clusterUid; another restore may have come first",
        );
    }
    if LinkRecord::within(subject.snapshot).is_some_and(|it| !it.is_over()) {
        return refused(
            "the Database is linked; end the link first, or restore into a new Database",
        );
    }
    taking::method(subject)?;
    // New members are made from the spec as it is, and from the class.
    let is_offered = matches!(subject.snapshot.image, ImageFacts::Usable(_));
    let validation = validate::validate(subject.snapshot);
    if validation.held.is_some() {
        return refused(
            "a plan of the Database waits, which new members would follow; approve it or take it back",
        );
    }
    if !is_offered || !validation.refusals.is_empty() {
        return refused(
            "the Database's spec is refused, or its class no longer offers its version",
        );
    }
    let bound = wanted.manifest.bound_component();
    if wanted.root(bound) != bound {
        return refused(
            "a Database with separate voters cannot begin with a backup; restore into one without",
        );
    }
    if subject
        .database()
        .spec
        .restore_from
        .as_ref()
        .is_some_and(|it| it.mask_image.is_some())
    {
        return refused(
            "the Database is a masked copy, and stays one; restore into a new Database",
        );
    }
    if from.mask.is_some() || from.mask_image.is_some() {
        return refused("spec.restore.from: masks are for copies; restore into a new Database");
    }
    if wanted.paused || wanted.stopped || subject.snapshot.objects.secret.is_none() {
        return refused("the Database is paused or stopped, or its Secret is gone");
    }
    Ok(())
}

/// Has the backup looked for, and begins when it is found.
fn begin(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    operation: &Operation,
    restore: &Restore,
    step: &mut Step,
) -> Result<Course, Refusal> {
    let (database, Restore { from, replaces }) = (subject.database(), restore);
    is_possible(subject, restore)?;
    let (store, repository) = facts.offers.source(from)?;
    let uid = operation.uid().unwrap_or_default();
    let job = format!("find-{uid}");
    let run = mover::run(facts, &job);
    step.job = run.as_ref().map(|_| job.clone());
    let why = match run {
        Some(Run::Ended(Outcome::Restored(found), _)) => {
            let mut told = database.clone();
            let status = told.status.get_or_insert_default();
            let backup = status.backup.get_or_insert_default();
            (backup.restored, backup.last_verified_restore, backup.volume) = (None, None, None);
            backup.in_place = Some(InPlace {
                cluster_uid: uid,
                replaces: replaces.clone(),
                from: from.clone(),
            });
            let message = format!("from backup {}", found.backup);
            subject.say(status, (RESTORED, false, RESTORING, &message));
            step.acts.insert(0, Act::Tell(Box::new(told)));
            return Ok(Waits(RESTORING, message));
        }
        Some(Run::Ended(Outcome::Failed(why), at)) => {
            step.job.take_if(|_| since(at, facts.now) >= AGAIN);
            Some(why.replace("spec.restoreFrom", "spec.restore.from"))
        }
        Some(Run::Ended(..) | Run::Running) => None,
        Some(Run::Waiting(_)) | None => {
            let domain = &subject.snapshot.operator.cluster_domain;
            let mut cluster = mover::cluster(database, [], domain);
            cluster.repository = repository;
            let task = |choice| Work::Task(Task::Find(cluster, choice));
            let begun = snapshots::chosen(facts, subject, from, step).and_then(|volume| {
                let choice = restoring::choice(subject, from, volume);
                mover::want(facts, subject, &job, (store, task(choice)), step);
                mover::not_started(facts, &job)
            });
            begun
                .err()
                .map(|it| it.message.replace("spec.restoreFrom", "spec.restore.from"))
        }
    };
    // A failure is shown until a search succeeds.
    let said = said(operation)
        .filter(|it| it.reason == "Searching")
        .map(|it| it.message.clone());
    let why = why
        .map(|why| format!("{why}. Nothing was changed"))
        .or(said);
    Ok(Waits(
        "Searching",
        why.unwrap_or("the backup is looked for".to_owned()),
    ))
}
