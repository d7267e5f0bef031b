//! When the next backup is due. The DatabaseBackups themselves are the only memory: one that was missed is made up
//! once, and a Database without any gets one at once.

use backlot_api::Reason;
use backlot_api::{DatabaseBackup, DatabaseBackupSpec, Shared, labels};
use jiff::Timestamp;
use kube::ResourceExt as _;

use super::execution::method;
use super::log_status::lacks_base;
use super::{Act, Facts, SOON, Step, Subject, conditions_of, find, is_open, made, since, taken};
use crate::model::calendar;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;

/// Seconds after a failure until the next try, times the failures in a row that are kept.
const AGAIN: i64 = 300;
/// Seconds that a backup may be late, beside the time that the last one took.
pub(super) const GRACE: i64 = 3600;
/// Failed backups of a schedule whose objects stay.
const FAILURES_KEPT: usize = 3;
/// Minimum seconds between a backup and one that damage triggers. The cause may persist.
const REPAIR_PAUSE: i64 = 120;

/// The first time of a schedule after `then`, or why there is none.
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

/// Whether it is time for the next of `own`, the oldest first; or it `is_needed` anyway. Drops old failures.
pub(super) fn is_due(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    own: &[&Shared<DatabaseBackup>],
    schedule: &str,
    is_needed: bool,
    step: &mut Step,
) -> bool {
    let mut scheduled = own.to_vec();
    scheduled.retain(|backup| label(*backup, labels::SCHEDULED).is_some());
    let is_failed = |backup: &&&Shared<DatabaseBackup>| !is_open(backup) && taken(backup).is_none();
    let old = scheduled.iter().rev().filter(is_failed).skip(FAILURES_KEPT);
    step.acts
        .extend(old.map(|backup| Act::Drop((*backup).clone())));

    let last = scheduled.iter().rfind(|backup| taken(backup).is_some());
    // A schedule that cannot be read is told of, and keeps nobody from the first backup.
    let is_time = last
        .is_none_or(|last| next(subject, schedule, made(last)).is_ok_and(|next| next <= facts.now));
    let failures: Vec<_> = scheduled.iter().rev().take_while(is_failed).collect();
    let failed = failures
        .first()
        .and_then(|backup| find(conditions_of(backup), "Failed"));
    let rests = failed.is_some_and(|failed| {
        since(failed.last_transition_time.0, facts.now)
            < AGAIN * i64::try_from(failures.len()).unwrap_or(1)
    });
    (is_time || is_needed) && !rests && !facts.backups.iter().any(|backup| is_open(backup))
}

/// Orders a backup if one is due.
pub(super) fn advance(facts: &Facts<'_>, subject: Subject<'_>, step: &mut Step) {
    let Some(settings) = subject.settings else {
        return;
    };
    let is_time = is_due(
        facts,
        subject,
        &subject.own(facts),
        &settings.policy.schedule,
        lacks_base(facts, subject)
            || has_other_data(facts, subject)
            || needs_repair(facts, subject)
            || super::presence::is_damaged(facts, subject)
            || super::preflight::is_log_too_long(facts, subject),
        step,
    );
    let is_possible = method(subject).is_ok() && facts.offers.store(&settings.store_name).is_ok();
    if !is_possible || !is_time {
        return;
    }
    step.again = Some(SOON);
    // While a new database grows its members are told much, which would end a backup.
    if subject.is_ready() || subject.own(facts).iter().any(|it| taken(it).is_some()) {
        order(facts, subject, None, step);
    }
}

/// Orders a scheduled backup, or a volume snapshot of this class: one in a minute at most.
pub(super) fn order(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    class: Option<&String>,
    step: &mut Step,
) {
    let database = subject.wanted.name.clone();
    let kind = class.map_or("", |_| "-snapshot");
    let name = format!("{database}{kind}-{}", facts.now.strftime("%Y%m%d-%H%M"));
    let spec = DatabaseBackupSpec::new(database, class.cloned());
    let mut backup = DatabaseBackup::new(&name, spec);
    backup.metadata.namespace = Some(subject.wanted.namespace.clone());
    backup
        .labels_mut()
        .insert(labels::SCHEDULED.to_owned(), "true".to_owned());
    if !facts.backups.iter().any(|backup| backup.name_any() == name) {
        step.acts.push(Act::Order(Box::new(backup)));
    }
}

/// Whether a new backup should replace a damaged one, or start the log again after a gap.
fn needs_repair(facts: &Facts<'_>, subject: Subject<'_>) -> bool {
    let problem = super::log_status::archive_problem(facts, subject);
    problem.is_some_and(|it| it.backup_finished <= facts.now.as_second() - REPAIR_PAUSE)
}

/// Whether a link has replaced the data since the newest backup began.
pub(super) fn has_other_data(facts: &Facts<'_>, subject: Subject<'_>) -> bool {
    let status = subject.database().status.as_ref();
    let seeded = status.and_then(|it| it.link.as_ref()?.last_seed_time.as_ref());
    let own = subject.own(facts);
    seeded.is_some_and(|at| {
        own.iter()
            .filter_map(|it| taken(it))
            .all(|it| it.start_time < *at)
    })
}
