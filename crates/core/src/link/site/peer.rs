//! Determines a Database's state in a Peer link, in which both Databases accept writes (SPEC.md
//! §5.13).
//!
//! Invariant: the Database is never fenced or seeded, regardless of the hub's decision.

use backlot_api::link::Phase;

use super::facts::{Facts, LinkedDatabase};
use crate::records::link_record::LinkRecord;

/// Computes the next stored state of a Peer link.
pub(super) fn advance(facts: &Facts<'_>, end: &LinkedDatabase, mut next: LinkRecord) -> LinkRecord {
    let phase = next.spec.decision.phase;
    if phase == Phase::Ended {
        return next.ended();
    }
    let is_granted = facts.check_grant(&next.spec).is_ok();
    next.view.link.epoch = next.spec.decision.epoch;
    next.view.link.serves = is_granted && phase != Phase::Proposed;
    facts.connect(end, &mut next, is_granted);
    next
}
