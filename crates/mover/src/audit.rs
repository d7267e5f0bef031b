//! Periodic checks that the present state of a database can be restored.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use backlot_api::job::Outcome;
use backlot_standard::backup::{ArchiveProblem, ArchiveReport};
use jiff::Timestamp;

use crate::ClusterAccess;
use crate::continuity::{describe_fork, describe_unmarked, first_gap, list_after};
use crate::log::{Log, Segments, restored_bytes};
use crate::repository::{Depth, Record, Repository, Snapshot};

/// Seconds between full checks, which cover all backups and the log that was archived before the
/// newest backup.
const FULL_CHECK_INTERVAL: i64 = 900;
/// Number of archived log segments that each check downloads to detect corruption. Successive
/// checks sample different segments.
const SAMPLED_SEGMENTS: usize = 4;
/// The reported log size is rounded down to a multiple of this many bytes, so that the report of an
/// idle database rarely changes.
const SIZE_STEP: u64 = 16 << 20;

/// Returns [`Outcome::Done`] if all objects of a backup and its later log exist, and otherwise
/// [`Outcome::Damaged`].
///
/// # Errors
/// Fails if the store cannot be read or the password is wrong.
pub fn check_presence(access: &ClusterAccess, snapshot_id: &str) -> Result<Outcome> {
    let missing = format!("the newest backup (snapshot {snapshot_id}) is missing from the store");
    let Some(repository) = Repository::open(access)? else {
        return Ok(Outcome::Damaged(missing));
    };
    let mut snapshots = repository.snapshots()?.into_iter();
    let damage = match snapshots.find(|it| it.record.taken.snapshot == snapshot_id) {
        Some(snapshot) => {
            let damage = repository.reader()?.damage(&snapshot, Depth::Presence)?;
            damage.or(log_damage(access, &snapshot.record)?)
        }
        None => Some(missing),
    };
    Ok(damage.map_or(Outcome::Done, Outcome::Damaged))
}

/// Describes the first missing object in the log after a backup. This covers a stopped database,
/// which has no archiver to run an [`Audit`].
fn log_damage(access: &ClusterAccess, backup: &Record) -> Result<Option<String>> {
    let (marks, segments) = list_after(&Log::after(access, backup)?, backup)?;
    let gap = first_gap(backup, &marks, &segments).map(|gap| gap.describe(&backup.name));
    Ok(gap.or_else(|| describe_unmarked(backup, &marks, &segments)))
}

/// State that is kept between the periodic checks that a database's backups and archived log are
/// restorable.
pub struct Audit {
    repository: Repository,
    /// Time of the last full check, and the snapshot files that existed then.
    last_full_check: Option<(i64, Vec<(String, u64)>)>,
    newest: Option<Record>,
    newest_damage: Option<String>,
    recoverable_from: Option<i64>,
    /// Log objects that could not be decrypted.
    corrupt: BTreeSet<String>,
    next_sample: usize,
}

impl Audit {
    /// Opens the repository, which also proves that the password is correct.
    ///
    /// # Errors
    /// Fails if the repository does not exist or cannot be opened.
    pub fn new(access: &ClusterAccess) -> Result<Self> {
        Ok(Self {
            repository: Repository::open(access)?.context(
                "cannot check the log archive: the first backup has not started, so the backup \
                 repository does not exist",
            )?,
            last_full_check: None,
            newest: None,
            newest_damage: None,
            recoverable_from: None,
            corrupt: BTreeSet::new(),
            next_sample: 0,
        })
    }

