//! Increases the CPU or memory of running pods in place (KEP-1287), one pod at a time.
//!
//! Invariant: a pod is labelled with a revision only while it matches that revision. The label is
//! set to `BETWEEN_REVISIONS` before the resize, so after a failed attempt the pod counts as
//! outdated and the rolling update replaces it.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind, GroupStatus, MemberRecord, Revision};
use backlot_api::labels;
use backlot_standard::request::MemberState;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use serde_json::json;

use super::Progress;
use super::restarting::{Obstacle, check_pod_admission};
use super::turns::{describe, is_resizable, restarts_for, sort_for_restart};
use crate::model::pods::{self, BETWEEN_REVISIONS};
use crate::model::quantity;
use crate::model::reason::working;
use crate::model::snapshot::PodUpdate;
use crate::planning::build::{self, Kind};
use crate::planning::cluster::{self, Group};
use crate::planning::plan::{Event, Plan, Target, Write};
use crate::planning::revision::is_resize;

/// Time for the kubelet and the engine to apply an in-place CPU or memory increase.
const TIMEOUT_SECONDS: i64 = 60;

/// Records the memory that the data needs, so that it is known while the members are stopped.
/// Changes of less than a sixteenth are ignored, because each would cause a status write.
pub(super) fn record_minimum_memory(group: &Group<'_>, next: &mut GroupStatus) {
    if let Some(reported) = cluster::reported_minimum_memory(group.snapshot, next)
        && next
            .minimum_memory_bytes
            .is_none_or(|known| known.abs_diff(reported) > known / 16)
    {
        next.minimum_memory_bytes = Some(reported);
    }
}

/// Increases the CPU or memory of the next eligible member in place. Returns `Busy` while a resize
/// is in progress.
pub(super) fn resize(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    if let Some(change) = group.changes(ChangeKind::Resize).next() {
        if continue_resize(group, plan, change).is_none() {
            next.changes.retain(|known| known != change);
        }
        plan.activities.push(working(
            Reason::Resizing,
            format!("resizing the pod of {} in place", change.member),
        ));
        return Progress::Busy;
    }
    let pod = |member: &MemberRecord| group.snapshot.objects.pod(&member.name);
    // After a failed resize, resize no other member until a new pod has shown that the resources
    // are available.
    let has_failed = |member: &MemberRecord| {
        pod(member).is_some_and(|pod| pods::revision(pod) == BETWEEN_REVISIONS)
    };
    let is_restart = |it: &Change| matches!(it.kind, ChangeKind::Restart | ChangeKind::Update);
    let is_eligible = |member: &&MemberRecord| {
        // A member that must restart anyway gets the resources with its new pod.
        let stays_up = group.status(&member.name).is_some_and(|it| {
            it.config.pending_restart.is_empty()
                && restarts_for(group, &it.config.applied).is_empty()
        });
        member.state == MemberState::Joined
            && group.is_healthy(&member.name)
            && stays_up
            && is_resizable(group, member)
            // After a postponed update, the recorded revision is ahead of the pod's.
            && pod(member).map(pods::revision) == Some(member.revision)
    };
    let mut due: Vec<_> = group.record.members.iter().filter(is_eligible).collect();
    sort_for_restart(group, &mut due, &BTreeMap::new());
    let is_turn =
        !group.record.members.iter().any(has_failed) && !next.changes.iter().any(is_restart);
    let Some(member) = due.first().filter(|_| is_turn) else {
        return Progress::Settled;
    };
    match check_pod_admission(group, member, PodUpdate::Resize) {
        Err(Obstacle::Query(questions)) => plan.questions.extend(questions),
        Err(Obstacle::Wait(why)) => plan.activities.push(why),
        Ok(()) => {
            next.changes
                .push(Change::new(ChangeKind::Resize, &member.name));
            let message = format!(
                "resizing the pod of {} in place: {}",
                member.name,
                describe(group, member)
            );
            plan.activities.push(working(Reason::Resizing, message));
        }
    }
    Progress::Busy
}

