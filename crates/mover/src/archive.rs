//! Archives log segments from the members' spool directories to the store, once a minute. A mark
//! records the time up to which the archive is complete.
//!
//! Invariants:
//! - A member deletes a segment only after the same bytes were read back from the store.
//! - If copies of a segment differ, the leader's copy wins until a mark covers the segment. The
//!   other copies are kept.
//! - A mark always names a stored segment.

use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::job::Cluster;
use backlot_standard::backup::{ArchiveReport, RotateLogOutput, is_segment_name};
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use serde_json::json;
use tokio::sync::Semaphore;

use crate::audit::Audit;
use crate::fork::{End, differs, newest_segment};
use crate::log::{Log, Mark};
use crate::member::Member;
use crate::{ClusterAccess, Surroundings, format_error};

/// Time between archiving rounds, which bounds the age of unarchived writes.
const ROUND_INTERVAL: Duration = Duration::from_mins(1);
/// Time between archiving rounds while the members shut down.
const SHUTDOWN_INTERVAL: Duration = Duration::from_mins(3);
/// Delay before log archiving is retried after its first few failures, which usually occur during
/// startup or an election.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const QUICK_RETRIES: u32 = 6;
/// Number of unarchived log segments at which archiving starts early, so that a burst of writes
/// does not fill the volume.
const BACKLOG: usize = 4;
/// Consecutive failures after which the archiver exits. The pod that replaces it receives current
/// TLS keys.
const MAX_FAILURES: u32 = 20;

/// Limits the concurrency of memory-intensive work: processing a log segment, or deriving an
/// encryption key.
static MEMORY_PERMITS: Semaphore = Semaphore::const_new(3);

fn with_memory_permit<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let _permit = futures::executor::block_on(MEMORY_PERMITS.acquire())?;
    work()
}

/// Archives the transaction logs of `clusters` until one cluster fails persistently, and returns
/// that error. Each cluster has its own thread, so clusters do not block each other.
pub fn run(clusters: &[Cluster], environment: &'static impl Surroundings) -> anyhow::Error {
    let (failed, failure) = mpsc::channel();
    for cluster in clusters {
        let watched = cluster.clone();
        std::thread::spawn(move || watch_members(&watched, environment));
        let (cluster, failed) = (cluster.clone(), failed.clone());
        std::thread::spawn(move || failed.send(archive_cluster(&cluster, environment)));
    }
    drop(failed);
    failure.recv().unwrap_or_else(anyhow::Error::from)
}

/// Archives the log of one cluster until it fails persistently, and returns the last error.
pub fn archive_cluster(cluster: &Cluster, environment: &impl Surroundings) -> anyhow::Error {
    let (mut state, mut failures) = (None, 0);
    loop {
        let result = environment.connect(cluster).and_then(|mut access| {
            let due = environment.now() + ROUND_INTERVAL;
            // Every member must receive the announcement of a shutdown.
            if !cluster.is_stopping {
                omit_unreachable_members(&mut access);
            }
            let (audit, last) = if let Some(state) = &mut state {
                state
            } else {
                // Opening the repository prevents archiving with a wrong password.
                let audit = with_memory_permit(|| Audit::new(&access))?;
                state.insert((audit, Log::of(&access, &access.uid)?.marks(0)?.pop()))
            };
            let mark = round(&access, last.as_ref(), || environment.now()).inspect_err(|_| {
                if cluster.is_stopping {
                    // The engines may have stopped under an earlier archiver. A round empties the
                    // spools even then.
                    if let Err(error) =
                        Log::of(&access, &access.uid).and_then(|log| mark_tail(&log, None, 0))
                    {
                        tracing::warn!(
                            error = format_error(&error),
                            "cannot record the latest recoverable time in the log archive"
                        );
                    }
                }
            })?;
            *last = Some(mark);
            let report = with_memory_permit(|| audit.check(&access, environment.now()))?;
            if cluster.is_stopping {
                announce_shutdown(&access, report, environment);
            } else {
                // An unreachable member receives the next report.
                access
                    .members
                    .iter()
                    .for_each(|member| drop(member.report(&report)));
                wait_for_segments(&access, due, environment);
            }
            Ok(())
        });
        match result {
            Ok(()) => failures = 0,
            Err(error) if failures == MAX_FAILURES => {
                return error.context(cluster.repository.clone());
            }
            Err(error) => {
                failures += 1;
                let error = format_error(&error);
                tracing::warn!(
                    database = cluster.repository,
                    error,
                    "cannot archive the database's transaction log to the backup store"
                );
                let is_urgent = failures <= QUICK_RETRIES || cluster.is_stopping;
                environment.pause(if is_urgent {
                    RETRY_DELAY
                } else {
                    ROUND_INTERVAL
                });
            }
        }
    }
}

