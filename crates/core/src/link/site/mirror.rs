//! What an end of a mirror is to be, by the hub's decision and its owner's grant.
//!
//! Invariants: data that was never the link's is replaced only after every member was fenced and it was then found empty; a grant
//! that is withdrawn stops the data, and lets no copy take writes.

use backlot_api::link::{Flow, LinkRole, Phase};
use backlot_standard::link::{Seed, is_token};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::facts::{End, Facts};
use crate::records::link_record::{JOINED, LinkRecord};

/// The record one step on.
pub(super) fn advance(facts: &Facts<'_>, end: &End, mut next: LinkRecord) -> LinkRecord {
    recall(end, &mut next);
    let (grant, decision) = (facts.grant_for(&next.half), next.half.decision.clone());
    let (sends, receives) = grant.map_or((false, false), |it| (it.send, it.receive));
    let (phase, is_writer) = (decision.phase, decision.writer == next.half.side);
    let may_write = is_writer && phase != Phase::Switching && (sends || !next.is_copy);
    if phase == Phase::Ended && (may_write || !next.has_joined) {
        return next.ended();
    }
    if is_writer && sends && phase != Phase::Proposed {
        join(&mut next);
    }
    let was = next.role();
    let role = match phase {
        Phase::Proposed => was,
        _ if may_write || !receives && was.takes_writes() => LinkRole::Writer,
        _ if !receives || is_writer => LinkRole::Fenced,
        Phase::Seeding => seed(end, &mut next),
        // Its data is its own, until a seed.
        _ if !next.has_joined => was,
        Phase::Mirroring | Phase::Switching => LinkRole::Mirror,
        Phase::Forced | Phase::Joined | Phase::Ended => LinkRole::Fenced,
    };
    let is_open = sends && phase != Phase::Ended;
    let awaits = role == LinkRole::Mirror && phase == Phase::Switching;
    let link = &mut next.view.link;
    link.role = role;
    // Writes that the decision does not allow get no new epoch: members that know a later one than the record must refuse them.
    if may_write || !role.takes_writes() || !next.has_joined {
        link.epoch = decision.epoch;
    }
    link.serves = is_open && is_writer && !matches!(phase, Phase::Proposed | Phase::Forced);
    link.token = next.half.token.clone().filter(|it| awaits && is_token(it));
    facts.connect(end, &mut next, is_open);
    note_data(end, &mut next, facts.now);
    next
}

/// Takes the members' word that they have joined: the record is then of a backup, and its role of no worth.
fn recall(end: &End, record: &mut LinkRecord) {
    let (mut reports, view) = (
        end.members.iter().filter_map(|it| it.report.as_ref()),
        &record.view,
    );
    let may_have = !record.has_joined && record.half.decision.phase != Phase::Proposed;
    if may_have && reports.any(|it| it.link.id == view.link.id && it.serial == view.serial + JOINED)
    {
        join(record);
        record.view.link.role = LinkRole::Fenced;
    }
}

/// Notes whose data the cluster has, and whether all of it.
fn note_data(end: &End, record: &mut LinkRecord, now: Timestamp) {
    let (role, half) = (record.role(), &record.half);
    let mut answers = end
        .members
        .iter()
        .filter_map(|it| it.answer(&record.view.link));
    let is_in_step = half.decision.writer == half.side
        || matches!(half.decision.phase, Phase::Mirroring | Phase::Switching)
        || role == LinkRole::Mirror && answers.any(|it| it.flow == Some(Flow::Replicating));
    let is_whole =
        record.has_joined && role != LinkRole::Seeding && (record.is_whole || is_in_step);
    if is_whole && !record.is_whole && record.view.seed.is_some() {
        record.seeded_at = Some(Time(now));
    }
    record.is_whole = is_whole;
    record.is_copy = record.view.link.dials() || record.is_copy && role == LinkRole::Fenced;
}

fn join(record: &mut LinkRecord) {
    if !std::mem::replace(&mut record.has_joined, true) {
        record.view.serial += JOINED;
    }
}

/// The way to a mirror: all are fenced, one member copies, all follow.
fn seed(end: &End, record: &mut LinkRecord) -> LinkRole {
    let (view, epoch) = (&mut record.view, record.half.decision.epoch);
    let (link, begun) = (
        &view.link,
        view.seed.as_ref().filter(|it| it.epoch == epoch),
    );
    if let Some(seed) = begun {
        let seeder = end.members.iter().find(|it| seed.is_for(&it.name));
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
        match end.says(link, |it| it.empty) {
            Some(true) => {}
            Some(false) => return LinkRole::Writer,
            None => return link.role,
        }
    }
    let is_fenced = (link.role, link.epoch) == (LinkRole::Fenced, epoch) && end.has_confirmed(link);
    // A follower leaves the others their leader meanwhile.
    let seeder = end
        .members
        .iter()
        .filter(|it| it.has_data)
        .min_by_key(|it| (!it.is_ready, it.leads));
    let Some(seeder) = seeder.filter(|_| is_fenced) else {
        return LinkRole::Fenced;
    };
    view.seed = Some(Seed {
        serial: view.serial,
        epoch,
        member: Some(seeder.name.clone()),
    });
    join(record);
    LinkRole::Seeding
}
