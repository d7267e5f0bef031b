//! Brings logs from members' spools into the store, every minute.
//!
//! Invariants: a member lets a segment go only when the store has given back the same bytes; where copies of a
//! segment differ the leader's counts until a mark covers it, and the others are kept; a mark names
//! a segment that is stored.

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
use crate::{Site, Surroundings, sentence};

/// How much of the newest writes is in no store, at most.
const PAUSE: Duration = Duration::from_mins(1);
/// Time between rounds while the members shut down.
const SHUTDOWN: Duration = Duration::from_mins(3);
/// Pause after the first failures, which are mostly of a cluster that starts or elects.
const AGAIN: Duration = Duration::from_secs(5);
const QUICK_TRIES: u32 = 6;
/// Spooled segments at which a round starts early, so that a burst of writes does not fill the volume.
const BACKLOG: usize = 4;
/// Failures in a row after which the archiver ends: the next one has the keys as they are then.
const MOST_FAILURES: u32 = 20;

/// For work that holds a segment several times over in memory, or derives a key.
static ROOM: Semaphore = Semaphore::const_new(3);

fn with_room<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let _room = futures::executor::block_on(ROOM.acquire())?;
    work()
}

/// Archives until one cluster has failed for long, and answers why. Each has a thread, so that none waits for another.
pub fn run(clusters: &[Cluster], around: &'static impl Surroundings) -> anyhow::Error {
    let (failed, failure) = mpsc::channel();
    for cluster in clusters {
        let watched = cluster.clone();
        std::thread::spawn(move || watch_members(&watched, around));
        let (cluster, failed) = (cluster.clone(), failed.clone());
        std::thread::spawn(move || failed.send(keep(&cluster, around)));
    }
    drop(failed);
    failure.recv().unwrap_or_else(anyhow::Error::from)
}

/// Archives the log of one cluster until that has failed for long.
pub fn keep(cluster: &Cluster, around: &impl Surroundings) -> anyhow::Error {
    let (mut state, mut failures) = (None, 0);
    loop {
        let done = around.site(cluster).and_then(|mut site| {
            let due = around.now() + PAUSE;
            // Every member must receive the announcement of a shutdown.
            if !cluster.is_stopping {
                omit_silent_members(&mut site);
            }
            let (audit, last) = if let Some(state) = &mut state {
                state
            } else {
                // Opening the repository prevents archiving with a wrong password.
                let audit = with_room(|| Audit::new(&site))?;
                state.insert((audit, Log::of(&site, &site.uid)?.marks(0)?.pop()))
            };
            let mark = round(&site, last.as_ref(), || around.now()).inspect_err(|_| {
                if cluster.is_stopping {
                    // The engines may have stopped under an earlier archiver. A round empties the spools even then.
                    if let Err(error) =
                        Log::of(&site, &site.uid).and_then(|log| mark_tail(&log, None, 0))
                    {
                        tracing::warn!(error = sentence(&error), "cannot mark the end of the log");
                    }
                }
            })?;
            *last = Some(mark);
            let report = with_room(|| audit.check(&site, around.now()))?;
            if cluster.is_stopping {
                announce_shutdown(&site, report, around);
            } else {
                // An unreachable member receives the next report.
                site.members
                    .iter()
                    .for_each(|member| drop(member.report(&report)));
                wait_for_segments(&site, due, around);
            }
            Ok(())
        });
        match done {
            Ok(()) => failures = 0,
            Err(error) if failures == MOST_FAILURES => {
                return error.context(cluster.repository.clone());
            }
            Err(error) => {
                failures += 1;
                let error = sentence(&error);
                tracing::warn!(
                    database = cluster.repository,
                    error,
                    "the log is not stored"
                );
                let is_urgent = failures <= QUICK_TRIES || cluster.is_stopping;
                around.pause(if is_urgent { AGAIN } else { PAUSE });
            }
        }
    }
}