/// Excludes unreachable members from this round of log archiving. All members are probed in
/// parallel, so that an unreachable member causes only one timeout.
fn omit_unreachable_members(access: &mut ClusterAccess) {
    let responsive: Vec<_> = std::thread::scope(|scope| {
        let members = access.members.iter();
        let probes: Vec<_> = members
            .map(|it| scope.spawn(|| it.segments().map(|_| it.clone())))
            .collect();
        let results = probes.into_iter().filter_map(|probe| probe.join().ok());
        let log = |error: &anyhow::Error| {
            tracing::warn!(
                error = format_error(error),
                "log archiving is skipping an unreachable member"
            );
        };
        results.filter_map(|it| it.inspect_err(log).ok()).collect()
    });
    if !responsive.is_empty() {
        access.members = responsive;
    }
}

/// Waits until the next archiving round is due, or a member has a backlog of log segments.
fn wait_for_segments(access: &ClusterAccess, due: Timestamp, environment: &impl Surroundings) {
    loop {
        environment.pause(RETRY_DELAY);
        let spool = access
            .members
            .iter()
            .find_map(|member| member.segments().ok());
        if environment.now() >= due || spool.is_some_and(|names| names.len() >= BACKLOG) {
            return;
        }
    }
}

/// Reports repeatedly to the members of a stopping database that their log is archived, so that the
/// operator can delete their pods.
fn announce_shutdown(
    access: &ClusterAccess,
    mut report: ArchiveReport,
    environment: &impl Surroundings,
) {
    report.draining = true;
    let until = environment.now() + SHUTDOWN_INTERVAL;
    while environment.now() < until {
        access
            .members
            .iter()
            .for_each(|member| drop(member.report(&report)));
        environment.pause(RETRY_DELAY);
    }
}

/// Archives the final log segments of each terminating member. Watches the members directly,
/// because the operator gets no notice before the pods of a deleted namespace stop.
fn watch_members(cluster: &Cluster, environment: &impl Surroundings) {
    std::thread::scope(|scope| {
        for index in 0..cluster.members.len() {
            scope.spawn(move || watch_member(cluster, index, environment));
        }
    });
}

/// Archives one member's final log segments whenever it terminates. Reloads the keys after
/// failures, because certificates rotate while the archiver runs.
fn watch_member(cluster: &Cluster, index: usize, environment: &impl Surroundings) {
    let mut last_error = None;
    loop {
        // The archiving loop reports this error.
        let Ok(access) = environment.connect(cluster) else {
            environment.pause(RETRY_DELAY);
            continue;
        };
        let member = &*access.members[index];
        // A new client must resolve a name that may be gone, so the first failures keep this one.
        let mut failures = 0;
        while failures < MAX_FAILURES {
            let outcome = store_tail(cluster, member, environment);
            let error = outcome.err().as_ref().map(format_error);
            failures = if error.is_some() { failures + 1 } else { 0 };
            if error.is_some() && error != last_error {
                tracing::warn!(
                    member = member.name(),
                    error,
                    "cannot archive the final transaction log segments of a member that is \
                     shutting down"
                );
            }
            last_error = error;
            environment.pause(Duration::from_secs(1));
        }
    }
}

