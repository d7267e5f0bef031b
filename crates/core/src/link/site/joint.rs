//! What a cluster is to be in a link whose ends both take writes (SPEC §5.13).
//!
//! Invariants: only the target of a stretch ever stops its writes or loses data, whoever the hub calls the writer; it is seeded once,
//! after every member was fenced and it was then found empty; the serial rises with each step that cannot be taken back.

use backlot_api::link::{Flow, LinkRole, Phase};
use backlot_standard::link::{LinkReport, Seed};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::facts::{End, Facts};
use crate::records::link_record::{JOINED, LinkRecord};

/// The record one step on.
pub(super) fn advance(facts: &Facts<'_>, end: &End, mut next: LinkRecord) -> LinkRecord {
    let (phase, is_guest) = (next.half.decision.phase, next.half.is_seeded());
    if is_guest && phase != Phase::Proposed {
        recall(end, &mut next);
    }
    if phase == Phase::Ended && !next.has_joined {
        return next.ended();
    }
    let is_open = facts.check_grant(&next.half).is_ok() && phase != Phase::Ended;
    let has_begun = is_open && phase != Phase::Proposed;
    let role = match phase {
        // Half of it must not start as the cluster that it was.
        _ if next.role() == LinkRole::Seeding => guest(end, &mut next),
        Phase::Ended => LinkRole::Fenced,
        _ if is_guest && (has_begun || next.has_joined) => guest(end, &mut next),
        _ => LinkRole::Writer,
    };
    let link = &mut next.view.link;
    (link.role, link.epoch) = (role, next.half.decision.epoch);
    link.serves = has_begun && (!is_guest || role == LinkRole::Guest);
    if next.has_joined {
        next.guest_of = Some(link.id.clone());
        next.view.seed.get_or_insert(Seed {
            serial: next.view.serial,
            epoch: link.epoch,
            member: None,
        });
    }
    let flows = end.says(link, |it| Some(it.flow? == Flow::Replicating));
    if role == LinkRole::Guest && !next.is_whole && flows == Some(true) {
        (next.is_whole, next.seeded_at) = (true, Some(Time(facts.now)));
    }
    facts.connect(end, &mut next, is_open);
    next
}

/// Takes the members' word that they are further: the record is then of a backup. It counts when none of the others takes writes or
/// has data.
fn recall(end: &End, record: &mut LinkRecord) {
    let view = &mut record.view;
    let is_later = |it: &&LinkReport| {
        it.link.id == view.link.id
            && [JOINED, 2 * JOINED].contains(&it.serial.saturating_sub(view.serial))
            && !it.link.role.stands_alone()
    };
    let reports = end.members.iter().filter_map(|it| it.report.as_ref());
    let (later, others): (Vec<_>, Vec<_>) = reports.partition(is_later);
    let is_denied = !record.has_joined && others.iter().any(|it| it.output.empty == Some(false));
    let Some(newest) = later
        .iter()
        .max_by_key(|it| it.serial)
        .filter(|_| !is_denied && view.link.role != LinkRole::Guest)
    else {
        return;
    };
    let held = others.iter().filter(|it| {
        it.link.role == LinkRole::Seeding || it.link.role == LinkRole::Fenced && it.applied
    });
    if later.len() + held.count() == end.members.len() {
        (view.serial, view.link.role, record.has_joined) = (newest.serial, newest.link.role, true);
    } else if !record.has_joined {
        view.link.role = LinkRole::Fenced;
    }
}

/// The way to a guest: all are fenced, all set their data aside, all start as a part of the peer.
fn guest(end: &End, record: &mut LinkRecord) -> LinkRole {
    let view = &mut record.view;
    let is_seeded = |seed: &Seed| end.unseeded(seed).is_none();
    let further = match (view.link.role, end.says(&view.link, |it| it.empty)) {
        (LinkRole::Seeding, _) if view.seed.as_ref().is_some_and(is_seeded) => LinkRole::Guest,
        (role, empty) if record.has_joined || empty.is_none() => return role,
        (LinkRole::Fenced, Some(true)) => LinkRole::Seeding,
        (_, Some(true)) => return LinkRole::Fenced,
        _ => return LinkRole::Writer,
    };
    view.serial += JOINED;
    record.has_joined = true;
    further
}
