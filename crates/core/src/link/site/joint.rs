//! Determines a Database's role in a replication link in which both Databases accept writes
//! (SPEC.md §5.13).
//!
//! Invariants: only the target of a Stretch is ever fenced or loses data, regardless of which side
//! the hub names as the writer. The target is seeded once, after all members were fenced and it was
//! then found empty. The serial increases with every irreversible step.

use backlot_api::link::{LinkRole, Phase, ReplicationState};
use backlot_standard::link::{LinkReport, Seed};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::facts::{Facts, LinkedDatabase};
use crate::records::link_record::{JOIN_SERIAL_INCREMENT, LinkRecord};

/// Computes the next state to store for a replication link in which both Databases accept writes
/// (Stretch or Peer topology).
pub(super) fn advance(facts: &Facts<'_>, end: &LinkedDatabase, mut next: LinkRecord) -> LinkRecord {
    let (phase, is_stretch_target) = (next.spec.decision.phase, next.spec.is_seeded());
    if is_stretch_target && phase != Phase::Proposed {
        recover_from_reports(end, &mut next);
    }
    if phase == Phase::Ended && !next.has_joined {
        return next.ended();
    }
    let is_open = facts.check_grant(&next.spec).is_ok() && phase != Phase::Ended;
    let has_begun = is_open && phase != Phase::Proposed;
    let role = match phase {
        // Finish seeding, so that some of the members cannot restart as the original cluster.
        _ if next.role() == LinkRole::Seeding => next_target_role(end, &mut next),
        Phase::Ended => LinkRole::Fenced,
        _ if is_stretch_target && (has_begun || next.has_joined) => {
            next_target_role(end, &mut next)
        }
        _ => LinkRole::Writer,
    };
    let link = &mut next.view.link;
    (link.role, link.epoch) = (role, next.spec.decision.epoch);
    link.serves = has_begun && (!is_stretch_target || role == LinkRole::Guest);
    if next.has_joined {
        next.guest_of = Some(link.id.clone());
        next.view.seed.get_or_insert(Seed {
            serial: next.view.serial,
            epoch: link.epoch,
            member: None,
        });
    }
    let is_replicating =
        end.combined_flag(link, |it| Some(it.flow? == ReplicationState::Replicating));
    if role == LinkRole::Guest && !next.is_whole && is_replicating == Some(true) {
        (next.is_whole, next.seeded_at) = (true, Some(Time(facts.now)));
    }
    facts.connect(end, &mut next, is_open);
    next
}

/// Updates stored link state that is older than what members report, as after a restore of the
/// cluster Secret. The reports are trusted only if no other member accepts writes or has data.
fn recover_from_reports(end: &LinkedDatabase, record: &mut LinkRecord) {
    let view = &mut record.view;
    let is_later = |it: &&LinkReport| {
        it.link.id == view.link.id
            && [JOIN_SERIAL_INCREMENT, 2 * JOIN_SERIAL_INCREMENT]
                .contains(&it.serial.saturating_sub(view.serial))
            && !it.link.role.is_independent()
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

/// Returns the next replication role of a Database that joins another Database's cluster (Stretch
/// topology). Its members first stop accepting writes, then set their data aside, and then start in
/// the other cluster.
fn next_target_role(end: &LinkedDatabase, record: &mut LinkRecord) -> LinkRole {
    let view = &mut record.view;
    let is_seeded = |seed: &Seed| end.unseeded(seed).is_none();
    let next_role = match (view.link.role, end.combined_flag(&view.link, |it| it.empty)) {
        (LinkRole::Seeding, _) if view.seed.as_ref().is_some_and(is_seeded) => LinkRole::Guest,
        (role, empty) if record.has_joined || empty.is_none() => return role,
        (LinkRole::Fenced, Some(true)) => LinkRole::Seeding,
        (_, Some(true)) => return LinkRole::Fenced,
        _ => return LinkRole::Writer,
    };
    view.serial += JOIN_SERIAL_INCREMENT;
    record.has_joined = true;
    next_role
}
