//! Rolling restarts for settings, and rolling updates to another revision: one member at a time, in
//! the order of roles, only while all others are healthy and the engine agrees.
//!
//! Invariants: the first member that does not come back stops the rest; reverting the spec repairs it
//! first. Nobody goes down by a decision that was made before the others were looked at.

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::link::LinkRole;
use backlot_standard::operation::Act;
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::ClusterHealth;
use backlot_standard::status::{EnginePhase, MemberStatus};
use backlot_standard::verb::Verb;
use k8s_openapi::api::core::v1::Pod;

use super::membership::{self, Unread};
use super::misplacement::{Misplacement, misplacement};
use super::turns::{self, describe, differences_of, in_turn};
use super::{Progress, upgrading};
use crate::lifecycle::objects;
use crate::model::pods;
use crate::model::reason::{Activity, counted, stuck, working};
use crate::model::snapshot::{Observed, PodUpdate, Question, belongs_to};
use crate::planning::build;
use crate::planning::cluster::{self, Group, stays};
use crate::planning::plan::Plan;
use crate::records::link_record::LinkRecord;

/// Restarts or updates the next member that waits for it. Busy while any waits.
pub(super) fn restart(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    let at_work = group
        .changes(ChangeKind::Restart)
        .chain(group.changes(ChangeKind::Update));
    for change in at_work {
        if let Some(activity) = go_on(group, next, plan, change) {
            plan.activities.push(activity);
            return Progress::Busy;
        }
        next.changes.retain(|known| known != change);
    }
    let waiting = in_restart_order(group, next);
    let Some(member) = waiting.first() else {
        return Progress::Settled;
    };
    let facts = Facts {
        group,
        member,
        waiting: waiting.len(),
        is_update: is_outdated(group, next, member),
    };
    match may_go_down(&facts) {
        Ok(()) => plan.activities.push(begin(&facts, next)),
        Err(Obstacle::Asks(questions)) => plan.questions.extend(questions),
        Err(Obstacle::Waits(reason)) => plan.activities.push(reason),
    }
    Progress::Busy
}

/// What a recorded restart or update waits for; `None` when it is over. One that has not begun when
/// something comes in between is over too: it is decided anew.
fn go_on(
    group: &Group<'_>,
    next: &GroupStatus,
    plan: &mut Plan,
    change: &Change,
) -> Option<Activity> {
    let is_it = |member: &&MemberRecord| member.name == change.member;
    let member = next.members.iter().find(is_it)?;
    if !stays(member) {
        return None;
    }
    let facts = Facts {
        group,
        member,
        waiting: in_restart_order(group, next).len() + 1,
        is_update: change.kind == ChangeKind::Update,
    };
    match &change.operation {
        Some(id) => go_on_restarting(&facts, plan, change, id),
        None => go_on_updating(&facts, plan, change),
    }
}

fn go_on_restarting(
    facts: &Facts<'_>,
    plan: &mut Plan,
    change: &Change,
    id: &str,
) -> Option<Activity> {
    let (group, name) = (facts.group, &facts.member.name);
    let status = group.status(name);
    let is_same_run = status.is_some_and(|status| run_id(name, status) == *id);
    let keys = status.map(|status| status.config.pending_restart.join(", "));
    let keys = keys.filter(|keys| !keys.is_empty());
    if is_same_run {
        let has_begun = group.operation_report(name, id).is_some();
        if !has_begun && keys.is_none() {
            // The setting was taken back before anybody was asked.
            return None;
        }
        if has_begun || may_still_begin(facts, plan)? {
            plan.operations
                .push(group.operation(name, id, Act::Restart, CallReason::Config, name));
        }
    } else if group.is_healthy(name) && !group.is_catching_up(change) {
        return None;
    }
    let why = keys.map_or_else(String::new, |keys| format!(" for {keys}"));
    let left = facts.waiting - usize::from(!is_same_run);
    let all = group.record.members.len();
    let message = format!("{name} restarts{why}; {left} of {all} members left");
    Some(working(Reason::Restarting, message))
}

