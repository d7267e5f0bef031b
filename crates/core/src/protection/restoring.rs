//! A Database that begins with a backup: its founder is given the data and founds the cluster with it, or the cluster
//! is given it once all members run. Then it is masked, and checked.
//!
//! Invariant: while `spec.restoreFrom` is there, no client is let in before a member says that it has a whole backup.

use backlot_api::DatabaseStatus;
use backlot_api::job::{Choice, Outcome, Task};
use backlot_api::protection::{RestoreFrom, Volume};
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;

use super::mover::{self, Run, Work};
use super::{Facts, RESTORED, SOON, Step, Subject, find, is_open, masking, since, snapshots};
use crate::founding_record;
use crate::origin::{self, RESTORE_FAILED, RESTORING, VERIFICATION_FAILED};
use crate::reason::{Refusal, refuse};

/// Seconds until a restore that failed is begun anew.
const AGAIN: i64 = 30;

/// Moves a restore on; answers whether backups have to wait for it.
pub(super) fn advance(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    status: &mut DatabaseStatus,
    step: &mut Step,
) -> bool {
    let told = find(&status.conditions, RESTORED).cloned();
    if told.as_ref().is_some_and(origin::is_over) {
        return subject.is_closed();
    }
    let Some(from) = origin::of(subject.database()) else {
        status
            .conditions
            .retain(|condition| condition.type_ != RESTORED);
        return false;
    };
    let (takers, has_data) = takers(subject);
    let job = format!("restore-{}", subject.wanted.cluster_uid);
    let run = mover::run(facts, &job);
    let state = match run {
        Some(Run::Ended(Outcome::Restored(restored), _))
            if status
                .backup
                .as_ref()
                .is_none_or(|it| it.restored.is_none()) =>
        {
            status.backup.get_or_insert_default().restored = Some(restored);
            step.job = Some(job);
            Ok(None)
        }
        Some(Run::Running) => {
            step.job = Some(job);
            // A failure is shown until a try succeeds.
            return true;
        }
        _ if has_data => finish(facts, subject, from, status, step),
        Some(Run::Ended(Outcome::Failed(why), at)) => {
            step.job = (since(at, facts.now) < AGAIN).then_some(job);
            Err(refuse(RESTORE_FAILED, why))
        }
        // The founder has not said it yet.
        Some(Run::Ended(..)) => {
            step.job = Some(job);
            Ok(None)
        }
        Some(Run::Waiting(_)) | None => {
            match begin(facts, subject, (from, &job), &takers, status, step) {
                Ok(()) if told.is_some_and(|told| told.reason == RESTORE_FAILED) => return true,
                begun => begun.map(|()| None),
            }
        }
    };
    match &state {
        Ok(Some(message)) => subject.say(status, (RESTORED, true, "Restored", message)),
        Ok(None) => subject.say(
            status,
            (
                RESTORED,
                false,
                RESTORING,
                &format!("a backup of {} is being restored", from.database),
            ),
        ),
        Err(Refusal { reason, message }) => subject.say(status, (RESTORED, false, reason, message)),
    }
    step.again = Some(SOON);
    // A Database that serves is backed up, also while its check waits.
    !has_data || subject.is_closed() || step.job.is_some() && state.is_ok()
}

/// Members that can be given the data now, and whether it has arrived.
fn takers(subject: Subject<'_>) -> (Vec<&MemberStatus>, bool) {
    if subject.wanted.manifest.restores_running() {
        let takers = Some(subject.serving()).filter(|_| subject.is_ready());
        let has_data = subject.members().flatten().any(|member| member.restored);
        return (takers.unwrap_or_default(), has_data);
    }
    let mut groups = subject.database().status.iter().flat_map(|it| &it.groups);
    let group = groups.find(|it| it.component == subject.wanted.manifest.bound_component());
    let named = group.and_then(|group| group.founder.as_ref());
    let founder = named.and_then(|it| subject.snapshot.agents.get(&it.member)?.known());
    (
        Vec::from_iter(founder.filter(|founder| founder.view_generation.is_some())),
        group.is_some_and(|it| it.founded) || founder.is_some_and(|it| it.restored),
    )
}

