//! Tasks that an image offers (SPEC §5.5), on one member after the other.
//!
//! Invariant: whose turn it is stands in the Operation before that member is asked; its agent does one id once.

use backlot_api::Reason;
use backlot_standard::changes::{Task, TaskPlace};
use backlot_standard::operation::OperationState;
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::verb::Verb;
use serde_json::{Map, json};

use super::{Request, Step};
use crate::lifecycle::change::{how_far, why_not_done};
use crate::model::operation_status::Course::{self, Complete, Refused, Waits};
use crate::planning::cluster::Group;

/// `group` is that of the binding's component, `uid` the Operation's.
pub(super) fn maintain(group: &Group<'_>, name: &str, uid: &str, step: &mut Step) -> Course {
    let offered = &group.wanted.manifest.maintenance;
    let Some(task) = offered.iter().find(|task| task.name == name) else {
        return no_such_task(name, offered);
    };
    let records = group.record.members.iter();
    let mut members: Vec<_> = records
        .filter(|it| it.state == MemberState::Joined)
        .map(|it| &it.name)
        .collect();
    let is_once = task.runs_on == TaskPlace::Leader;
    members.sort_by_key(|member| group.is_leader(member) != is_once);
    let status = &mut step.status;
    // After a failover the next leader is asked.
    let is_deposed = |member: &String| {
        is_once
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
                    format!("{name} on {member}: {}", why_not_done(report)),
                );
            }
            Some((_, OperationState::Running)) | None => {
                let message = format!(
                    "{member} is at {name}{}; {} done",
                    how_far(report),
                    status.completed_members.len()
                );
                step.requests
                    .extend(report.is_none().then(|| request(id, member, name)));
                return Waits(Reason::Maintaining, message);
            }
        }
    }
    let mut open = members
        .iter()
        .filter(|member| !status.completed_members.contains(member));
    let next = open
        .next()
        .filter(|_| !is_once || status.completed_members.is_empty());
    if next.is_none() && !status.completed_members.is_empty() {
        return Complete(format!(
            "{name} was done on {}",
            status.completed_members.join(", ")
        ));
    }
    if let Some(sick) = members.iter().find(|member| !group.is_healthy(member)) {
        return Waits(
            Reason::MembersNotReady,
            format!("{sick} must be healthy first"),
        );
    }
    let is_able =
        |member: &&&String| !group.is_changing() && group.image(member).has(Verb::Maintain);
    let Some(next) = next.filter(is_able) else {
        return Waits(
            Reason::MembersChanging,
            "members change; they go first".to_owned(),
        );
    };
    status.current_member = Some((*next).clone());
    Waits(Reason::Maintaining, format!("{next} is next"))
}

fn no_such_task(name: &str, offered: &[Task]) -> Course {
    let names: Vec<_> = offered.iter().map(|task| &*task.name).collect();
    let names = if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(", ")
    };
    Refused(
        Reason::TaskNotFound,
        format!("spec.maintain.task: there is no {name}; this type has {names}"),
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
