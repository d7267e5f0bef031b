//! The spool: a directory into which the engine puts its log until a mover has stored it (SPEC §5.6).
//!
//! Invariants: it is made only before a start, so an engine that runs beside one has filled it from
//! its first write on; the agent removes a segment only when a mover has stored it, or archiving is off.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use backlot_standard::backup::{LogState, LogStatus, LogTail, is_segment_name};
use serde::{Deserialize, Serialize};

use crate::log;
use crate::pilot::state::State;
use crate::pilot::{Pilot, disk};

/// The agent's own file in the spool.
const RECORD: &str = ".backlot.json";
/// Exists while the image has not spooled a finished segment.
const INCOMPLETE: &str = "/run/db/spool-incomplete";
/// A mover confirms every minute; after three that it missed, people should know.
const BEHIND_SECONDS: i64 = 240;
const PAUSE: Duration = Duration::from_secs(10);
/// How long a terminating agent waits for the archiver.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the agent keeps running after that timeout, so that the operator can read the failure.
const REPORT_TIME: Duration = Duration::from_secs(5);
/// How long a request for the log's tail is held open.
const LONG_POLL: Duration = Duration::from_secs(20);
/// Most segments that are named at once.
const LISTED: usize = 4096;

/// Times in Unix seconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    since: i64,
    stored_until: Option<i64>,
}

impl Record {
    fn status(self, now: i64) -> LogStatus {
        let state = match self.stored_until {
            None => LogState::New,
            Some(until) if now - until > BEHIND_SECONDS => LogState::Behind(until),
            Some(_) => LogState::Current,
        };
        let since = self.since;
        LogStatus { since, state }
    }
}

/// Where this member's spool is, or would be.
pub fn directory(pilot: &Pilot) -> Option<PathBuf> {
    let path = pilot
        .image
        .as_ref()
        .ok()?
        .manifest
        .backup
        .as_ref()?
        .spool
        .as_ref()?;
    let is_own = pilot.is_volume && pilot.state.borrow().volume.is_own();
    is_own.then(|| pilot.settings.paths.at(path))
}

/// Whether the log is to be archived; `None` without a view.
fn is_wanted(state: &State) -> Option<bool> {
    Some(state.view.as_ref()?.view.log_archive)
}

/// What waits for a restart: settings, and the spool if the engine runs without one that is wanted.
pub fn pending_restart(state: &State) -> Vec<String> {
    let lacks = state.is_running() && is_wanted(state) == Some(true) && !state.session.spools;
    let settings = state.session.pending_restart.iter().cloned();
    settings
        .chain(lacks.then(|| "backup.logArchive".to_owned()))
        .collect()
}

/// Before a start: makes the spool if it is wanted, and answers whether it is. A full volume keeps no engine
/// from its start, and another start would not help: the member reports no spool then.
pub async fn make(pilot: &Pilot) -> bool {
    let is_wanted = is_wanted(&pilot.state.borrow()) == Some(true);
    let Some(directory) = directory(pilot).filter(|_| is_wanted) else {
        return is_wanted;
    };
    let make = move || {
        if !directory.join(RECORD).exists() {
            std::fs::create_dir_all(&directory)?;
            let (since, stored_until) = (log::unix_seconds(), None);
            write(
                &directory,
                Record {
                    since,
                    stored_until,
                },
            )?;
        }
        Ok(())
    };
    if let Err(error) = disk::apart(make).await {
        log::event(
            log::Level::Error,
            "the spool cannot be made",
            &[("error", &error)],
        );
    }
    look(pilot).await;
    true
}

/// Before a copy of another member's data: what the engine skips is in no segment of this spool. The next start
/// begins it anew, and keeps what it has.
pub async fn interrupt(pilot: &Pilot) {
    if let Some(directory) = directory(pilot) {
        // Mostly there is none.
        let _ = disk::apart(move || std::fs::remove_file(directory.join(RECORD))).await;
    }
}

