//! Brings logs from members' spools into the store, every minute.
//!
//! Invariants: a member lets a segment go only when the store has given it back; where copies of a segment
//! differ, the leader's counts and none that was stored is lost; a mark names a segment that is stored.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_api::job::Cluster;
use backlot_standard::backup::{RotateLogOutput, is_segment_name};
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use serde_json::json;

use crate::log::{Log, Mark, Segments};
use crate::member::Member;
use crate::{Site, Surroundings, sentence};

/// How much of the newest writes is in no store, at most.
const PAUSE: Duration = Duration::from_mins(1);
/// Pause after a failure, which is mostly a cluster that starts or elects.
const AGAIN: Duration = Duration::from_secs(10);

/// Archives for ever. Each cluster has a thread, so that none waits for another.
pub fn run(clusters: &[Cluster], around: &impl Surroundings) -> ! {
    std::thread::scope(|scope| {
        for cluster in clusters {
            scope.spawn(move || keep(cluster, around));
        }
    });
    loop {
        around.pause(PAUSE);
    }
}

fn keep(cluster: &Cluster, around: &impl Surroundings) -> ! {
    let mut last = None;
    loop {
        let done = around
            .site(cluster)
            .and_then(|site| round(&site, last.as_ref(), || around.now()));
        around.pause(match done {
            Ok(mark) => {
                last = Some(mark);
                PAUSE
            }
            Err(error) => {
                let error = sentence(&error);
                tracing::warn!(
                    database = cluster.repository,
                    error,
                    "the log is not stored"
                );
                AGAIN
            }
        });
    }
}

/// Stores what members have, and answers how far the log is stored now; `last` is the answer before.
pub fn round(site: &Site, last: Option<&Mark>, now: impl Fn() -> Timestamp) -> Result<Mark> {
    let log = Log::of(site, &site.uid)?;
    let time = now().as_second();
    let mut rotated = rotate(site, false);
    let mut drained = drain(site, &log, rotated.as_ref().ok().map(|it| it.0), &now);
    let is_stored =
        |segment: &str| Ok::<_, anyhow::Error>(log.segments(segment)?.contains_key(segment));
    // An idle engine names a segment that may be of before the spool, or of another store.
    if drained.is_ok()
        && rotated
            .as_ref()
            .is_ok_and(|it| is_stored(&it.1).is_ok_and(|is| !is))
    {
        rotated = rotate(site, true);
        drained = drain(site, &log, rotated.as_ref().ok().map(|it| it.0), &now);
    }
    let (_, segment) = rotated?;
    drained?;
    ensure!(is_stored(&segment)?, "no member has the segment {segment}");
    let mark = Mark { time, segment };
    log.mark(&mark)?;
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
fn rotate(site: &Site, force: bool) -> Result<(&dyn Member, String)> {
    let mut refusals = vec![];
    for member in &site.members {
        match member.call(Verb::RotateLog, &json!({"force": force}), None) {
            Ok(output) => {
                let RotateLogOutput { segment } = serde_json::from_value(output)?;
                ensure!(
                    is_segment_name(&segment),
                    "{} names no segment",
                    member.name()
                );
                return Ok((&**member, segment));
            }
            Err(error) => refusals.push(sentence(&error)),
        }
    }
    None.with_context(|| format!("no member ends a segment: {}", refusals.join("; ")))
}

/// Empties all spools, the leader's first. Others have what an earlier leader took with it.
fn drain(
    site: &Site,
    log: &Log,
    leader: Option<&dyn Member>,
    now: impl Fn() -> Timestamp,
) -> Result<()> {
    let leads = |member: &dyn Member| leader.is_some_and(|leader| leader.name() == member.name());
    let mut members: Vec<&dyn Member> = site.members.iter().map(|member| &**member).collect();
    members.sort_by_key(|member| !leads(*member));
    for member in members {
        let names = match member.segments() {
            Err(_) if !leads(member) => continue,
            names => names?,
        };
        let Some(first) = names.first() else { continue };
        let stored = log.segments(first)?;
        for name in &names {
            take(log, &stored, member, leads(member), name, now())?;
        }
    }
    Ok(())
}

fn take(
    log: &Log,
    stored: &Segments,
    member: &dyn Member,
    leads: bool,
    name: &str,
    now: Timestamp,
) -> Result<()> {
    // One that cannot be read is as good as none.
    let known = stored.get(name).and_then(|object| log.read(object).ok());
    if leads || known.is_none() {
        let content = member.segment(name)?;
        if known.as_deref() != Some(&content) {
            if known.is_some() {
                let member = member.name();
                tracing::warn!(
                    member,
                    segment = name,
                    "differs from what is stored; both are kept"
                );
            }
            log.add(name, &content, now)?;
        }
    }
    member.release(name)
}
