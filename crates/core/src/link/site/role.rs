//! State transitions of a replication link that are common to all topologies.

use backlot_api::link::{LinkRole, Phase, Topology};
use jiff::Timestamp;

use super::facts::{Facts, LinkedDatabase};
use super::{mirror, peer};
use crate::records::link_record::LinkRecord;

/// Computes the next link state to store in the cluster Secret.
pub(super) fn advance(facts: &Facts<'_>, end: &LinkedDatabase, stored: &LinkRecord) -> LinkRecord {
    let mut next = stored.clone();
    accept(facts, &mut next);
    match next.spec.topology {
        Topology::Mirror => mirror::advance(facts, end, next),
        Topology::Peer => peer::advance(facts, end, next),
    }
}

/// Returns the link state to store after the LocalDatabaseLink was deleted at time `at`.
pub(super) fn release(facts: &Facts<'_>, end: &LinkedDatabase, at: Timestamp) -> LinkRecord {
    let may_seed = |record: &LinkRecord| {
        let seed = record.view.seed.as_ref().filter(|_| !record.is_whole);
        let mut seeders = end
            .members
            .iter()
            .filter(|it| seed.is_some_and(|seed| seed.member == it.name));
        seeders.any(|it| {
            record.role() == LinkRole::Seeding || it.output_for(&record.view.link).is_none()
        })
    };
    match end.record.clone() {
        Some(done)
            if done.has_ended() && done.view.serial >= at.as_millisecond().unsigned_abs() =>
        {
            done
        }
        // Stop the seed first. If it finished after the promotion, it would overwrite client
        // writes.
        Some(mut record) if may_seed(&record) => {
            record.view.link.role = LinkRole::Fenced;
            record
        }
        _ => LinkRecord::new(&facts.local_link.spec, end.serial(at.max(facts.now)), None),
    }
}

/// Copies the mutable fields of the LocalDatabaseLink to the stored link state, unless they are
/// outdated. The peer's identity is stored once and never replaced.
fn accept(facts: &Facts<'_>, record: &mut LinkRecord) {
    let (received, recorded) = (&facts.local_link.spec, &mut record.spec);
    let Some(keys) = &mut record.keys else { return };
    let is_current =
        received.decision == recorded.decision || received.decision.epoch > recorded.decision.epoch;
    if received.link_uid == recorded.link_uid
        && is_current
        && recorded.decision.phase != Phase::Ended
    {
        if let Some(peer) = received
            .peer_identity
            .as_ref()
            .filter(|_| record.view.peer.is_empty())
            && keys.agree(&peer.public_key).is_some()
        {
            record.view.peer.clone_from(&peer.cluster_uid);
            recorded.peer_identity = Some(peer.clone());
        }
        if !record.view.peer.is_empty() || received.decision.phase == Phase::Ended {
            (recorded.decision, recorded.token) =
                (received.decision.clone(), received.token.clone());
            recorded.peer_addresses.clone_from(&received.peer_addresses);
        }
    }
    if keys.renew(facts.now) || record.view.trusted.is_empty() {
        record.view.trusted = keys.trusted();
    }
}
