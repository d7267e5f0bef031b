//! Runs an image's maintenance task (SPEC §5.5) on one member at a time.
//!
//! Invariant: the current member is recorded in the operation's status before it is called. The
//! agent runs each request ID only once.

use backlot_api::Reason;
use backlot_standard::changes::{Task, TaskPlace};
use backlot_standard::operation::OperationState;
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::verb::Verb;
use serde_json::{Map, json};

use super::{Request, Step};
use crate::lifecycle::change::{failure_message, progress_suffix};
use crate::model::operation_status::OperationProgress::{self, Complete, Refused, Waits};
use crate::planning::cluster::Group;

/// Advances the maintenance task `name`. `group` holds the members that clients connect to, and
/// `uid` is the UID of the DatabaseOperation.
pub(super) fn maintain(
    group: &Group<'_>,
    name: &str,
    uid: &str,
    step: &mut Step,
) -> OperationProgress {
    let offered = &group.desired.manifest.maintenance;
    let Some(task) = offered.iter().find(|task| task.name == name) else {
        return no_such_task(name, offered);
    };
    let records = group.record.members.iter();
    let mut members: Vec<_> = records
        .filter(|it| it.state == MemberState::Joined)
        .map(|it| &it.name)
        .collect();
    let is_leader_only = task.runs_on == TaskPlace::Leader;
    members.sort_by_key(|member| group.is_leader(member) != is_leader_only);
    let status = &mut step.status;
    // After a failover, a leader-only task runs on the new leader.
    let is_deposed = |member: &String| {
        is_leader_only
            && group
                .acting_leader()
                .is_some_and(|leader| leader != *member)
    };
    if let Some(member) = status
        .current_member
        .clone()
        .filter(|member| members.contains(&member) && !is_deposed(member))
    {
        let id = format!("maintain/{uid}/{member}");
        let report = group.operation_report(&member, &id);
        match report.map(|report| (report, report.state)) {
            Some((_, OperationState::Done)) => {
                let finished = status.current_member.take();
                status.completed_members.extend(finished);
            }
            Some((report, OperationState::Failed)) => {
                return Refused(
                    Reason::TaskFailed,
                    format!(
                        "maintenance task {name} failed on {member}: {}",
                        failure_message(report)
                    ),
                );
            }
            Some((_, OperationState::Running)) | None => {
                let message = format!(
                    "{member} is running maintenance task {name}{}; the task has completed on {} \
                     of the members",
                    progress_suffix(report),
                    status.completed_members.len()
                );
                step.requests
                    .extend(report.is_none().then(|| request(id, member, name)));
                return Waits(Reason::Maintaining, message);
            }
        }
    }
    let mut remaining = members
        .iter()
        .filter(|member| !status.completed_members.contains(member));
    let next = remaining
        .next()
        .filter(|_| !is_leader_only || status.completed_members.is_empty());
    if next.is_none() && !status.completed_members.is_empty() {
        return Complete(format!(
            "maintenance task {name} completed on {}",
            status.completed_members.join(", ")
        ));
    }
    if let Some(unhealthy) = members.iter().find(|member| !group.is_healthy(member)) {
        return Waits(
            Reason::MembersNotReady,
            format!(
                "waiting for {unhealthy} to become healthy before running the maintenance task"
            ),
        );
    }
    let can_run =
        |member: &&&String| !group.is_changing() && group.image(member).has(Verb::Maintain);
    let Some(next) = next.filter(can_run) else {
        return Waits(
            Reason::MembersChanging,
            "waiting for changes to the Database's members, such as scaling or a restart, to \
             finish"
                .to_owned(),
        );
    };
    status.current_member = Some((*next).clone());
    Waits(
        Reason::Maintaining,
        format!("{next} is next to run the maintenance task"),
    )
}

fn no_such_task(name: &str, offered: &[Task]) -> OperationProgress {
    let names: Vec<_> = offered.iter().map(|task| &*task.name).collect();
    let names = if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(", ")
    };
    Refused(
        Reason::TaskNotFound,
        format!("spec.maintain.task: unknown task {name}; this image supports {names}"),
    )
}

fn request(id: String, member: String, name: &str) -> Request {
    Request {
        id: Some(id),
        member,
        verb: Verb::Maintain,
        subject: None,
        reason: CallReason::Config,
        params: Map::from_iter([("task".to_owned(), json!(name))]),
    }
}
