//! Rebuilds a member by adding a change to its group's status, which `lifecycle::change::moving`
//! performs.

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind, DatabaseStatus, MemberRecord};
use backlot_standard::request::MemberState;

use crate::lifecycle::change::move_blocker;
use crate::model::operation_status::OperationProgress::{self, Complete, Refused, Waits};
use crate::planning::cluster::{Group, stays};

/// Adds a request to replace member `name` to the Database's status, under the operation ID `id`.
pub(super) fn request_rebuild(
    groups: &[Group<'_>],
    name: &str,
    id: &str,
    order: &mut DatabaseStatus,
) -> OperationProgress {
    let has_member =
        |members: &[MemberRecord]| members.iter().any(|it| it.name == name && stays(it));
    let group = groups
        .iter()
        .find(|group| has_member(&group.record.members));
    let record = order
        .groups
        .iter_mut()
        .find(|record| has_member(&record.members));
    let Some((group, record)) = group.zip(record).filter(|(_, record)| record.bootstrapped) else {
        return Refused(
            Reason::MemberNotFound,
            format!(
                "spec.rebuild.member: {name} is not a member of this Database, or the Database is still being created. Choose a member from status.groups"
            ),
        );
    };
    if !group.is_healthy(name) && record.members.len() == 1 {
        return Refused(
            Reason::Unsupported,
            format!(
                "cannot rebuild {name}: it is unhealthy, and no other member has its data. \
                Restore a backup"
            ),
        );
    }
    if let Some(why) = move_blocker(group).filter(|_| group.is_healthy(name)) {
        return Refused(Reason::Unsupported, why);
    }
    record.changes.retain(|it| {
        it.member != name || !matches!(it.kind, ChangeKind::Move | ChangeKind::Rebuild)
    });
    record.changes.push(Change {
        operation: Some(id.to_owned()),
        ..Change::new(ChangeKind::Rebuild, name)
    });
    Waits(
        Reason::Rebuilding,
        format!("the rebuild of member {name} has been requested"),
    )
}

/// Returns the progress of a requested member rebuild.
pub(super) fn rebuild_progress(
    groups: &[Group<'_>],
    name: &str,
    id: &str,
    summary: &str,
) -> OperationProgress {
    let is_done = |group: &Group<'_>| {
        let (record, is_healthy) = (&group.record, |it: &MemberRecord| {
            it.state == MemberState::Joined && group.is_healthy(&it.name)
        });
        let is_open = |it: &Change| {
            it.operation.as_deref() == Some(id)
                || matches!(it.kind, ChangeKind::Join | ChangeKind::Rebalance)
        };
        record.members.len() >= group.component.members as usize
            && record.members.iter().all(is_healthy)
            && !record.changes.iter().any(is_open)
    };
    if groups.iter().all(is_done) {
        let members = groups.iter().flat_map(|group| &group.record.members);
        let names: Vec<_> = members.map(|it| &*it.name).collect();
        return Complete(format!(
            "{name} was replaced; the members are now {}",
            names.join(", ")
        ));
    }
    Waits(Reason::Rebuilding, summary.to_owned())
}

/// Cancels the member rebuild, unless the member is already leaving.
pub(super) fn withdraw(order: &mut DatabaseStatus, id: &str) {
    for group in &mut order.groups {
        let is_staying = |name: &str| group.members.iter().any(|it| it.name == name && stays(it));
        group
            .changes
            .retain(|it| it.operation.as_deref() != Some(id) || !is_staying(&it.member));
    }
}
