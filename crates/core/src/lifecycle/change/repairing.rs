//! Members that are down take up the wanted revision at once, unless that is known to keep another one
//! down.

use backlot_api::Reason;
use backlot_api::database::{ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::request::MemberState;
use backlot_standard::status::EnginePhase;
use k8s_openapi::api::core::v1::Pod;

use super::joining::has_failed;
use super::misplacement::{Misplacement, out_of_reach};
use super::turns::describe;
use super::upgrading::why_halted;
use crate::lifecycle::adoption::has_older_volume;
use crate::model::pods;
use crate::model::reason::working;
use crate::planning::cluster::{Group, is_coming_up, stays};
use crate::planning::plan::Plan;
use crate::records::origin;

/// Members that differ from the spec and are down anyway: nothing is lost by making their pods anew,
/// and it may be what brings them back.
pub(super) fn repair(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) {
    let is_down = |member: &MemberRecord| {
        let pod = group.snapshot.objects.pod(&member.name);
        let phase = group.status(&member.name).map(|status| status.engine.phase);
        let is_subject = group.change(ChangeKind::Update, &member.name).is_some();
        let is_unborn = || {
            let (snapshot, manifest) = (group.snapshot, &group.wanted.manifest);
            member.state == MemberState::New && !has_older_volume(snapshot, manifest, &member.name)
        };
        // The API server may have refused the pod of a member that holds nothing yet. One with data
        // that only has not started yet, as after a node did, comes back with what it had.
        let is_stuck = |pod: &Pod| {
            !pods::has_started(pod)
                && (is_unborn() || pods::lasting_trouble(pod, group.snapshot.now).is_some())
        };
        pod.map_or_else(is_unborn, is_stuck)
            || phase == Some(EnginePhase::Crashed)
            || has_failed(group, member)
            || awaits_restore(group, member)
            || (is_subject && !group.is_healthy(&member.name))
    };
    let members = &group.record.members;
    // What one member cannot run with must not reach those that could come back as they were.
    let is_refused = members.iter().any(|member| refuses_revision(group, member));
    let is_risky = |member: &MemberRecord| {
        let runs = |known: &MemberRecord| {
            known.revision == member.revision && group.is_running(&known.name)
        };
        let is_subject = group.change(ChangeKind::Update, &member.name).is_some();
        is_refused && !is_subject && members.iter().any(runs)
    };
    for member in next.members.iter_mut().filter(|member| stays(member)) {
        let pod = group.snapshot.objects.pod(&member.name);
        if pod.is_some_and(|pod| pods::revision(pod) == group.revision) {
            // It never left the revision that is wanted again.
            member.revision = group.revision;
        }
        let is_due = member.revision != group.revision
            && is_down(member)
            && !awaits_node(group, member)
            && why_halted(group).is_none();
        if is_due && !is_risky(member) && !group.is_volume_deleted(&member.name) {
            // With the wanted nodes its pod might never start.
            if let Some(why) = out_of_reach(group, member).filter(|_| member.incarnation.is_some())
            {
                if let Misplacement::Unsure(questions) = why {
                    plan.questions.extend(questions);
                }
                continue;
            }
            let change = describe(group, member);
            member.revision = group.revision;
            plan.activities.push(working(
                Reason::Updating,
                format!("{} is down and takes up {change}", member.name),
            ));
        }
    }
}

/// Whether a member's engine cannot start before a restore, which may fail until it gets more memory.
fn awaits_restore(group: &Group<'_>, member: &MemberRecord) -> bool {
    origin::is_loading(&group.snapshot.database)
        && !group.wanted.manifest.restores_running()
        && group.status(&member.name).is_some_and(|it| !it.restored)
}

/// After a stop all members may wait for nodes. With another image for all at once there would be no way back.
fn awaits_node(group: &Group<'_>, member: &MemberRecord) -> bool {
    let (snapshot, name) = (group.snapshot, &member.name);
    let revisions = group.revision_of(member).zip(group.wanted_revision());
    let Some(((own, wanted), pod)) = revisions.zip(snapshot.objects.pod(name)) else {
        return false;
    };
    let start = group.change(ChangeKind::Join, name);
    let is_starting =
        start.is_some_and(|start| is_coming_up(snapshot, &group.wanted.manifest, start));
    // Only another scheduler helps while this one is down. The member that an update took down may go back.
    let is_ignored = !pods::has_node(pod)
        && pods::trouble(pod).is_none()
        && own.placement.scheduler_name == wanted.placement.scheduler_name
        && group.change(ChangeKind::Update, name).is_none();
    member.state == MemberState::Joined
        && own.image != wanted.image
        && (is_ignored || (is_starting && pods::unschedulable(pod).is_some()))
}

/// Whether a member has the wanted revision and is down because of it: it was well before, its pod
/// cannot be made, or its engine ends. One that only finds no node says nothing of the revision.
fn refuses_revision(group: &Group<'_>, member: &MemberRecord) -> bool {
    let name = &member.name;
    let was_well = group.change(ChangeKind::Update, name).is_some();
    let pod = group.snapshot.objects.pod(name);
    let is_refused = pod.is_some_and(|pod| {
        pods::revision(pod) == member.revision
            && pods::unschedulable(pod).is_none()
            && pods::trouble(pod).is_some()
    });
    let status = group.status(name);
    let has_ended = status.is_some_and(|status| status.engine.last_exit.is_some());
    member.revision == group.revision
        && !group.is_running(name)
        && (was_well || is_refused || has_ended)
}
