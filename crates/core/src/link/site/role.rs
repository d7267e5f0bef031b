//! What becomes of a record, in every family.

use backlot_api::link::{Family, LinkRole, Phase};
use jiff::Timestamp;

use super::facts::{End, Facts};
use super::{joint, mirror};
use crate::records::link_record::LinkRecord;

/// The record one step on.
pub(super) fn advance(facts: &Facts<'_>, end: &End, stored: &LinkRecord) -> LinkRecord {
    let mut next = stored.clone();
    accept(facts, &mut next);
    match next.half.topology {
        Family::Mirror => mirror::advance(facts, end, next),
        Family::Stretch | Family::Peer => joint::advance(facts, end, next),
    }
}

/// The record after a person has deleted the half at this time.
pub(super) fn release(facts: &Facts<'_>, end: &End, at: Timestamp) -> LinkRecord {
    let may_seed = |record: &LinkRecord| {
        let seed = record
            .view
            .seed
            .as_ref()
            .filter(|it| !record.is_whole && it.member.is_some());
        let mut seeders = end
            .members
            .iter()
            .filter(|it| seed.is_some_and(|seed| seed.is_for(&it.name)));
        seeders
            .any(|it| record.role() == LinkRole::Seeding || it.answer(&record.view.link).is_none())
    };
    match end.record.clone() {
        Some(done) if done.is_over() && done.view.serial >= at.as_millisecond().unsigned_abs() => {
            done
        }
        // The seed of a stretch needs no peer, and is seen through.
        Some(record)
            if record.half.topology == Family::Stretch && record.role() == LinkRole::Seeding =>
        {
            joint::advance(facts, end, record)
        }
        // A seed that ends later would replace what clients have written by then.
        Some(mut record) if may_seed(&record) => {
            record.view.link.role = LinkRole::Fenced;
            record
        }
        _ => LinkRecord::new(&facts.half.spec, end.serial(at.max(facts.now)), None),
    }
}

/// Takes from the half what may change, unless it is old. The peer's first identity is pinned.
fn accept(facts: &Facts<'_>, record: &mut LinkRecord) {
    let (told, kept) = (&facts.half.spec, &mut record.half);
    let Some(keys) = &mut record.keys else { return };
    let is_current = told.decision == kept.decision || told.decision.epoch > kept.decision.epoch;
    if told.link_uid == kept.link_uid && is_current && kept.decision.phase != Phase::Ended {
        if let Some(peer) = told
            .peer_identity
            .as_ref()
            .filter(|_| record.view.peer.is_empty())
            && keys.agree(&peer.public_key).is_some()
        {
            record.view.peer.clone_from(&peer.cluster_uid);
            kept.peer_identity = Some(peer.clone());
        }
        if !record.view.peer.is_empty() || told.decision.phase == Phase::Ended {
            (kept.decision, kept.token) = (told.decision.clone(), told.token.clone());
            kept.peer_addresses.clone_from(&told.peer_addresses);
        }
    }
    if keys.renew(facts.now) || record.view.trusted.is_empty() {
        record.view.trusted = keys.trusted();
    }
}