/// Plans the next step of an in-place CPU or memory increase. Returns `None` once it has completed
/// or been abandoned.
fn continue_resize(group: &Group<'_>, plan: &mut Plan, change: &Change) -> Option<()> {
    let name = &change.member;
    let (pod, status) = (group.snapshot.objects.pod(name)?, group.status(name));
    let (current, desired) = (
        group.revision_of(group.member(name)?)?,
        group.desired_revision()?,
    );
    let pod_revision = pods::revision(pod);
    if ![current.number, BETWEEN_REVISIONS].contains(&pod_revision)
        || !is_resize(current, desired, &group.desired.manifest.resize)
    {
        return None;
    }
    let target = Target::of(Kind::Pod, pod);
    let label = |number: u32| Write::Patch {
        target: target.clone(),
        patch: json!({"metadata": {"labels": {labels::REVISION: number.to_string()}}}),
    };
    // A LimitRange can add a CPU limit that neither revision has. A resize leaves it in place.
    let has_cpu_limit = current.cpu_millis > 0 || desired.cpu_millis > 0;
    let managed = |(memory, cpu): Limits| (memory, if has_cpu_limit { cpu } else { 0 });
    let (requested, applied) = resources(pod);
    let (requested, applied) = (requested.map(managed), applied.map(managed));
    let is_engine_updated = current.memory_bytes == desired.memory_bytes
        || status.is_some_and(|it| it.config.memory_bytes == Some(desired.memory_bytes));
    if pod_revision == BETWEEN_REVISIONS
        && requested == Some(limits(desired))
        && applied == requested
        && is_engine_updated
    {
        plan.writes.push(label(desired.number));
        return Some(());
    }
    let since = change.start_time.as_ref().map(|since| since.0.as_second());
    let is_timed_out =
        since.is_some_and(|since| group.snapshot.now.as_second() > since + TIMEOUT_SECONDS);
    let (memory, cpu) = requested.unwrap_or_default();
    let is_unsupported = pod_revision == BETWEEN_REVISIONS && lacks_in_place_resize(pod);
    if is_timed_out || is_unsupported || memory > desired.memory_bytes || cpu > desired.cpu_millis {
        let message = format!("{name} could not be resized in place and is waiting for a new pod");
        plan.events
            .extend((pod_revision == BETWEEN_REVISIONS).then_some(Event {
                reason: Reason::ResizeFailed,
                message,
            }));
        return None;
    }
    if pod_revision != BETWEEN_REVISIONS {
        plan.writes.push(label(BETWEEN_REVISIONS));
    } else if requested != Some(limits(desired)) {
        let resources = build::resources(desired);
        plan.writes.push(Write::Resize { target, resources });
    }
    Some(())
}

/// Whether the pod's node does not support in-place resize. Only a kubelet that supports it (by
/// default from Kubernetes 1.33) reports container resources in the pod status.
fn lacks_in_place_resize(pod: &Pod) -> bool {
    pod.status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten())
        .any(|container| container.name == "engine" && container.resources.is_none())
}

/// Memory in bytes and CPU in millicores.
type Limits = (u64, u64);

fn limits(revision: &Revision) -> Limits {
    (revision.memory_bytes, revision.cpu_millis)
}

/// Returns the engine container's limits in the pod spec, and those that the kubelet has applied.
fn resources(pod: &Pod) -> (Option<Limits>, Option<Limits>) {
    let read = |resources: &ResourceRequirements| {
        let limit = |name: &str| Some(resources.limits.as_ref()?.get(name)?.0.as_str().into());
        let cpu = limit("cpu").and_then(|it| quantity::millis(&it));
        Some((quantity::bytes(&limit("memory")?)?, cpu.unwrap_or(0)))
    };
    let requested = || {
        read(
            pod.spec
                .as_ref()?
                .containers
                .iter()
                .find(|it| it.name == "engine")?
                .resources
                .as_ref()?,
        )
    };
    let applied = || {
        let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
        read(
            containers
                .find(|it| it.name == "engine")?
                .resources
                .as_ref()?,
        )
    };
    (requested(), applied())
}
