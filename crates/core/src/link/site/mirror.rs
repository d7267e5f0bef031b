//! Determines a Database's role in a one-way (Mirror) replication link from the hub's choice of
//! writer and the LinkGrant.
//!
//! Invariants: a Database that has not joined the link is seeded only after all members were fenced
//! and it was then found empty. Revoking a grant stops replication and never makes a copy writable.

use backlot_api::link::{LinkRole, Phase, ReplicationState};
use backlot_standard::link::{Seed, is_token};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::facts::{Facts, LinkedDatabase};
use crate::records::link_record::{JOIN_SERIAL_INCREMENT, LinkRecord};

/// Computes the next stored state of a one-way (Mirror) replication link.
pub(super) fn advance(facts: &Facts<'_>, end: &LinkedDatabase, mut next: LinkRecord) -> LinkRecord {
    recover_from_reports(end, &mut next);
    let (grant, decision) = (facts.grant_for(&next.spec), next.spec.decision.clone());
    let (sends, receives) = grant.map_or((false, false), |it| (it.send, it.receive));
    let (phase, is_writer) = (decision.phase, decision.writer == next.spec.side);
    let may_write = is_writer && phase != Phase::Switching && (sends || !next.is_copy);
    if phase == Phase::Ended && (may_write || !next.has_joined) {
        return next.ended();
    }
    if is_writer && sends && phase != Phase::Proposed {
        join(&mut next);
    }
    let previous_role = next.role();
    let role = match phase {
        Phase::Proposed => previous_role,
        _ if may_write || !receives && previous_role.accepts_writes() => LinkRole::Writer,
        _ if !receives || is_writer => LinkRole::Fenced,
        Phase::Seeding => seed(end, &mut next),
        // Until it is seeded, the Database holds independent data and keeps its role.
        _ if !next.has_joined => previous_role,
        Phase::Mirroring | Phase::Switching => LinkRole::Mirror,
        Phase::Forced | Phase::Joined | Phase::Ended => LinkRole::Fenced,
    };
    let is_open = sends && phase != Phase::Ended;
    let awaits = role == LinkRole::Mirror && phase == Phase::Switching;
    let link = &mut next.view.link;
    link.role = role;
    // A writable role that the decision does not allow keeps the old epoch, so that members which
    // have seen a later epoch reject it.
    if may_write || !role.accepts_writes() || !next.has_joined {
        link.epoch = decision.epoch;
    }
    link.serves = is_open && is_writer && !matches!(phase, Phase::Proposed | Phase::Forced);
    link.token = next.spec.token.clone().filter(|it| awaits && is_token(it));
    facts.connect(end, &mut next, is_open);
    record_data_state(end, &mut next, facts.now);
    next
}

/// Repairs stored link state that was restored from a backup. If a member reports having joined the
/// link, marks the link as joined and blocks writes, because the stored role may be outdated.
fn recover_from_reports(end: &LinkedDatabase, record: &mut LinkRecord) {
    let (mut reports, view) = (
        end.members.iter().filter_map(|it| it.report.as_ref()),
        &record.view,
    );
    let may_have = !record.has_joined && record.spec.decision.phase != Phase::Proposed;
    if may_have
        && reports.any(|it| {
            it.link.id == view.link.id && it.serial == view.serial + JOIN_SERIAL_INCREMENT
        })
    {
        join(record);
        record.view.link.role = LinkRole::Fenced;
    }
}

/// Records whether the Database holds a copy of the linked Database's data, and whether its data is
/// complete.
fn record_data_state(end: &LinkedDatabase, record: &mut LinkRecord, now: Timestamp) {
    let (role, spec) = (record.role(), &record.spec);
    let mut outputs = end
        .members
        .iter()
        .filter_map(|it| it.output_for(&record.view.link));
    let is_in_sync = spec.decision.writer == spec.side
        || matches!(spec.decision.phase, Phase::Mirroring | Phase::Switching)
        || role == LinkRole::Mirror
            && outputs.any(|it| it.flow == Some(ReplicationState::Replicating));
    let is_whole =
        record.has_joined && role != LinkRole::Seeding && (record.is_whole || is_in_sync);
    if is_whole && !record.is_whole && record.view.seed.is_some() {
        record.seeded_at = Some(Time(now));
    }
    record.is_whole = is_whole;
    record.is_copy = record.view.link.dials() || record.is_copy && role == LinkRole::Fenced;
}

fn join(record: &mut LinkRecord) {
    if !std::mem::replace(&mut record.has_joined, true) {
        record.view.serial += JOIN_SERIAL_INCREMENT;
    }
}

/// Returns the next replication role of a mirror during its initial data copy. All members first
/// stop accepting writes, then one member copies the data, and then all members replicate.
fn seed(end: &LinkedDatabase, record: &mut LinkRecord) -> LinkRole {
    let (view, epoch) = (&mut record.view, record.spec.decision.epoch);
    let (link, started) = (
        &view.link,
        view.seed.as_ref().filter(|it| it.epoch == epoch),
    );
    if let Some(seed) = started {
        let seeder = end.members.iter().find(|it| it.name == seed.member);
        if link.role == LinkRole::Mirror
            || seeder.and_then(|it| it.report.as_ref()?.seeded.as_ref()) == Some(seed)
        {
            return LinkRole::Mirror;
        }
        if seeder.is_some() {
            return LinkRole::Seeding;
        }
    }
    if !record.has_joined {
        match end.combined_flag(link, |it| it.empty) {
            Some(true) => {}
            Some(false) => return LinkRole::Writer,
            None => return link.role,
        }
    }
    let is_fenced = (link.role, link.epoch) == (LinkRole::Fenced, epoch) && end.has_confirmed(link);
    // Prefer a follower, so that the other members keep their leader during the copy.
    let seeder = end
        .members
        .iter()
        .filter(|it| it.has_data)
        .min_by_key(|it| (!it.is_ready, it.is_leader));
    let Some(seeder) = seeder.filter(|_| is_fenced) else {
        return LinkRole::Fenced;
    };
    view.seed = Some(Seed {
        serial: view.serial,
        epoch,
        member: seeder.name.clone(),
    });
    join(record);
    LinkRole::Seeding
}
