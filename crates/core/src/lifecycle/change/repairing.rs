//! Updates members that are down to the desired pod revision (image, resources and placement)
//! immediately, unless that revision is known to make another member fail.

use backlot_api::Reason;
use backlot_api::database::{ChangeKind, GroupStatus, MemberRecord, Revision};
use backlot_standard::changes::release_line;
use backlot_standard::request::MemberState;
use backlot_standard::status::EnginePhase;
use k8s_openapi::api::core::v1::Pod;

use super::joining::has_failed;
use super::misplacement::{Misplacement, node_misplacement};
use super::turns::describe;
use super::upgrading::{is_blocked, why_halted};
use crate::lifecycle::adoption::has_older_volume;
use crate::lifecycle::objects;
use crate::model::pods;
use crate::model::reason::{stuck, working};
use crate::model::snapshot::{Observed, Question};
use crate::planning::cluster::{Group, is_coming_up, stays};
use crate::planning::plan::Plan;
use crate::records::origin;

/// Recreates the pods of members that are already down and have an outdated pod configuration. This
/// costs no availability and may fix them.
pub(super) fn repair(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    let is_down = |member: &MemberRecord| {
        let pod = group.snapshot.objects.pod(&member.name);
        let phase = group.status(&member.name).map(|status| status.engine.phase);
        let is_subject = group.change(ChangeKind::Update, &member.name).is_some();
        let has_no_data = || {
            let (snapshot, manifest) = (group.snapshot, &group.desired.manifest);
            member.state == MemberState::New && !has_older_volume(snapshot, manifest, &member.name)
        };
        // The API server may have rejected the pod of a member that has no data yet. A member with
        // data that has merely not started yet, for example after a node restart, keeps its
        // revision.
        let is_stuck = |pod: &Pod| {
            !pods::has_started(pod)
                && (has_no_data()
                    || pods::persistent_startup_problem(pod, group.snapshot.now).is_some())
        };
        // Only the files of the desired revision can be copied again.
        let lacks_files = group.revision_of(member).is_some_and(|it| {
            let is_lost = it.files != group.desired.files.digest && group.lacks_files(&it.files);
            is_lost && !pod.is_some_and(pods::has_started)
        });
        pod.map_or_else(has_no_data, is_stuck)
            || lacks_files
            || phase == Some(EnginePhase::Crashed)
            || has_failed(group, member)
            || awaits_restore(group, member)
            || (is_subject && !group.is_healthy(&member.name))
    };
    let members = &group.record.members;
    // A revision that fails on one member must not reach members that could recover without it.
    let is_refused = members
        .iter()
        .any(|member| fails_on_revision(group, member));
    let is_risky = |member: &MemberRecord| {
        let runs = |known: &MemberRecord| {
            known.revision == member.revision && group.is_running(&known.name)
        };
        let is_subject = group.change(ChangeKind::Update, &member.name).is_some();
        is_refused && !is_subject && members.iter().any(runs)
    };
    let mut has_updated_another = false;
    for member in next.members.iter_mut().filter(|member| stays(member)) {
        let pod = group.snapshot.objects.pod(&member.name);
        if pod.is_some_and(|pod| pods::revision(pod) == group.revision) {
            // The spec was reverted, and the pod still runs the desired revision.
            member.revision = group.revision;
        }
        let is_due = member.revision != group.revision
            && (is_down(member)
                || is_admitted_only_if_updated(group, member, plan)
                    && may_try_desired_image(group, member, has_updated_another, plan))
            && !awaits_node(group, member)
            && why_halted(group).is_none()
            && !is_blocked(group);
        if is_due && !is_risky(member) && !group.is_volume_deleted(&member.name) {
            // The pod might be unschedulable with the new node selector.
            if let Some(why) =
                node_misplacement(group, member).filter(|_| member.incarnation.is_some())
            {
                if let Misplacement::Unsure(questions) = why {
                    plan.questions.extend(questions);
                }
                continue;
            }
            let change = describe(group, member);
            member.revision = group.revision;
            has_updated_another = true;
            plan.activities.push(working(
                Reason::Updating,
                format!("{} is down and is being updated: {change}", member.name),
            ));
        }
    }
}