/// Probes all members at once, so that an unreachable one costs one timeout per round, not one per request.
fn omit_silent_members(site: &mut Site) {
    let responsive: Vec<_> = std::thread::scope(|scope| {
        let members = site.members.iter();
        let probes: Vec<_> = members
            .map(|it| scope.spawn(|| it.segments().map(|_| it.clone())))
            .collect();
        let results = probes.into_iter().filter_map(|probe| probe.join().ok());
        let log =
            |error: &anyhow::Error| tracing::warn!(error = sentence(error), "skipping a member");
        results.filter_map(|it| it.inspect_err(log).ok()).collect()
    });
    if !responsive.is_empty() {
        site.members = responsive;
    }
}

/// Waits until the next round is due, or a spool has a backlog.
fn wait_for_segments(site: &Site, due: Timestamp, around: &impl Surroundings) {
    loop {
        around.pause(AGAIN);
        let spool = site
            .members
            .iter()
            .find_map(|member| member.segments().ok());
        if around.now() >= due || spool.is_some_and(|names| names.len() >= BACKLOG) {
            return;
        }
    }
}

/// Reports repeatedly that the log is archived. The operator then deletes the pods.
fn announce_shutdown(site: &Site, mut report: ArchiveReport, around: &impl Surroundings) {
    report.draining = true;
    let until = around.now() + SHUTDOWN;
    while around.now() < until {
        site.members
            .iter()
            .for_each(|member| drop(member.report(&report)));
        around.pause(AGAIN);
    }
}

/// Archives the tail of each member that terminates. This needs no notice from the operator, which receives
/// none before the pods of a deleted namespace stop.
fn watch_members(cluster: &Cluster, around: &impl Surroundings) {
    std::thread::scope(|scope| {
        for index in 0..cluster.members.len() {
            scope.spawn(move || watch_member(cluster, index, around));
        }
    });
}

/// Reloads the keys after failures, because certificates rotate while the archiver runs.
fn watch_member(cluster: &Cluster, index: usize, around: &impl Surroundings) {
    let mut last_error = None;
    loop {
        // `keep` reports this error.
        let Ok(site) = around.site(cluster) else {
            around.pause(AGAIN);
            continue;
        };
        let member = &*site.members[index];
        // A new client must resolve a name that may be gone, so the first failures keep this one.
        let mut failures = 0;
        while failures < MOST_FAILURES {
            let outcome = store_tail(cluster, member, around);
            let error = outcome.err().as_ref().map(sentence);
            failures = if error.is_some() { failures + 1 } else { 0 };
            if error.is_some() && error != last_error {
                tracing::warn!(
                    member = member.name(),
                    error,
                    "cannot archive this member's log at its shutdown"
                );
            }
            last_error = error;
            around.pause(Duration::from_secs(1));
        }
    }
}

/// If the member terminates within one long poll, stores its spool, marks the new end of the log and lets it exit.
pub fn store_tail(
    cluster: &Cluster,
    member: &dyn Member,
    around: &impl Surroundings,
) -> Result<()> {
    let Some(tail) = member.wait_for_tail()? else {
        return Ok(());
    };
    let site = around.site(cluster)?;
    let log = Log::of(&site, &site.uid)?;
    let last = log.marks(0)?.pop().context("the log has no mark yet")?;
    // This prevents archiving with a wrong password.
    ensure!(
        log.is_authentic(&last)?,
        "the newest mark of the log is damaged"
    );
    // A restore ignores marks that are older than its backup, so the time advances where that is proven.
    let proven = tail
        .complete_until
        .unwrap_or(0)
        .min(around.now().as_second());
    let is_last_leader = proven > last.time;
    let spooled = member.segments()?;
    let newest = newest_segment(&spooled, &last.segment);
    // The engine has stopped, so only the content can reveal a fork that no round has seen.
    let marked = newest.map(|it| it.min(&last.segment));
    if let Some(name) = marked.filter(|it| is_last_leader && spooled.contains(it))
        && with_room(|| differs(&log, member, name))?
    {
        drain(
            &log.start_next(&site)?,
            member,
            OnConflict::StoreSpare,
            || around.now(),
        )?;
    } else {
        let conflict = if is_last_leader {
            OnConflict::ReplaceAfter(&last.segment)
        } else {
            OnConflict::StoreSpare
        };
        drain(&log, member, conflict, || around.now())?;
        mark_tail(&log, newest, proven)?;
    }
    // The agent may exit before it responds.
    drop(member.acknowledge_tail());
    Ok(())
}

