//! Finds gaps in an archived log from the names of its stored objects.

use std::collections::BTreeMap;

use anyhow::Result;
use backlot_standard::segment_names::SegmentNames;
use jiff::Timestamp;

use crate::ARCHIVE_DELAY;
use crate::log::{Log, Mark, Segments, stored_at};
use crate::repository::Record;

/// The first missing or unreadable log segment, which limits point-in-time recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Name of the log segment.
    pub segment: String,
    /// The latest time that can be restored without the missing segment. `None` if no log can be
    /// replayed after the backup.
    pub reachable: Option<Timestamp>,
}

impl Gap {
    /// Describes the missing log segment `segment`, and derives the latest recoverable time from
    /// the recovery points in `marks`.
    pub(crate) fn at(segment: &str, marks: &[Mark]) -> Self {
        let before = marks.iter().take_while(|mark| *mark.segment < *segment);
        Self {
            segment: segment.to_owned(),
            reachable: before.last().map(Mark::timestamp),
        }
    }

    /// Returns a message that explains how far `backup` can be restored without the missing log
    /// segment.
    pub fn describe(&self, backup: &str) -> String {
        let reachable = self.reachable.map_or(
            format!(
                "Backup {backup} can be restored, but point-in-time recovery to a later time \
                is not possible from it"
            ),
            |time| {
                format!(
                    "Point-in-time recovery from backup {backup} is possible only up to \
                {time}"
                )
            },
        );
        format!(
            "log segment {} is missing or damaged in the log archive (members discard segments \
             that are not yet archived when their volume is nearly full). {reachable}",
            self.segment
        )
    }
}

/// For a backup from before the database's history diverged, returns the latest recoverable time
/// and a message that explains the limit.
pub(crate) fn describe_fork(log: &Log, backup: &Record) -> Result<(Timestamp, String)> {
    let (marks, segments) = list_after(log, backup)?;
    let reachable = first_gap(backup, &marks, &segments)
        .map_or(marks.last().map(Mark::timestamp), |gap| gap.reachable)
        .unwrap_or(backup.taken.completion_time.0);
    let message = format!(
        "the history of the database has forked, for example in a forced recovery. Backup {} can be restored up \
         to {reachable}; to restore a later state, use a backup that was taken after the fork",
        backup.name
    );
    Ok((reachable, message))
}

/// Returns a warning if log segments were archived long after the last recovery point. A restore to
/// that recovery point would silently omit the later writes.
pub(crate) fn describe_unmarked(
    backup: &Record,
    marks: &[Mark],
    segments: &Segments,
) -> Option<String> {
    let last = marks.last();
    let end = last.map_or(backup.taken.completion_time.0, Mark::timestamp);
    // The archiver stores segments before their recovery point, so allow for an interrupted round.
    let tolerance = if last.is_some() { ARCHIVE_DELAY } else { 0 };
    let (name, _) = segments.iter().find(|(name, object)| {
        last.is_none_or(|mark| **name > mark.segment)
            && stored_at(object).is_some_and(|time| time > end.as_second() + tolerance)
    })?;
    let remedy = last.map_or(format!("backupName to {}", backup.name), |_| {
        format!("targetTime to {end}")
    });
    Some(format!(
        "the log archive has no recovery point after {end}, although segment {name} was stored \
         later. To restore without the later writes, set spec.restoreFrom.{remedy}"
    ))
}

/// Lists the recovery points (marks) and log segments archived after a backup.
pub(crate) fn list_after(log: &Log, backup: &Record) -> Result<(Vec<Mark>, Segments)> {
    let Some(first) = &backup.taken.log_from else {
        return Ok((vec![], Segments::new()));
    };
    // Marks first: the archiver writes a mark after its segments.
    let marks = log.marks(backup.taken.completion_time.0.as_second())?;
    Ok((marks, log.segments(first)?))
}

/// Returns the first missing log segment between a backup and the last recovery point in `marks`.
pub(crate) fn first_gap(backup: &Record, marks: &[Mark], segments: &Segments) -> Option<Gap> {
    let first = backup.taken.log_from.as_ref()?;
    let marks =
        &marks[marks.partition_point(|it| it.timestamp() < backup.taken.completion_time.0)..];
    let last = &marks.last()?.segment;
    let mut marked = marks.iter().map(|mark| &mark.segment);
    let absent = marked.find(|name| (first..=last).contains(name) && !segments.contains_key(*name));
    let mut missing = Vec::from_iter(absent.cloned());
    if let Some(names) = &backup.segment_names {
        missing.extend(first_skipped(names, first, last, segments));
        let history = names.history_between(first, last);
        missing.extend(history.filter(|name| !segments.contains_key(name)));
    }
    Some(Gap::at(missing.iter().min()?, marks))
}

/// Finds the first gap in the log segment numbers. A segment from an earlier timeline (branch of
/// the database's history) does not continue the log.
fn first_skipped(
    names: &SegmentNames,
    first: &str,
    last: &str,
    segments: &Segments,
) -> Option<String> {
    let (mut timeline, start) = names.parse(first)?;
    let (last_timeline, end) = names.parse(last)?;
    let mut stored = BTreeMap::<_, Vec<_>>::new();
    for (timeline, number) in segments.keys().filter_map(|name| names.parse(name)) {
        stored.entry(number).or_default().push(timeline);
    }
    let numbers = std::iter::successors(Some(start), |number| names.next(*number));
    for number in numbers.take_while(|number| *number <= end) {
        let timelines = stored.get(&number).into_iter().flatten();
        match timelines
            .filter(|it| (timeline..=last_timeline).contains(it))
            .min()
        {
            Some(next) => timeline = *next,
            None => return Some(names.format(timeline, number)),
        }
    }
    None
}