/// Whether a member that has not failed with its own image may get the desired one. An untested image
/// reaches only one member. A new release line reaches none, because its data check needs a running
/// engine; the remedy is then added to the plan.
fn may_try_desired_image(
    group: &Group<'_>,
    member: &MemberRecord,
    has_updated_another: bool,
    plan: &mut Plan,
) -> bool {
    let desired = group.desired_revision().map(|it| &it.image);
    let has_image =
        |member: &MemberRecord| group.revision_of(member).map(|it| &it.image) == desired;
    let mut updated = group.record.members.iter().filter(|it| has_image(it));
    let is_first = updated.clone().next().is_none() && !has_updated_another;
    if has_image(member) || updated.any(|it| group.is_running(&it.name)) {
        return true;
    }
    let version = &group.desired.manifest.version;
    let revision = group.revision_of(member);
    if revision.is_none_or(|it| release_line(&it.version) == release_line(version)) {
        return is_first;
    }
    // While the other members are healthy, the rolling update decides about this member.
    let mut others = group.cluster_members().filter(|it| it.name != member.name);
    if others.any(|it| !group.is_healthy(&it.name)) {
        let message = format!(
            "Kubernetes rejects the previous pod of {}, and the upgrade to {version} needs healthy \
             members. Set spec.version back until they are ready, then upgrade again",
            member.name
        );
        plan.activities.push(stuck(Reason::UpgradeBlocked, message));
    }
    false
}

/// Whether a member has no pod, because Kubernetes rejects its revision, and would admit the
/// desired one. For example, its PriorityClass was deleted, or a new `LimitRange` requires more
/// memory. Adds the necessary dry runs to the plan.
fn is_admitted_only_if_updated(group: &Group<'_>, member: &MemberRecord, plan: &mut Plan) -> bool {
    let (snapshot, name) = (group.snapshot, &member.name);
    if snapshot.objects.pod(name).is_some() || group.lost_claim(member).is_some() {
        return false;
    }
    let mut is_admitted = |revision: Option<&Revision>| {
        let revision = revision?;
        match snapshot
            .answers
            .admissions
            .get(&(name.clone(), revision.number))
        {
            Some(Observed::Known(is_admitted)) => Some(*is_admitted),
            Some(_) => None,
            None => {
                let image = snapshot.images.get(&revision.image)?;
                let pod = objects::member_pod(group, member, revision, image, true);
                plan.questions.push(Question::Admission {
                    member: name.clone(),
                    revision: revision.number,
                    body: pod.body.to_string(),
                });
                None
            }
        }
    };
    is_admitted(group.revision_of(member)) == Some(false)
        && is_admitted(group.desired_revision()) == Some(true)
}

/// Whether a member's engine is waiting for a restore. The restore may keep failing until the pod
/// gets more memory.
fn awaits_restore(group: &Group<'_>, member: &MemberRecord) -> bool {
    origin::is_loading(&group.snapshot.database)
        && !group.desired.manifest.restores_running()
        && group.status(&member.name).is_some_and(|it| !it.restored)
}

/// Whether a member's image update is postponed because its pod is not scheduled yet. When a
/// stopped Database starts, all pods may be unscheduled, and updating them at once would prevent a
/// rollback.
fn awaits_node(group: &Group<'_>, member: &MemberRecord) -> bool {
    let (snapshot, name) = (group.snapshot, &member.name);
    let revisions = group.revision_of(member).zip(group.desired_revision());
    let Some(((current, desired), pod)) = revisions.zip(snapshot.objects.pod(name)) else {
        return false;
    };
    let start = group.change(ChangeKind::Join, name);
    let is_starting =
        start.is_some_and(|start| is_coming_up(snapshot, &group.desired.manifest, start));
    // While the scheduler is down, only switching to another scheduler helps. The member that an
    // update took down may still be rolled back.
    let is_ignored = !pods::has_node(pod)
        && pods::startup_problem(pod).is_none()
        && current.placement.scheduler_name == desired.placement.scheduler_name
        && group.change(ChangeKind::Update, name).is_none();
    member.state == MemberState::Joined
        && current.image != desired.image
        && (is_ignored || (is_starting && pods::unschedulable(pod).is_some()))
}

/// Whether a member is down because of the desired pod revision: it was healthy before the update,
/// its pod cannot start, or its engine exits. An unschedulable pod alone is no evidence against the
/// revision.
fn fails_on_revision(group: &Group<'_>, member: &MemberRecord) -> bool {
    let name = &member.name;
    let was_healthy = group.change(ChangeKind::Update, name).is_some();
    let pod = group.snapshot.objects.pod(name);
    let is_refused = pod.is_some_and(|pod| {
        pods::revision(pod) == member.revision
            && pods::unschedulable(pod).is_none()
            && pods::startup_problem(pod).is_some()
    });
    let status = group.status(name);
    let has_exited = status.is_some_and(|status| status.engine.last_exit.is_some());
    member.revision == group.revision
        && !group.is_running(name)
        && (was_healthy || is_refused || has_exited)
}
