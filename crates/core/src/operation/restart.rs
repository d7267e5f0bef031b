//! Rolling restarts that a DatabaseOperation requests.

use backlot_api::DatabaseOperation;
use backlot_api::Reason;
use backlot_api::database::{ChangeKind, DatabaseStatus, MemberRecord};
use kube::ResourceExt;

use super::leadership::wait_for_replication;
use crate::lifecycle::unreplicated;
use crate::model::operation_status::OperationProgress::{self, Complete, Waits};
use crate::model::pods;
use crate::model::snapshot::Snapshot;
use crate::planning::cluster::Group;

/// Whether `operation` is a restart, and the Database's status records a restart request made at or
/// after the operation's creation.
pub(super) fn is_restarting(snapshot: &Snapshot, operation: &DatabaseOperation) -> bool {
    let status = snapshot.database.status.as_ref();
    let request_time = status.and_then(|status| status.restart_request_time.as_ref());
    operation.spec.restart.is_some()
        && request_time >= operation.metadata.creation_timestamp.as_ref()
}

/// Requests a rolling restart and reports its progress. The request creates a new pod revision, so
/// pods are replaced as in any rolling update.
pub(super) fn restart(
    snapshot: &Snapshot,
    groups: &[Group<'_>],
    operation: &DatabaseOperation,
    database_status: &mut DatabaseStatus,
) -> OperationProgress {
    let request_time = operation.creation_timestamp();
    if !is_restarting(snapshot, operation) {
        let parameters = operation.spec.restart.as_ref();
        let accepts_loss = parameters.is_some_and(|it| it.accept_data_loss);
        let at_risk = groups.iter().find_map(unreplicated::member_at_risk);
        if let Some((_, loss)) = at_risk.filter(|_| !accepts_loss) {
            return wait_for_replication(&loss);
        }
        database_status.restart_accepts_data_loss = accepts_loss;
        database_status.restart_request_time = request_time;
        return Waits(
            Reason::Restarting,
            "a rolling restart of the members has been requested".to_owned(),
        );
    }
    let members = groups
        .iter()
        .filter(|group| !group.record.proxy)
        .flat_map(|group| group.record.members.iter().map(move |it| (group, it)));
    let is_new = |(group, member): &(&Group<'_>, &MemberRecord)| {
        let pod_revision = snapshot.objects.pod(&member.name).map(pods::revision);
        let revision = group
            .revisions
            .iter()
            .find(|it| Some(it.number) == pod_revision);
        revision.is_some_and(|it| it.restart_request_time >= request_time)
    };
    let is_back = |(group, member): (&Group<'_>, &MemberRecord)| {
        group.is_healthy(&member.name) && group.change(ChangeKind::Update, &member.name).is_none()
    };
    let (new, all) = (
        members.clone().filter(is_new).count(),
        members.clone().count(),
    );
    if new == all && members.clone().all(is_back) {
        database_status.restart_accepts_data_loss = false;
        return Complete(format!(
            "{new} of {all} members were restarted with new pods"
        ));
    }
    let status = snapshot.database.status.as_ref();
    let summary = status
        .and_then(|it| it.summary.as_deref())
        .unwrap_or_default();
    Waits(
        Reason::Restarting,
        format!("{new} of {all} members have been restarted with a new pod. {summary}"),
    )
}

/// Cancels a rolling restart by marking all pod revisions in the status as already restarted, so
/// that no further pod is replaced.
pub(super) fn withdraw(database_status: &mut DatabaseStatus) {
    database_status.restart_accepts_data_loss = false;
    for revision in database_status
        .groups
        .iter_mut()
        .filter(|group| !group.proxy)
        .flat_map(|group| &mut group.revisions)
    {
        revision.restart_request_time = revision
            .restart_request_time
            .take()
            .max(database_status.restart_request_time.clone());
    }
}