/// Waits briefly for the member to terminate. If it does, archives its remaining log segments,
/// records the latest recoverable time and lets the member exit.
///
/// # Errors
/// Fails if the member or the store is unavailable, or the log's newest mark is missing or damaged.
pub fn store_tail(
    cluster: &Cluster,
    member: &dyn Member,
    environment: &impl Surroundings,
) -> Result<()> {
    let Some(tail) = member.wait_for_tail()? else {
        return Ok(());
    };
    let access = environment.connect(cluster)?;
    let log = Log::of(&access, &access.uid)?;
    let last = log.marks(0)?.pop().context(
        "the log archive has no recovery point yet, so the latest recoverable time is \
            unknown",
    )?;
    // This prevents archiving with a wrong password.
    ensure!(
        log.is_authentic(&last)?,
        "the log archive's newest recovery point, which stores the latest recoverable time, is \
         damaged"
    );
    // A restore ignores marks that are older than its backup, so the time advances where that is
    // proven.
    let proven = tail
        .complete_until
        .unwrap_or(0)
        .min(environment.now().as_second());
    let is_last_leader = proven > last.time;
    let spooled = member.segments()?;
    let newest = newest_segment(&spooled, &last.segment);
    // The engine has stopped, so only the content can reveal a fork that no round has seen.
    let marked = newest.map(|it| it.min(&last.segment));
    if let Some(name) = marked.filter(|it| is_last_leader && spooled.contains(it))
        && with_memory_permit(|| differs(&log, member, name))?
    {
        drain(
            &log.start_next(&access)?,
            member,
            OnConflict::StoreSpare,
            || environment.now(),
        )?;
    } else {
        let conflict = if is_last_leader {
            OnConflict::ReplaceAfter(&last.segment)
        } else {
            OnConflict::StoreSpare
        };
        drain(&log, member, conflict, || environment.now())?;
        mark_tail(&log, newest, proven)?;
    }
    // The agent may exit before it responds.
    drop(member.acknowledge_tail());
    Ok(())
}

/// Stores a recovery point at `time` for a terminating member's last log segment `spooled`, or for
/// the newest archived segment if `spooled` is `None`. Does nothing if the log has no earlier
/// recovery point.
fn mark_tail(log: &Log, spooled: Option<&String>, time: i64) -> Result<()> {
    let Some(last) = log.marks(0)?.pop() else {
        return Ok(());
    };
    let stored = log.segments(&last.segment)?;
    let newest = spooled.or_else(|| newest_segment(stored.keys(), &last.segment));
    let time = time.max(last.time);
    match newest.cloned().map(|segment| Mark { time, segment }) {
        Some(mark) if mark.segment >= last.segment && mark != last => {
            log.mark(&mark, log.lineage_of_mark(&last)?.as_deref())
        }
        _ => Ok(()),
    }
}

/// Archives all pending log segments. Returns a recovery point with the time up to which the
/// archive is now complete. `last` is the previous recovery point.
///
/// # Errors
/// Fails unless exactly one member acts as the leader and its segments and the mark can be stored.
pub fn round(
    access: &ClusterAccess,
    last: Option<&Mark>,
    now: impl Fn() -> Timestamp,
) -> Result<Mark> {
    let mut log = Log::of(access, &access.uid)?;
    let time = now().as_second();
    let mut store = |force: bool| -> Result<_> {
        let mut end = End::read(&log, last)?;
        let (leader, rotated) = rotate(access, force, &end.lineages)
            .inspect_err(|_| drain_followers(access, &log, None, &now))?;
        if !force && end.is_after(&rotated.segment) {
            return Ok(None);
        }
        if with_memory_permit(|| end.is_abandoned(&log, leader, &rotated))? {
            (log, end.mark) = (log.start_next(access)?, None);
        }
        let marked = end.mark.as_ref().map_or("", |it| &it.segment);
        drain(&log, leader, OnConflict::ReplaceAfter(marked), &now)?;
        drain_followers(access, &log, Some(leader.name()), &now);
        let stored = log.segments(&rotated.segment)?;
        Ok(stored.contains_key(&rotated.segment).then_some(rotated))
    };
    let RotateLogOutput {
        segment, lineage, ..
    } = match store(false)? {
        Some(rotated) => rotated,
        // An idle engine names a segment that may be outdated, older than the spool, or in another
        // store.
        None => {
            store(true)?.context("the leader has not queued its last log segment for archiving")?
        }
    };
    let mark = Mark { time, segment };
    log.mark(&mark, lineage.as_deref())?;
    if let Some(last) = last.filter(|last| last.segment == mark.segment && last.time < time) {
        // The new mark supersedes the old one. A store that forbids deletion keeps both.
        let _ = log.unmark(last);
    }
    for member in &access.members {
        // An unreachable member receives a later confirmation.
        let _ = member.confirm(time);
    }
    Ok(mark)
}

