//! Detects that a leader does not continue the archived log (ADR 39).
//!
//! Invariants within one generation of a log: each backup is an ancestor of the marks that follow
//! it, and a name that a mark covers never gets another content. An ordinary failover keeps both,
//! even if it drops the end of the log.

use anyhow::Result;
use backlot_standard::backup::RotateLogOutput;

use crate::log::{Log, Mark, Segments};
use crate::member::Member;

/// The end of an archived log. It is read before the leader is asked, so a leader that continues it
/// is never behind.
pub(crate) struct End {
    pub mark: Option<Mark>,
    /// What the leader's history must contain.
    pub lineages: Vec<String>,
    /// The marked segment and those after it.
    segments: Segments,
}

impl End {
    /// `known` is an earlier mark, which shortens the listing.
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

    /// Whether the store has a segment whose name sorts after this one.
    pub fn is_after(&self, segment: &str) -> bool {
        newest_segment(self.segments.keys(), segment).is_some_and(|it| **it > *segment)
    }

    /// Whether the leader, which has just ended a segment, has another history than the log.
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

/// Whether the store has an intact copy of a spooled segment with another content.
pub(crate) fn differs(log: &Log, member: &dyn Member, name: &str) -> Result<bool> {
    let stored = log.segments(name)?.get(name).map(|it| log.try_read(it));
    match stored.transpose()?.flatten() {
        Some(stored) => Ok(stored != member.segment(name)?),
        None => Ok(false),
    }
}

/// The greatest name with the length of `example`. Other names are files such as a timeline's
/// history.
pub(crate) fn newest_segment<'a>(
    names: impl IntoIterator<Item = &'a String>,
    example: &str,
) -> Option<&'a String> {
    names
        .into_iter()
        .filter(|it| it.len() == example.len())
        .max()
}
