//! `spec.stopped`: pods go, everything else stays. Members that count on others go first; those of one component
//! together, except for a leader that replicates asynchronously.
//!
//! Invariants: no record and no volume changes; a change that had begun goes on after the start, as after a power cut.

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
use crate::planning::cluster::comes_up;
use crate::planning::desired::Wanted;
use crate::planning::plan::{Plan, Target, Write};

fn said(database: &Database) -> Option<Reason> {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    conditions
        .find(|it| it.type_ == "Available")
        .map(Reason::of)
}

/// Whether it has stopped, and is to stay so.
pub fn is_stopped(database: &Database) -> bool {
    database.spec.stopped && said(database) == Some(Reason::Stopped)
}

/// Deletes the pods that are next; answers how it stands.
pub(crate) fn stop(snapshot: &Snapshot, wanted: &Wanted, plan: &mut Plan) -> Activity {
    let objects = &snapshot.objects;
    let own = objects
        .pods
        .iter()
        .filter(|pod| belongs_to(*pod, &wanted.cluster_uid));
    let rank = |pod: &Pod| depth(&wanted.manifest, label(pod, COMPONENT).unwrap_or_default());
    let Some(next) = own.clone().map(|pod| rank(pod)).max() else {
        return paused(
            Reason::Stopped,
            "no member runs; volumes and credentials stay",
        );
    };
    let mut claims = objects
        .claims
        .iter()
        .filter(|it| belongs_to(*it, &wanted.cluster_uid));
    if let Some(claim) = claims.find(|it| it.metadata.deletion_timestamp.is_some()) {
        let claim = claim.name_any();
        return stuck(
            Reason::VolumeTerminating,
            format!(
                "nobody stops: claim {claim} was deleted and would go with its pod. Save its data, then delete the pod"
            ),
        );
    }
    let requested_at = final_archive::status(snapshot).request_time.0;
    if final_archive::applies(&snapshot.database, &wanted.manifest)
        && final_archive::is_pending(snapshot, requested_at, plan)
    {
        return working(Reason::Stopping, final_archive::WAITING.to_owned());
    }
    let mut due: Vec<&Pod> = own
        .clone()
        .map(|pod| &**pod)
        .filter(|pod| rank(pod) == next)
        .collect();
    if wanted.durability == Some(DurabilityLevel::Async) {
        stop_leader_first(snapshot, wanted, &mut due);
    }
    for pod in due
        .into_iter()
        .filter(|pod| pod.metadata.deletion_timestamp.is_none())
    {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the Database is stopped; its volume stays",
        });
    }
    let overdue = own.clone().find_map(|pod| pods::overdue(pod, snapshot.now));
    overdue.unwrap_or_else(|| {
        working(
            Reason::Stopping,
            counted(own.count(), "member is left", "members are left"),
        )
    })
}

/// Keeps the followers running until the leader has shut down and sent them its last writes. Otherwise they could
/// win the election after the next start without those writes.
fn stop_leader_first(snapshot: &Snapshot, wanted: &Wanted, due: &mut Vec<&Pod>) {
    let is_shutting_down = |pod: &&Pod| {
        pod.metadata.deletion_timestamp.is_some() && pods::overdue(pod, snapshot.now).is_none()
    };
    let leader =
        routes::leader(snapshot, wanted).filter(|_| crate::planning::build::has_leader(wanted));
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

/// How many components lie under this one, which it joins or depends on.
fn depth(manifest: &Manifest, component: &str) -> usize {
    let declared = manifest.component(component).into_iter();
    let under = declared.flat_map(|it| it.joins.iter().chain(&it.depends_on));
    // A manifest has no circles.
    under
        .map(|name| 1 + depth(manifest, name))
        .max()
        .unwrap_or(0)
}

/// After a stop members have the time to come up that they have after a join.
pub(crate) fn start(snapshot: &Snapshot, next: &mut [GroupStatus]) {
    if !matches!(
        said(&snapshot.database),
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
                group.changes.push(comes_up(&member.name));
            }
        }
    }
}