fn begin(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    (from, job): (&RestoreFrom, &str),
    takers: &[&MemberStatus],
    status: &mut DatabaseStatus,
    step: &mut Step,
) -> Result<(), Refusal> {
    let (store, repository) = facts.offers.source(from)?;
    masking::named(store, from)?;
    // Once the founder's volume is made from it, the snapshot may go.
    let volume = &mut status.backup.get_or_insert_default().volume;
    if volume.is_none() {
        *volume = snapshots::chosen(facts, subject, from, step)?;
    }
    let choice = choice(subject, from, volume.clone());
    if takers.is_empty() {
        return Ok(());
    }
    let (names, domain) = (
        takers.iter().map(|it| &it.member),
        &subject.snapshot.operator.cluster_domain,
    );
    let mut cluster = mover::cluster(subject.database(), names, domain);
    cluster.repository = repository;
    let work = Work::Task(Task::Restore(cluster, choice));
    mover::want(facts, subject, job, (store, work), step);
    mover::not_started(facts, job)
}

pub(super) fn choice(subject: Subject<'_>, from: &RestoreFrom, volume: Option<Volume>) -> Choice {
    Choice {
        engine: subject.wanted.manifest.engine.clone(),
        backup: from.backup.clone(),
        time: from.time,
        mask: from.mask.clone(),
        volume,
    }
}

/// Has the data masked, then checked; answers what it is when that is done.
fn finish(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    from: &RestoreFrom,
    status: &mut DatabaseStatus,
    step: &mut Step,
) -> Result<Option<String>, Refusal> {
    let is_masked = status
        .backup
        .as_ref()
        .is_some_and(|it| it.masked_by.is_some());
    let is_new = founding_record::was_never_open(subject.snapshot, &subject.wanted.manifest);
    if from.mask_image.is_some() && !is_masked && is_new {
        status.backup.get_or_insert_default().masked_by =
            Some(masking::advance(facts, subject, from, step)?);
        return Ok(None);
    }
    let restored = status.backup.as_ref().and_then(|it| it.restored.as_ref());
    let what = restored.map_or(format!("a backup of {}", from.database), |it| {
        format!(
            "{} as it was at {}, from backup {}",
            from.database, it.time.0, it.backup
        )
    });
    let masked = from
        .mask_image
        .as_ref()
        .map(|mask| format!("; masked by {mask}"));
    verify(
        facts,
        subject,
        from,
        what + &masked.unwrap_or_default(),
        step,
    )
}

/// Has the data checked once the Database is ready; answers what it is when that is done.
fn verify(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    from: &RestoreFrom,
    what: String,
    step: &mut Step,
) -> Result<Option<String>, Refusal> {
    let job = format!("verify-{}", subject.wanted.cluster_uid);
    let run = mover::run(facts, &job);
    step.job = run.as_ref().map(|_| job.clone());
    match run {
        Some(Run::Ended(Outcome::Damaged(why), _)) => Err(refuse(VERIFICATION_FAILED, why)),
        Some(Run::Ended(Outcome::Failed(why), at)) => {
            step.job.take_if(|_| since(at, facts.now) >= AGAIN);
            Err(refuse("NotVerifiedYet", why))
        }
        Some(Run::Ended(..)) => Ok(Some(format!("{what}; checked"))),
        Some(Run::Running) => Ok(None),
        _ if !subject.is_ready() => Ok(None),
        None if !subject.is_closed() && facts.backups.iter().any(|backup| is_open(backup)) => {
            Ok(None)
        }
        _ if !subject.wanted.has(Verb::Verify) => Ok(Some(what)),
        Some(Run::Waiting(_)) | None => {
            let first = subject.serving().first().map(|member| &member.member);
            let cluster = mover::cluster(
                subject.database(),
                first,
                &subject.snapshot.operator.cluster_domain,
            );
            let store = facts.offers.store(&from.store)?;
            let is_new =
                founding_record::was_never_open(subject.snapshot, &subject.wanted.manifest);
            if first.is_some() {
                mover::want(
                    facts,
                    subject,
                    &job,
                    (
                        store,
                        Work::Task(Task::Verify(cluster, from.mask_image.is_some() && is_new)),
                    ),
                    step,
                );
            }
            mover::not_started(facts, &job).map(|()| None)
        }
    }
}
