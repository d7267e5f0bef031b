//! Scales a group: assigns ordinals to new members, chooses members to remove, and cancels removals
//! that are no longer needed.

use std::cmp::Ordering;

use backlot_api::Reason;
use backlot_api::database::{ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::manifest::StartOrder;

use super::removal;
use crate::model::names;
use crate::model::reason::{Activity, counted, stuck};
use crate::planning::cluster::{Group, stays};
use crate::records::staging;

/// Adds members to the group's status, or marks members for removal, to reach the desired count.
/// Returns the reason if scaling is blocked.
pub(crate) fn resize(group: &Group<'_>, next: &mut GroupStatus) -> Option<Activity> {
    let staying = next.members.iter().filter(|member| stays(member)).count();
    let awaits = |kind| {
        group
            .changes(kind)
            .any(|change| group.member(&change.member).is_some_and(stays))
    };
    let desired = group.component.members as usize;
    // A replacement temporarily exists alongside the member that it replaces.
    let target = desired
        + usize::from(awaits(ChangeKind::Move) || awaits(ChangeKind::Rebuild) && staying > desired);
    let obstacle = match staying.cmp(&target) {
        Ordering::Less => {
            // A member that lost its volume or is being rebuilt still counts until it has left.
            let is_replaced = |member: &&MemberRecord| {
                !stays(member)
                    && (group.lost_claim(member).is_some()
                        || group.change(ChangeKind::Rebuild, &member.name).is_some())
            };
            let replaced = next.members.iter().filter(is_replaced).count();
            let missing = (target - staying).saturating_sub(replaced);
            let missing = removal::cancel_removals(group, next, missing);
            grow(group, next, missing)
        }
        Ordering::Equal => None,
        Ordering::Greater => removal::choose(group, next, staying - target),
    };
    next.members.sort_by_key(|member| member.ordinal);
    obstacle
}

/// Adds `missing` new members to the group's status. Skips ordinals that still have a volume claim,
/// so that a new member never reuses a former member's data. Returns an error to report if too few
/// ordinals are free.
pub(crate) fn grow(
    group: &Group<'_>,
    next: &mut GroupStatus,
    mut missing: usize,
) -> Option<Activity> {
    let manifest = &group.desired.manifest;
    let component = &group.component.declared;
    let ids = manifest.ids(&component.name);
    let last = ids.max.saturating_sub(ids.min);
    // With a serial start order, a new member gets the highest ordinal, because it may only be able
    // to join through lower ones.
    let first = match manifest.membership.start {
        StartOrder::Serial => next
            .members
            .iter()
            .map(|member| member.ordinal + 1)
            .max()
            .unwrap_or(0),
        StartOrder::Parallel => 0,
    };
    for ordinal in first..=last {
        if missing == 0 {
            return None;
        }
        let database = &group.desired.cluster_name;
        let name = names::member(database, manifest, &component.name, next.shard, ordinal);
        let has_volume = || {
            let claims = names::claims(manifest, &name);
            claims
                .values()
                .any(|claim| group.snapshot.objects.claim(claim).is_some())
        };
        let is_taken = next.members.iter().any(|member| member.ordinal == ordinal)
            || staging::reserves(group.snapshot, &name)
            || (group.snapshot.objects.pod(&name))
                .is_some_and(|pod| staging::is_superseded(group.snapshot, pod))
            || (!component.stateless && has_volume());
        if !is_taken {
            next.members.push(MemberRecord {
                name,
                ordinal,
                ..MemberRecord::default()
            });
            missing -= 1;
        }
    }
    (missing > 0).then(|| {
        stuck(
            Reason::NoFreeOrdinal,
            format!(
                "{} of component {} cannot be added: every ordinal from {first} to {last} is used by a \
                 member or a retained volume. Delete the retained volume claims whose data is no longer needed",
                counted(missing, "member", "members"),
                component.name
            ),
        )
    })
}
