//! More CPU or memory for pods that run (KEP-1287), one after the other.
//!
//! Invariant: a pod names a revision only while it has what that says. Before it is resized it names none, so whatever
//! becomes of the attempt, it is outdated and gets a new pod in its turn.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind, GroupStatus, MemberRecord, Revision};
use backlot_api::labels;
use backlot_standard::request::MemberState;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use serde_json::json;

use super::Progress;
use super::restarting::{Obstacle, is_next_pod_taken};
use super::turns::{describe, in_turn, is_resizable, restarts_for};
use crate::model::pods::{self, BETWEEN_REVISIONS};
use crate::model::quantity;
use crate::model::reason::working;
use crate::model::snapshot::PodUpdate;
use crate::planning::build::{self, Kind};
use crate::planning::cluster::Group;
use crate::planning::plan::{Event, Plan, Target, Write};
use crate::planning::revision::is_resize;

/// Seconds in which kubelet and engine take it up, if they can.
const PATIENCE_SECONDS: i64 = 60;

/// Resizes the next member that can be. Busy while one is.
pub(super) fn resize(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    if let Some(change) = group.changes(ChangeKind::Resize).next() {
        if go_on(group, plan, change).is_none() {
            next.changes.retain(|known| known != change);
        }
        plan.activities.push(working(
            Reason::Resizing,
            format!("{} is resized while it runs", change.member),
        ));
        return Progress::Busy;
    }
    let pod = |member: &MemberRecord| group.snapshot.objects.pod(&member.name);
    // What failed for one is not tried on the others before a new pod has shown that it can be had.
    let has_failed = |member: &MemberRecord| {
        pod(member).is_some_and(|pod| pods::revision(pod) == BETWEEN_REVISIONS)
    };
    let is_restart = |it: &Change| matches!(it.kind, ChangeKind::Restart | ChangeKind::Update);
    let can = |member: &&MemberRecord| {
        // One that restarts anyway does so with its new pod.
        let stays_up = group.status(&member.name).is_some_and(|it| {
            it.config.pending_restart.is_empty()
                && restarts_for(group, &it.config.applied).is_empty()
        });
        member.state == MemberState::Joined
            && group.is_healthy(&member.name)
            && stays_up
            && is_resizable(group, member)
            // An update that was put off has left the record ahead.
            && pod(member).map(pods::revision) == Some(member.revision)
    };
    let mut due: Vec<_> = group.record.members.iter().filter(can).collect();
    in_turn(group, &mut due, &BTreeMap::new());
    let is_turn =
        !group.record.members.iter().any(has_failed) && !next.changes.iter().any(is_restart);
    let Some(member) = due.first().filter(|_| is_turn) else {
        return Progress::Settled;
    };
    match is_next_pod_taken(group, member, PodUpdate::Resize) {
        Err(Obstacle::Asks(questions)) => plan.questions.extend(questions),
        Err(Obstacle::Waits(why)) => plan.activities.push(why),
        Ok(()) => {
            next.changes
                .push(Change::new(ChangeKind::Resize, &member.name));
            let message = format!(
                "{} takes up {} while it runs",
                member.name,
                describe(group, member)
            );
            plan.activities.push(working(Reason::Resizing, message));
        }
    }
    Progress::Busy
}

/// Takes the next step; `None` when it is done or given up.
fn go_on(group: &Group<'_>, plan: &mut Plan, change: &Change) -> Option<()> {
    let name = &change.member;
    let (pod, status) = (group.snapshot.objects.pod(name)?, group.status(name));
    let (own, wanted) = (
        group.revision_of(group.member(name)?)?,
        group.wanted_revision()?,
    );
    let runs = pods::revision(pod);
    if ![own.number, BETWEEN_REVISIONS].contains(&runs)
        || !is_resize(own, wanted, &group.wanted.manifest.resize)
    {
        return None;
    }
    let target = Target::of(Kind::Pod, pod);
    let label = |number: u32| Write::Patch {
        target: target.clone(),
        patch: json!({"metadata": {"labels": {labels::REVISION: number.to_string()}}}),
    };
    // A LimitRange can add a CPU limit that neither revision has. A resize leaves it in place.
    let has_cpu_limit = own.cpu_millis > 0 || wanted.cpu_millis > 0;
    let managed = |(memory, cpu): Limits| (memory, if has_cpu_limit { cpu } else { 0 });
    let (asked, given) = resources(pod);
    let (asked, given) = (asked.map(managed), given.map(managed));
    let is_told = own.memory_bytes == wanted.memory_bytes
        || status.is_some_and(|it| it.config.memory_bytes == Some(wanted.memory_bytes));
    if runs == BETWEEN_REVISIONS && asked == Some(limits(wanted)) && given == asked && is_told {
        plan.writes.push(label(wanted.number));
        return Some(());
    }
    let since = change.start_time.as_ref().map(|since| since.0.as_second());
    let is_late =
        since.is_some_and(|since| group.snapshot.now.as_second() > since + PATIENCE_SECONDS);
    let (memory, cpu) = asked.unwrap_or_default();
    let is_unsupported = runs == BETWEEN_REVISIONS && lacks_in_place_resize(pod);
    if is_late || is_unsupported || memory > wanted.memory_bytes || cpu > wanted.cpu_millis {
        let message = format!("{name} did not get it while it runs, and waits for a new pod");
        plan.events
            .extend((runs == BETWEEN_REVISIONS).then_some(Event {
                reason: Reason::ResizeFailed,
                message,
            }));
        return None;
    }
    if runs != BETWEEN_REVISIONS {
        plan.writes.push(label(BETWEEN_REVISIONS));
    } else if asked != Some(limits(wanted)) {
        let resources = build::resources(wanted);
        plan.writes.push(Write::Resize { target, resources });
    }
    Some(())
}

/// A kubelet reports a container's resources only if it can resize it (by default, from 1.33).
fn lacks_in_place_resize(pod: &Pod) -> bool {
    pod.status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten())
        .any(|container| container.name == "engine" && container.resources.is_none())
}

/// Bytes of memory and thousandths of a core.
type Limits = (u64, u64);

fn limits(revision: &Revision) -> Limits {
    (revision.memory_bytes, revision.cpu_millis)
}

/// What the engine's container asks for, and what the kubelet has given it.
fn resources(pod: &Pod) -> (Option<Limits>, Option<Limits>) {
    let read = |resources: &ResourceRequirements| {
        let limit = |name: &str| Some(resources.limits.as_ref()?.get(name)?.0.as_str().into());
        let cpu = limit("cpu").and_then(|it| quantity::millis(&it));
        Some((quantity::bytes(&limit("memory")?)?, cpu.unwrap_or(0)))
    };
    let asked = || {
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
    let given = || {
        let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
        read(
            containers
                .find(|it| it.name == "engine")?
                .resources
                .as_ref()?,
        )
    };
    (asked(), given())
}