/// Tells how far the store is, and removes a spool that nobody wants, as long as the process lives.
pub async fn keep(pilot: Rc<Pilot>) {
    while let Some(directory) = directory(&pilot) {
        if is_wanted(&pilot.state.borrow()) == Some(false) {
            if pilot.state.borrow().session.spools {
                pilot.update_session(|session| session.spools = false);
            }
            // Mostly there is none. The record goes first: what stays of a spool has gaps.
            let remove = move || {
                let _ = std::fs::remove_file(directory.join(RECORD));
                std::fs::remove_dir_all(directory)
            };
            let _ = disk::apart(remove).await;
        }
        look(&pilot).await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn look(pilot: &Pilot) {
    let Some(directory) = directory(pilot) else {
        return;
    };
    let record = disk::apart(move || read(&directory)).await.ok();
    let status = record.map(|record| record.status(log::unix_seconds()));
    if pilot.state.borrow().log != status {
        pilot.update(|state| state.log = status);
    }
}

/// Takes a mover's word that the store has every write until these Unix seconds.
pub async fn confirm(pilot: &Pilot, directory: PathBuf, until: i64) -> io::Result<()> {
    let note = move || {
        let (record, stored_until) = (read(&directory)?, Some(until));
        write(
            &directory,
            Record {
                stored_until,
                ..record
            },
        )
    };
    disk::apart(note).await?;
    look(pilot).await;
    Ok(())
}

/// Returns the tail of the log as soon as the exit waits for the archiver, or `None` after [`LONG_POLL`].
pub async fn wait_for_tail(pilot: &Pilot) -> Option<LogTail> {
    let _ = tokio::time::timeout(LONG_POLL, pilot.until(|state| state.log_tail.is_some())).await;
    pilot.state.borrow().log_tail
}

/// Waits until the archiver has the segments that the engine's shutdown wrote.
///
/// A leader cannot know whether another member outlives it, so it waits if an archiver has ever served it. It has
/// already resigned. A follower waits only if the archiver has reported that the whole cluster is stopping.
pub async fn wait_until_drained(pilot: &Pilot) {
    let is_spooled = !pilot.settings.paths.at(INCOMPLETE).exists();
    pilot.update(|state| {
        let has_archiver = state.log.is_some_and(|log| log.state != LogState::New);
        let is_stopping =
            state.log.is_some() && state.archive.as_ref().is_some_and(|it| it.draining);
        if is_stopping || has_archiver && state.led_until.is_some() {
            let exit = state.engine.last_exit.as_ref();
            let is_clean =
                exit.is_some_and(|exit| exit.code == Some(0)) && !state.engine.was_forced;
            let complete_until = state.led_until.filter(|_| is_clean && is_spooled);
            state.log_tail = Some(LogTail { complete_until });
        }
    });
    let drained = pilot.until(|state| state.log_tail.is_none());
    if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        log::event(
            log::Level::Error,
            "the archiver did not confirm the last log segments",
            &[],
        );
        // A follower has no writes that the leader's segments lack.
        if pilot.state.borrow().led_until.is_none() {
            return;
        }
        pilot.update(|state| state.archive.get_or_insert_default().drain_failed = true);
        tokio::time::sleep(REPORT_TIME).await;
    }
}

/// Names of the oldest segments, in order.
pub fn segments(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = vec![];
    for entry in std::fs::read_dir(directory)? {
        let name = entry?.file_name().into_string();
        names.extend(name.ok().filter(|name| is_segment_name(name)));
    }
    names.sort();
    names.truncate(LISTED);
    Ok(names)
}

fn read(directory: &Path) -> io::Result<Record> {
    disk::read_json(&directory.join(RECORD)).ok_or(io::ErrorKind::NotFound.into())
}

fn write(directory: &Path, record: Record) -> io::Result<()> {
    disk::replace(&directory.join(RECORD), &serde_json::to_vec(&record)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_behind_when_nobody_has_confirmed_for_minutes() {
        let state = |stored_until, now| {
            Record {
                since: 5,
                stored_until,
            }
            .status(now)
            .state
        };
        assert_eq!(state(None, 9000), LogState::New);
        assert_eq!(state(Some(100), 340), LogState::Current);
        assert_eq!(state(Some(100), 341), LogState::Behind(100));
    }
}