    /// Checks the log since the newest backup, and at longer intervals all backups and the older
    /// log.
    ///
    /// # Errors
    /// Fails if the store cannot be read. Damage is returned in the report.
    pub fn check(&mut self, access: &ClusterAccess, now: Timestamp) -> Result<ArchiveReport> {
        let files = access.store.below("snapshots").list()?;
        let is_current = self.last_full_check.as_ref().is_some_and(|(time, known)| {
            now.as_second() - time < FULL_CHECK_INTERVAL && *known == files
        });
        if !is_current || self.newest_damage.is_some() {
            self.check_backups(access)?;
            self.last_full_check = Some((now.as_second(), files));
        }
        let checked_at = self.last_full_check.as_ref().map(|it| it.0);
        let Some(newest) = self.newest.clone() else {
            // Only the operator knows whether a backup should exist.
            return Ok(ArchiveReport {
                checked_at,
                ..ArchiveReport::default()
            });
        };
        let log = Log::after(access, &newest)?;
        let (marks, mut segments) = list_after(&log, &newest)?;
        self.sample(&log, &segments)?;
        segments.retain(|_, object| !self.corrupt.contains(object));
        let end = if log.generation < Log::of(access, &access.uid)?.generation {
            Some(describe_fork(&log, &newest)?)
        } else {
            first_gap(&newest, &marks, &segments).map(|gap| {
                (
                    gap.reachable.unwrap_or(newest.taken.completion_time.0),
                    gap.describe(&newest.name),
                )
            })
        };
        let (reachable, message) = end.unzip();
        Ok(ArchiveReport {
            checked_at,
            newest_backup: Some(newest.taken.completion_time.0.as_second()),
            log_bytes: restored_bytes(segments.values()) / SIZE_STEP * SIZE_STEP,
            recoverable_from: self.recoverable_from,
            problem: message
                .or(self.newest_damage.clone())
                .map(|message| ArchiveProblem {
                    backup_finished: newest.taken.completion_time.0.as_second(),
                    recoverable_to: reachable.map(Timestamp::as_second),
                    message,
                }),
            ..ArchiveReport::default()
        })
    }

    fn check_backups(&mut self, access: &ClusterAccess) -> Result<()> {
        let repository = self.repository.reopen(access)?;
        let mut backups = repository.snapshots()?;
        backups
            .retain(|it| it.record.cluster_uid == access.uid && it.record.taken.log_from.is_some());
        self.newest = backups.last().map(|it| it.record.clone());
        let generation = self.newest.as_ref().map(|it| it.log_generation);
        backups.retain(|it| Some(it.record.log_generation) == generation);
        let Some((oldest, newest)) = backups.first().zip(backups.last()) else {
            return Ok(());
        };
        let mut reader = repository.reader()?;
        if reader.damage(newest, Depth::Presence)?.is_some() {
            // A concurrent prune may have moved data while the index was loading.
            reader = repository.reader()?;
        }
        self.newest_damage = reader.damage(newest, Depth::Presence)?;
        let (mut marks, mut segments) =
            list_after(&Log::after(access, &oldest.record)?, &oldest.record)?;
        segments.retain(|_, object| !self.corrupt.contains(object));
        // A later gap limits the end of the recoverable range, not its start.
        let finished = |backup: &Snapshot| backup.record.taken.completion_time.0.as_second();
        marks.truncate(marks.partition_point(|mark| mark.time < finished(newest)) + 1);
        self.recoverable_from = Some(finished(newest));
        for backup in &backups {
            if first_gap(&backup.record, &marks, &segments).is_none()
                && reader.damage(backup, Depth::Presence)?.is_none()
            {
                self.recoverable_from = Some(finished(backup));
                break;
            }
        }
        Ok(())
    }

    fn sample(&mut self, log: &Log, segments: &Segments) -> Result<()> {
        let start = self.next_sample % segments.len().max(1);
        self.next_sample = start + SAMPLED_SEGMENTS;
        let rotation = segments.values().cycle().skip(start);
        for object in rotation.take(SAMPLED_SEGMENTS.min(segments.len())) {
            if log.is_intact(object)? {
                self.corrupt.remove(object);
            } else {
                self.corrupt.insert(object.clone());
            }
        }
        Ok(())
    }
}