/// Marks a member's last segment, or the newest stored one if a round has already emptied the spool.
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

/// Stores what members have, and answers how far the log is stored now; `last` is the newest mark so far.
pub fn round(site: &Site, last: Option<&Mark>, now: impl Fn() -> Timestamp) -> Result<Mark> {
    let mut log = Log::of(site, &site.uid)?;
    let time = now().as_second();
    let mut store = |force: bool| -> Result<_> {
        let mut end = End::read(&log, last)?;
        let (leader, rotated) = rotate(site, force, &end.lineages)
            .inspect_err(|_| drain_followers(site, &log, None, &now))?;
        if !force && end.is_after(&rotated.segment) {
            return Ok(None);
        }
        if with_room(|| end.is_abandoned(&log, leader, &rotated))? {
            (log, end.mark) = (log.start_next(site)?, None);
        }
        let marked = end.mark.as_ref().map_or("", |it| &it.segment);
        drain(&log, leader, OnConflict::ReplaceAfter(marked), &now)?;
        drain_followers(site, &log, Some(leader.name()), &now);
        let stored = log.segments(&rotated.segment)?;
        Ok(stored.contains_key(&rotated.segment).then_some(rotated))
    };
    let RotateLogOutput {
        segment, lineage, ..
    } = match store(false)? {
        Some(rotated) => rotated,
        // An idle engine names a segment that may be outdated, older than the spool, or in another store.
        None => store(true)?.context("the leader has not spooled its last segment")?,
    };
    let mark = Mark { time, segment };
    log.mark(&mark, lineage.as_deref())?;
    if let Some(last) = last.filter(|last| last.segment == mark.segment && last.time < time) {
        // The new one says more. A store that removes nothing keeps both.
        let _ = log.unmark(last);
    }
    for member in &site.members {
        // Who is away learns it later.
        let _ = member.confirm(time);
    }
    Ok(mark)
}

/// The member that leads, and the last segment of its log.
fn rotate<'a>(
    site: &'a Site,
    force: bool,
    lineages: &[String],
) -> Result<(&'a dyn Member, RotateLogOutput)> {
    let params = json!({"force": force, "lineages": lineages.join(" ")});
    let (mut leaders, mut refusals) = (vec![], vec![]);
    for member in &site.members {
        match member.call(Verb::RotateLog, &params, None) {
            Ok(output) => leaders.push((&**member, output)),
            Err(error) => refusals.push(sentence(&error)),
        }
    }
    match (leaders.pop(), leaders.pop()) {
        (None, _) => bail!("no member ends a segment: {}", refusals.join("; ")),
        (Some(one), Some(other)) => bail!(
            "both {} and {} say that they lead",
            one.0.name(),
            other.0.name()
        ),
        (Some((leader, output)), None) => {
            let rotated: RotateLogOutput = serde_json::from_value(output)?;
            ensure!(
                is_segment_name(&rotated.segment),
                "{} names no segment",
                leader.name()
            );
            Ok((leader, rotated))
        }
    }
}

/// Followers have what an earlier leader could not hand over. A failure blocks neither the others nor the mark.
fn drain_followers(site: &Site, log: &Log, leader: Option<&str>, now: impl Fn() -> Timestamp) {
    let conflict = leader.map_or(OnConflict::LeaveInSpool, |_| OnConflict::StoreSpare);
    for member in site.members.iter().filter(|it| Some(it.name()) != leader) {
        if let Err(error) = drain(log, &**member, conflict, &now) {
            tracing::warn!(
                member = member.name(),
                error = sentence(&error),
                "its spool is not emptied"
            );
        }
    }
}

/// What happens to a spooled segment if the store has a different, intact one with its name.
#[derive(Clone, Copy)]
enum OnConflict<'a> {
    /// It replaces the stored one if its name sorts after this one, and is otherwise a spare.
    ReplaceAfter(&'a str),
    StoreSpare,
    /// The member may be the leader, and then the segment is the only evidence of a fork.
    LeaveInSpool,
}

/// Moves a spool's segments into the store.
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
        let is_stored = with_room(|| {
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