/// Closes the current log segment. Returns the leader and the output of its `rotate-log` verb.
fn rotate<'a>(
    access: &'a ClusterAccess,
    force: bool,
    lineages: &[String],
) -> Result<(&'a dyn Member, RotateLogOutput)> {
    let params = json!({"force": force, "lineages": lineages.join(" ")});
    let (mut leaders, mut refusals) = (vec![], vec![]);
    for member in &access.members {
        match member.call(Verb::RotateLog, &params, None) {
            Ok(output) => leaders.push((&**member, output)),
            Err(error) => refusals.push(format_error(&error)),
        }
    }
    match (leaders.pop(), leaders.pop()) {
        (None, _) => bail!(
            "no member could rotate the log for archiving: {}",
            refusals.join("; ")
        ),
        (Some(one), Some(other)) => bail!(
            "both {} and {} claim to be the leader, so the transaction log cannot be rotated for \
             archiving",
            one.0.name(),
            other.0.name()
        ),
        (Some((leader, output)), None) => {
            let rotated: RotateLogOutput = serde_json::from_value(output)?;
            ensure!(
                is_segment_name(&rotated.segment),
                "member {} returned an invalid log segment name",
                leader.name()
            );
            Ok((leader, rotated))
        }
    }
}

/// Archives log segments left on followers, such as a former leader. A failure does not block the
/// rest of the archiving round.
fn drain_followers(
    access: &ClusterAccess,
    log: &Log,
    leader: Option<&str>,
    now: impl Fn() -> Timestamp,
) {
    let conflict = leader.map_or(OnConflict::LeaveInSpool, |_| OnConflict::StoreSpare);
    for member in access.members.iter().filter(|it| Some(it.name()) != leader) {
        if let Err(error) = drain(log, &**member, conflict, &now) {
            tracing::warn!(
                member = member.name(),
                error = format_error(&error),
                "cannot archive the member's queued log segments"
            );
        }
    }
}

/// What to do with a member's log segment if the store has different, intact content under its
/// name.
#[derive(Clone, Copy)]
enum OnConflict<'a> {
    /// Replace the archived log segment if its name sorts after the given segment name. Otherwise
    /// keep both copies.
    ReplaceAfter(&'a str),
    StoreSpare,
    /// Leave the log segment on the member. If that member is the leader, the segment is the only
    /// evidence that its history has diverged from the archive.
    LeaveInSpool,
}

/// Moves a member's unarchived log segments into the backup store.
fn drain(
    log: &Log,
    member: &dyn Member,
    conflict: OnConflict<'_>,
    now: impl Fn() -> Timestamp,
) -> Result<()> {
    let names = member.segments()?;
    let Some(first) = names.first() else {
        return Ok(());
    };
    let stored = log.segments(first)?;
    for name in &names {
        let is_stored = with_memory_permit(|| {
            let content = member.segment(name)?;
            let known = stored.get(name).map(|object| log.try_read(object));
            match (known.transpose()?.flatten(), conflict) {
                (None, _) => log.add(name, &content, now())?,
                (Some(known), _) if known == content => {}
                (_, OnConflict::LeaveInSpool) => return Ok(false),
                (_, OnConflict::ReplaceAfter(marked)) if **name > *marked => {
                    log.add(name, &content, now())?;
                }
                _ => log.add_spare(name, &content, now())?,
            }
            Ok(true)
        })?;
        if is_stored {
            member.release(name)?;
        }
    }
    Ok(())
}