fn go_on_updating(facts: &Facts<'_>, plan: &mut Plan, change: &Change) -> Option<Activity> {
    let (group, member) = (facts.group, facts.member);
    let name = &member.name;
    let pod = group.snapshot.objects.pod(name);
    let is_new = pod.is_some_and(|pod| pods::revision(pod) == member.revision);
    let is_old = |pod: &&Pod| {
        let is_ours = belongs_to(*pod, &group.wanted.cluster_uid);
        is_ours && !is_new && pod.metadata.deletion_timestamp.is_none()
    };
    if let Some(pod) = pod.filter(is_old).filter(|_| group.may_be_needed(member)) {
        if member.revision != group.revision {
            // Something else is wanted by now.
            return None;
        }
        if may_still_begin(facts, plan)? {
            objects::replace_pod(pod, plan);
        }
        return Some(working(Reason::Updating, format!("{name} gets a new pod")));
    }
    if is_new && group.is_healthy(name) && !group.is_catching_up(change) {
        return None;
    }
    let crash = || {
        let status = group.status(name)?;
        let exit = status.engine.last_exit.as_ref()?;
        let last = exit.output_tail.lines().last();
        (status.engine.phase == EnginePhase::Crashed)
            .then(|| last.unwrap_or("its engine ends").to_owned())
    };
    let why = pod
        .filter(|_| is_new)
        .and_then(|pod| pods::trouble(pod).or_else(crash));
    Some(match why {
        Some(why) => stuck(
            Reason::UpdateStopped,
            format!(
                "{name} does not come up after the change: {why}. The other members stay as they \
                 are; set the spec back to undo it"
            ),
        ),
        None => working(
            Reason::Updating,
            format!("{name} comes up with its new pod"),
        ),
    })
}

/// Whether a recorded change may begin now; `None` when it may not any more. Between its record and
/// its begin an operator may have died and a member been lost.
fn may_still_begin(facts: &Facts<'_>, plan: &mut Plan) -> Option<bool> {
    match may_go_down(facts) {
        Ok(()) => Some(true),
        Err(Obstacle::Waits(_)) => None,
        Err(Obstacle::Asks(questions)) => {
            plan.questions.extend(questions);
            Some(false)
        }
    }
}

/// Whether a member is to get another revision; its record may have changed in this reconcile.
fn is_outdated(group: &Group<'_>, next: &GroupStatus, member: &MemberRecord) -> bool {
    let recorded = next.members.iter().find(|known| known.name == member.name);
    recorded.is_some_and(|member| !differences_of(group, member).is_empty())
}

/// Members that wait for a restart or an update, the next one first.
fn in_restart_order<'a>(group: &'a Group<'_>, next: &GroupStatus) -> Vec<&'a MemberRecord> {
    let is_at_work = |name: &str| {
        let is_disruption =
            |change: &Change| matches!(change.kind, ChangeKind::Restart | ChangeKind::Update);
        let mut changes = next.changes.iter();
        changes.any(|change| is_disruption(change) && change.member == name)
    };
    let needs_restart = |member: &&MemberRecord| {
        let status = group.status(&member.name);
        let for_settings = status.is_some_and(|status| !status.config.pending_restart.is_empty());
        member.state == MemberState::Joined
            && !is_at_work(&member.name)
            && (for_settings || is_outdated(group, next, member))
    };
    let mut members: Vec<_> = group.record.members.iter().filter(needs_restart).collect();
    let statuses = members
        .iter()
        .filter_map(|member| group.status(&member.name));
    let pending = statuses.flat_map(|status| {
        let keys = status.config.pending_restart.iter();
        let told = keys.map(|key| (key, status.config.applied.get(key)));
        // The first pod may be due before agents have heard of the settings.
        let runs = status.engine.phase == EnginePhase::Running;
        told.chain(
            turns::restarts_for(group, &status.config.applied)
                .into_iter()
                .filter(move |_| runs),
        )
    });
    let pending = pending.collect();
    in_turn(group, &mut members, &pending);
    members
}

