//! Detects that the leader's history has diverged (forked) from the archived log (ADR 39).
//!
//! Invariants between two forks: every recovery point descends from the backups before it, and a
//! segment that a recovery point needs never changes. An ordinary failover preserves both, even if
//! it drops the end of the log.

use anyhow::Result;
use backlot_standard::backup::RotateLogOutput;

use crate::log::{Log, Mark, Segments};
use crate::member::Member;

/// The newest segments and history positions of an archived log, used to detect a diverged leader.
/// Read it before querying the leader, so that a healthy leader never appears to be behind it.
pub(crate) struct End {
    pub mark: Option<Mark>,
    /// Positions in the database's history that the archived log contains. A leader that lacks any
    /// of them has diverged from the archive.
    pub lineages: Vec<String>,
    /// The log segments from the latest recovery point onwards.
    segments: Segments,
}

impl End {
    /// Reads the end of the archived log. Pass an earlier recovery point as `known` to list fewer
    /// objects.
    pub fn read(log: &Log, known: Option<&Mark>) -> Result<Self> {
        let mark = log.marks(known.map_or(0, |it| it.time))?.pop();
        let mut lineages = log.lineages_of_backups()?;
        if let Some(mark) = &mark {
            lineages.extend(log.lineage_of_mark(mark)?);
        }
        let segments = log.segments(mark.as_ref().map_or("", |it| &it.segment))?;
        Ok(Self {
            mark,
            lineages,
            segments,
        })
    }

    /// Whether the log archive contains a segment whose name sorts after `segment`.
    pub fn is_after(&self, segment: &str) -> bool {
        newest_segment(self.segments.keys(), segment).is_some_and(|it| **it > *segment)
    }

    /// Whether the leader's history has diverged from the archived log. Call this after
    /// `rotate-log`.
    pub fn is_abandoned(
        &self,
        log: &Log,
        leader: &dyn Member,
        rotated: &RotateLogOutput,
    ) -> Result<bool> {
        if rotated.diverged || self.is_after(&rotated.segment) {
            return Ok(true);
        }
        // Two starts from one volume snapshot can produce the same timeline, with different writes.
        // Segments of earlier timelines prove nothing, because a former follower may have partial
        // copies.
        let Some((first, mark)) = rotated.timeline_from.as_ref().zip(self.mark.as_ref()) else {
            return Ok(false);
        };
        for name in leader.segments()? {
            if (first..=&mark.segment).contains(&&name) && differs(log, leader, &name)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether a member's log segment differs from an intact archived segment of the same name.
pub(crate) fn differs(log: &Log, member: &dyn Member, name: &str) -> Result<bool> {
    let stored = log.segments(name)?.get(name).map(|it| log.try_read(it));
    match stored.transpose()?.flatten() {
        Some(stored) => Ok(stored != member.segment(name)?),
        None => Ok(false),
    }
}

/// Returns the log segment name that sorts last. Names with a different length than `example` are
/// ignored, because they are other files, such as timeline histories.
pub(crate) fn newest_segment<'a>(
    names: impl IntoIterator<Item = &'a String>,
    example: &str,
) -> Option<&'a String> {
    names
        .into_iter()
        .filter(|it| it.len() == example.len())
        .max()
}
