//! A rolling restart by order.

use backlot_api::DatabaseOperation;
use backlot_api::Reason;
use backlot_api::database::{ChangeKind, DatabaseStatus, MemberRecord};
use kube::ResourceExt;

use crate::model::operation_status::Course::{self, Complete, Waits};
use crate::model::pods;
use crate::model::snapshot::Snapshot;
use crate::planning::cluster::Group;

/// Whether the Database has the order of this Operation, or a later one.
pub(super) fn is_restarting(snapshot: &Snapshot, operation: &DatabaseOperation) -> bool {
    let status = snapshot.database.status.as_ref();
    let ordered = status.and_then(|status| status.restart_request_time.as_ref());
    operation.spec.restart.is_some() && ordered >= operation.metadata.creation_timestamp.as_ref()
}

/// The order makes another revision, which members take up as any other.
pub(super) fn restart(
    snapshot: &Snapshot,
    groups: &[Group<'_>],
    operation: &DatabaseOperation,
    order: &mut DatabaseStatus,
) -> Course {
    let ordered = operation.creation_timestamp();
    if !is_restarting(snapshot, operation) {
        order.restart_request_time = ordered;
        return Waits(Reason::Restarting, "the restart is ordered".to_owned());
    }
    let members = groups
        .iter()
        .flat_map(|group| group.record.members.iter().map(move |it| (group, it)));
    let is_new = |(group, member): &(&Group<'_>, &MemberRecord)| {
        let runs = snapshot.objects.pod(&member.name).map(pods::revision);
        let revision = group.revisions.iter().find(|it| Some(it.number) == runs);
        revision.is_some_and(|it| it.restart_request_time >= ordered)
    };
    let is_back = |(group, member): (&Group<'_>, &MemberRecord)| {
        group.is_healthy(&member.name) && group.change(ChangeKind::Update, &member.name).is_none()
    };
    let (new, all) = (
        members.clone().filter(is_new).count(),
        members.clone().count(),
    );
    if new == all && members.clone().all(is_back) {
        return Complete(format!("{new} of {all} members were restarted"));
    }
    let status = snapshot.database.status.as_ref();
    let now = status
        .and_then(|it| it.summary.as_deref())
        .unwrap_or_default();
    Waits(
        Reason::Restarting,
        format!("{new} of {all} members have a new pod. {now}"),
    )
}

/// Members that have not restarted yet count as having done so.
pub(super) fn withdraw(order: &mut DatabaseStatus) {
    for revision in order
        .groups
        .iter_mut()
        .flat_map(|group| &mut group.revisions)
    {
        revision.restart_request_time = revision
            .restart_request_time
            .take()
            .max(order.restart_request_time.clone());
    }
}