struct Facts<'a> {
    group: &'a Group<'a>,
    member: &'a MemberRecord,
    waiting: usize,
    is_update: bool,
}

/// Why nobody may go down now, in the order in which people should read it.
const REASONS_TO_WAIT: &[fn(&Facts<'_>) -> Option<Activity>] = &[
    settings_were_refused,
    window_is_closed,
    |facts| upgrading::why_halted(facts.group).filter(|_| facts.is_update),
    settings_are_being_taken_up,
    claim_is_terminating,
    credential_is_missing,
    |facts| another_member_is_unhealthy(facts).filter(|_| !is_idle_guest(facts)),
];

/// Whether the member may go down now: nothing speaks against it, and its engine agrees.
fn may_go_down(facts: &Facts<'_>) -> Result<(), Obstacle> {
    if let Some(reason) = REASONS_TO_WAIT.iter().find_map(|reason| reason(facts)) {
        return Err(Obstacle::Waits(reason));
    }
    stays_in_place(facts)?;
    if facts.is_update {
        is_next_pod_taken(facts.group, facts.member, PodUpdate::Replace)?;
    }
    if is_idle_guest(facts) {
        return Ok(());
    }
    keeps_quorum(facts)?;
    may_disrupt(facts.group, &facts.member.name)
}

/// A guest has no vote, so one that serves nobody is not missed; and all may be unready for what the restart cures (SPEC §5.13).
fn is_idle_guest(facts: &Facts<'_>) -> bool {
    let is_guest =
        LinkRecord::within(facts.group.snapshot).is_some_and(|it| it.role() == LinkRole::Guest);
    let health = facts
        .group
        .status(&facts.member.name)
        .and_then(|it| it.health.as_ref());
    is_guest && health.is_some_and(|it| !it.ready)
}

/// Whether the engine's other voters are a majority. Its image is asked about data only.
fn keeps_quorum(facts: &Facts<'_>) -> Result<(), Obstacle> {
    let (group, member) = (facts.group, facts.member);
    if !membership::counts_votes(group, &member.name) {
        return Ok(());
    }
    let lists = membership::read(group, &member.name).map_err(|unread| match unread {
        Unread::Ask(questions) => Obstacle::Asks(questions),
        Unread::Silent(why) => Obstacle::Waits(restart_waits(facts, &why)),
    })?;
    let why = |list| membership::why_quorum_waits(group, list, member);
    let why = lists.iter().find_map(why);
    why.map_or(Ok(()), |why| {
        Err(Obstacle::Waits(restart_waits(facts, &why)))
    })
}

/// Whether Kubernetes would take the member's next pod: a placement that it refuses, an admission hook or a limit of
/// the namespace must cost nobody the pod that runs.
pub(super) fn is_next_pod_taken(
    group: &Group<'_>,
    member: &MemberRecord,
    update: PodUpdate,
) -> Result<(), Obstacle> {
    let name = &member.name;
    let message = |why: &str| format!("{name} stays as it is: {why}");
    match group.snapshot.answers.pods.get(name) {
        Some(Observed::Known(()) | Observed::Absent) => Ok(()),
        Some(Observed::Unknown(why)) => {
            Err(Obstacle::Waits(stuck(Reason::UpdateRefused, message(why))))
        }
        None => {
            // What cannot be made yet is told of when it is due.
            let revision = group.wanted_revision();
            let made = revision.and_then(|revision| {
                let image = group.snapshot.images.get(&revision.image)?;
                let mut member = member.clone();
                member.revision = revision.number;
                Some(objects::member_pod(group, &member, revision, image, true))
            });
            made.map_or(Ok(()), |pod| {
                Err(Obstacle::Asks(vec![Question::Pod {
                    member: name.clone(),
                    body: pod.body.to_string(),
                    update,
                }]))
            })
        }
    }
}

fn restart_waits(facts: &Facts<'_>, why: &str) -> Activity {
    let members = counted(facts.waiting, "member waits", "members wait");
    let what = if facts.is_update {
        "an update"
    } else {
        "a restart"
    };
    working(
        Reason::RestartPending,
        format!("{members} for {what}; {why}"),
    )
}

fn window_is_closed(facts: &Facts<'_>) -> Option<Activity> {
    turns::window_is_closed(facts.group, facts.member)
}

/// Whether it keeps its volumes. Else its successor will be as it is wanted, and its own pod might find no node.
fn stays_in_place(facts: &Facts<'_>) -> Result<(), Obstacle> {
    match misplacement(facts.group, facts.member) {
        None => Ok(()),
        Some(Misplacement::Unsure(questions)) if !questions.is_empty() => {
            Err(Obstacle::Asks(questions))
        }
        Some(why) => Err(Obstacle::Waits(restart_waits(
            facts,
            &format!("{} is to move first, for {why}", facts.member.name),
        ))),
    }
}

/// The first member tries new settings for all: where its engine refuses them, nobody follows.
fn settings_were_refused(facts: &Facts<'_>) -> Option<Activity> {
    let members = &facts.group.record.members;
    let refused = members.iter().find_map(|member| {
        let status = facts.group.status(&member.name)?;
        Some((&member.name, status.config.error.as_ref()?))
    });
    let (name, error) = refused.filter(|_| !facts.is_update)?;
    Some(stuck(
        Reason::SettingsNotApplied,
        format!("{name} does not take up its settings, so nobody else restarts for them: {error}"),
    ))
}

/// Who must go first is known only when all have said what waits for a restart.
fn settings_are_being_taken_up(facts: &Facts<'_>) -> Option<Activity> {
    let group = facts.group;
    let running = group
        .cluster_members()
        .filter(|member| group.is_running(&member.name));
    let judged: Vec<_> = running
        .filter_map(|member| Some((&member.name, group.status(&member.name)?)))
        .collect();
    let newest = judged
        .iter()
        .filter_map(|(_, status)| status.view_generation)
        .max()?;
    let is_late = |status: &MemberStatus| {
        let applied = status.config.applied_generation;
        // One that cannot, such as for want of the memory that its new pod brings, is not waited for.
        status.config.error.is_none() && applied.is_none_or(|applied| applied < newest)
    };
    let (late, _) = judged.iter().find(|(_, status)| is_late(status))?;
    Some(restart_waits(
        facts,
        &format!("{late} takes up the settings first"),
    ))
}

/// A deleted claim lives as long as its pod does.
fn claim_is_terminating(facts: &Facts<'_>) -> Option<Activity> {
    let name = &facts.member.name;
    let why = format!("the volume of {name} was deleted and would go with its pod");
    let is_deleted = facts.group.is_volume_deleted(name);
    is_deleted.then(|| restart_waits(facts, &why))
}

/// A newer image may bring a credential; without it its engine does not start.
fn credential_is_missing(facts: &Facts<'_>) -> Option<Activity> {
    let group = facts.group;
    let secret = group.snapshot.objects.secret.as_ref();
    let data = secret.and_then(|secret| secret.data.as_ref());
    let has = |name: &str| data.is_some_and(|data| data.contains_key(&build::password_key(name)));
    let mut secrets = group.wanted.manifest.secrets.iter();
    let missing = secrets.find(|secret| !has(&secret.name))?;
    let why = format!("the cluster's Secret lacks {}", missing.name);
    Some(restart_waits(facts, &why))
}

fn another_member_is_unhealthy(facts: &Facts<'_>) -> Option<Activity> {
    let group = facts.group;
    let is_other = |member: &&MemberRecord| {
        member.name != facts.member.name && member.state == MemberState::Joined
    };
    group.cluster_members().filter(is_other).find_map(|member| {
        let name = &member.name;
        if !group.is_healthy(name) {
            return Some(restart_waits(
                facts,
                &format!("{name} must be healthy first"),
            ));
        }
        let health = group.status(name)?.health.as_ref()?;
        let waits = match health.cluster {
            ClusterHealth::Ok | ClusterHealth::Unknown => false,
            // The restart may be what cures it: where the engine can tell who may go, it decides.
            ClusterHealth::Degraded => !can_tell(group, &facts.member.name),
            ClusterHealth::PartlyLost | ClusterHealth::NoQuorum => true,
        };
        waits.then(|| restart_waits(facts, &format!("{name} says: {}", cluster::verdict(health))))
    })
}

pub(super) enum Obstacle {
    Asks(Vec<Question>),
    Waits(Activity),
}

/// Whether the engine is asked before the member goes down. A single member is missed in any case.
fn is_asked(group: &Group<'_>, name: &str) -> bool {
    group.image(name).has(Verb::CanDisrupt) && group.record.members.len() >= 2
}

/// Whether more is known than that the engine calls its cluster degraded: where every member has all data, its votes
/// tell who may go.
fn can_tell(group: &Group<'_>, name: &str) -> bool {
    let has_all = !group.image(name).has(Verb::Rebalance);
    is_asked(group, name) || has_all && membership::counts_votes(group, name)
}

/// Whether the engine agrees that the member goes down now.
fn may_disrupt(group: &Group<'_>, name: &str) -> Result<(), Obstacle> {
    if !is_asked(group, name) {
        return Ok(());
    }
    let asked = group.place(Verb::CanDisrupt, name);
    let asked = asked.unwrap_or_else(|| name.to_owned());
    if !group.image(&asked).has(Verb::CanDisrupt) {
        // A leader of before the update.
        return Ok(());
    }
    let message = |why: &str| format!("{name} waits: {why}");
    match group.snapshot.answers.disruptions.get(name) {
        None => Err(Obstacle::Asks(vec![Question::CanDisrupt {
            member: asked,
            subject: name.to_owned(),
        }])),
        Some(Observed::Known(answer)) if answer.allowed.iter().any(|known| known == name) => Ok(()),
        Some(Observed::Known(_) | Observed::Absent) => Err(Obstacle::Waits(working(
            Reason::RestartPending,
            message("the engine does not allow its restart now"),
        ))),
        Some(Observed::Unknown(why)) => {
            Err(Obstacle::Waits(stuck(Reason::RestartPending, message(why))))
        }
    }
}

/// Records the restart or the update; it is carried out once that is stored.
fn begin(facts: &Facts<'_>, next: &mut GroupStatus) -> Activity {
    let (group, name) = (facts.group, &facts.member.name);
    let (left, all) = (facts.waiting, group.record.members.len());
    let status = group.status(name).filter(|_| !facts.is_update);
    let kind = if facts.is_update {
        ChangeKind::Update
    } else {
        ChangeKind::Restart
    };
    next.changes.push(Change {
        executor: status.map(|_| name.clone()),
        operation: status.map(|status| run_id(name, status)),
        ..Change::new(kind, name)
    });
    if facts.is_update {
        let change = describe(group, facts.member);
        let mut members = next.members.iter_mut();
        if let Some(member) = members.find(|member| member.name == *name) {
            member.revision = group.revision;
        }
        let message = format!("{name} takes up {change}; {left} of {all} members left");
        return working(Reason::Updating, message);
    }
    let keys = status.map(|status| status.config.pending_restart.join(", "));
    working(
        Reason::Restarting,
        format!(
            "{name} restarts for {}; {left} of {all} members left",
            keys.unwrap_or_default()
        ),
    )
}

/// Names the engine's run that is to end, so that the operation can never apply to a later one.
fn run_id(name: &str, status: &MemberStatus) -> String {
    format!("restart/{name}/{}/{}", status.boot_id, status.engine.starts)
}
