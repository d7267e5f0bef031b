//! Implements `spec.stopped`: deletes the pods and keeps everything else. Components stop before
//! the components that they depend on. Members of a component stop together, except that a leader
//! with asynchronous replication stops first.
//!
//! Invariants: records and volumes do not change. A change in progress resumes after the next
//! start, as it would after a power failure.

pub(crate) mod final_archive;

use backlot_api::Database;
use backlot_api::Reason;
use backlot_api::database::GroupStatus;
use backlot_api::labels::COMPONENT;
use backlot_standard::manifest::{DurabilityLevel, Manifest};
use backlot_standard::request::MemberState;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::model::pods;
use crate::model::reason::{Activity, counted, paused, stuck, working};
use crate::model::snapshot::{Snapshot, belongs_to, label};
use crate::network::routes;
use crate::planning::build::Kind;
use crate::planning::cluster::join_change;
use crate::planning::desired::Desired;
use crate::planning::plan::{Plan, Target, Write};

fn available_reason(database: &Database) -> Option<Reason> {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    conditions
        .find(|it| it.type_ == "Available")
        .map(Reason::of)
}

/// Whether `spec.stopped` is set and all members have stopped.
pub fn is_stopped(database: &Database) -> bool {
    database.spec.stopped && available_reason(database) == Some(Reason::Stopped)
}

/// Deletes the next pods in shutdown order and returns the progress.
pub(crate) fn stop(snapshot: &Snapshot, desired: &Desired, plan: &mut Plan) -> Activity {
    let objects = &snapshot.objects;
    let own = objects
        .pods
        .iter()
        .filter(|pod| belongs_to(*pod, &desired.cluster_uid));
    let rank = |pod: &Pod| depth(&desired.manifest, label(pod, COMPONENT).unwrap_or_default());
    let Some(next) = own.clone().map(|pod| rank(pod)).max() else {
        return paused(
            Reason::Stopped,
            "no member is running; volumes and credentials are kept",
        );
    };
    let mut claims = objects
        .claims
        .iter()
        .filter(|it| belongs_to(*it, &desired.cluster_uid));
    if let Some(claim) = claims.find(|it| it.metadata.deletion_timestamp.is_some()) {
        let claim = claim.name_any();
        return stuck(
            Reason::VolumeTerminating,
            format!(
                "cannot stop the Database: volume claim {claim} is being deleted, and its data would be lost with its pod. Save its data, then delete the pod"
            ),
        );
    }
    let requested_at = final_archive::status(snapshot).request_time.0;
    if final_archive::applies(&snapshot.database, &desired.manifest)
        && final_archive::is_pending(snapshot, requested_at, plan)
    {
        return working(Reason::Stopping, final_archive::WAITING.to_owned());
    }
    let mut due: Vec<&Pod> = own
        .clone()
        .map(|pod| &**pod)
        .filter(|pod| rank(pod) == next)
        .collect();
    if desired.durability == Some(DurabilityLevel::Async) {
        stop_leader_first(snapshot, desired, &mut due);
    }
    for pod in due
        .into_iter()
        .filter(|pod| pod.metadata.deletion_timestamp.is_none())
    {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the Database is stopped; the volume is kept",
        });
    }
    let overdue = own
        .clone()
        .find_map(|pod| pods::stuck_terminating(pod, snapshot.now));
    overdue.unwrap_or_else(|| {
        working(
            Reason::Stopping,
            counted(
                own.count(),
                "member has not stopped yet",
                "members have not stopped yet",
            ),
        )
    })
}

/// Keeps the followers running until the leader has shut down and sent them its last writes.
/// Otherwise they could win the election after the next start without those writes.
fn stop_leader_first(snapshot: &Snapshot, desired: &Desired, due: &mut Vec<&Pod>) {
    let is_shutting_down = |pod: &&Pod| {
        pod.metadata.deletion_timestamp.is_some()
            && pods::stuck_terminating(pod, snapshot.now).is_none()
    };
    let leader =
        routes::leader(snapshot, desired).filter(|_| crate::planning::build::has_leader(desired));
    let is_leader = |pod: &&Pod| {
        pod.metadata.deletion_timestamp.is_none()
            && leader.is_some_and(|it| it.member == pod.name_any())
    };
    if due.iter().any(is_shutting_down) {
        due.clear();
    } else if due.iter().any(is_leader) {
        due.retain(is_leader);
    }
}

/// Returns a component's depth in the dependency graph of components, which determines the shutdown
/// order.
fn depth(manifest: &Manifest, component: &str) -> usize {
    let declared = manifest.component(component).into_iter();
    let dependencies = declared.flat_map(|it| it.joins.iter().chain(&it.depends_on));
    // The recursion ends because a valid manifest has no dependency cycles.
    dependencies
        .map(|name| 1 + depth(manifest, name))
        .max()
        .unwrap_or(0)
}

/// Gives the members of a previously stopped Database the startup grace period of new members, so
/// that they are not reported as unhealthy while they start.
pub(crate) fn start(snapshot: &Snapshot, next: &mut [GroupStatus]) {
    if !matches!(
        available_reason(&snapshot.database),
        Some(Reason::Stopping | Reason::Stopped)
    ) {
        return;
    }
    for group in next {
        for change in &mut group.changes {
            change.start_time = None;
        }
        for member in group
            .members
            .iter()
            .filter(|it| it.state == MemberState::Joined)
        {
            if group
                .changes
                .iter()
                .all(|change| change.member != member.name)
            {
                group.changes.push(join_change(&member.name));
            }
        }
    }
}
