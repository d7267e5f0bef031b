//! One-shot acts that people ask for by a [`DatabaseOperation`]. What is asked for is compared with what is there, so
//! an act may be decided, asked for and answered any number of times. Here: the queue, deadlines, cancelling, request ids.

mod leadership;
mod maintain;
mod rebuild;
mod restart;

use backlot_api::Reason;
use backlot_api::database::{DatabaseStatus, ProcessedRequest};
use backlot_api::operation::{DatabaseOperation, DatabaseOperationSpec, DatabaseOperationStatus};
use backlot_standard::manifest::Leadership;
use backlot_standard::request::CallReason;
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use serde_json::{Map, Value};

use crate::lifecycle::groups::groups;
use crate::model::conditions::Conditions as _;
use crate::model::operation_status::Course::{self, Complete, Refused, Waits};
use crate::model::operation_status::update_status;
use crate::model::snapshot::{Question, Snapshot};
use crate::planning::desired::Wanted;

/// Seconds after which a switchover that did not come about, or another act that has not begun, is given up: a later one
/// would surprise.
const SOON_SECONDS: i64 = 60;
/// The same for a lost majority, where a person first has to prove the loss, and for maintenance.
const LATE_SECONDS: i64 = 3600;
/// Requests that a Database remembers.
const REMEMBERED: usize = 64;

/// What comes next for an Operation, in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// What must be known first.
    pub questions: Vec<Question>,
    /// The Operation's status.
    pub status: DatabaseOperationStatus,
    /// The Database's status with an order, to be written unless that has changed meanwhile.
    pub order: Option<DatabaseStatus>,
    /// What to ask of members.
    pub requests: Vec<Request>,
}

/// A verb that a member is asked for.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// Id under which the agent does it once, also if that takes long; without one it answers at once.
    pub id: Option<String>,
    /// Who is asked.
    pub member: String,
    /// The verb.
    pub verb: Verb,
    /// Whom it is about, if that is somebody else.
    pub subject: Option<String>,
    /// Why.
    pub reason: CallReason,
    /// Its parameters.
    pub params: Map<String, Value>,
}

/// What a decision about an Operation may use.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// Its Database, if there is one, and what that wants, if it can be told now.
    pub database: Option<(&'a Snapshot, Option<&'a Wanted>)>,
    /// Operations of its namespace.
    pub others: &'a [&'a DatabaseOperation],
    /// What members answered last.
    pub trouble: Option<&'a str>,
    /// The time.
    pub now: Timestamp,
}

/// Decides what comes next for an Operation that is not over.
pub fn step(facts: Facts<'_>, operation: &DatabaseOperation) -> Step {
    let mut step = Step {
        status: operation.status.clone().unwrap_or_default(),
        ..Step::default()
    };
    let said = step
        .status
        .conditions
        .first()
        .map(|it| it.reason.clone())
        .unwrap_or_default();
    let stored = facts
        .database
        .and_then(|(snapshot, _)| snapshot.database.status.clone())
        .unwrap_or_default();
    let mut order = stored.clone();
    let ahead = facts
        .others
        .iter()
        .filter(|other| waits_for(operation, other))
        .min_by_key(|other| place(other));
    if said == Reason::Queued && ahead.is_none() {
        step.status.start_time = Some(Time(facts.now));
    } else if ahead.is_none() && step.status.start_time.is_none() {
        step.status.start_time = operation.creation_timestamp();
    }
    let course = match (repeated(&stored, operation), ahead) {
        (Some(course), _) => course,
        (None, Some(ahead)) => Waits(
            Reason::Queued,
            format!("waits for databaseoperation/{}", ahead.name_any()),
        ),
        // What was withdrawn looks like done.
        (None, None) if said == Reason::Cancelling => {
            Waits(Reason::Cancelling, "nothing more is begun".to_owned())
        }
        (None, None) => act(facts, operation, &mut step, &mut order),
    };
    let end = why_it_ends(facts, operation, &step.status, ahead.is_some());
    let course = match (
        course,
        end.or(
            (said == Reason::Cancelling).then(|| (Some(Reason::Cancelled), "cancelled".to_owned()))
        ),
    ) {
        (Waits(waits, why), Some((reason, how))) => {
            (step.requests, step.questions, order) = (vec![], vec![], stored.clone());
            if facts
                .database
                .is_some_and(|(snapshot, _)| restart::is_restarting(snapshot, operation))
                && ahead.is_none()
            {
                restart::withdraw(&mut order);
            }
            rebuild::withdraw(&mut order, &operation.uid().unwrap_or_default());
            let message = format!("{how}: {}", facts.trouble.unwrap_or(&why));
            if order == stored {
                Refused(reason.unwrap_or(waits), message)
            } else {
                Waits(Reason::Cancelling, message)
            }
        }
        (Waits(reason, why), None) => Waits(reason, facts.trouble.map_or(why, str::to_owned)),
        (course, _) => course,
    };
    step.order = (order != stored).then_some(order);
    update_status(&mut step.status, course, operation, &Time(facts.now));
    step
}

fn place(operation: &DatabaseOperation) -> (Option<Time>, String) {
    (operation.creation_timestamp(), operation.name_any())
}

/// Restarts and maintenance wait for all that is earlier. What may be their cure does not: rebuilds take their turns by themselves.
fn waits_for(operation: &DatabaseOperation, other: &DatabaseOperation) -> bool {
    let (own, its): (&DatabaseOperationSpec, _) = (&operation.spec, &other.spec);
    let conflicts = own.restart.is_some()
        || own.maintain.is_some()
        || own.switchover.is_some() && its.switchover.is_some();
    // Who has begun is not put back by one of the same second that is seen later.
    let said = operation.find_condition("Complete");
    let has_turn = said.is_some_and(|it| it.reason != Reason::Queued);
    conflicts
        && !has_turn
        && its.database_name == own.database_name
        && !other.is_over()
        && place(other) < place(operation)
}

fn is_taken(status: &DatabaseStatus, operation: &DatabaseOperation) -> bool {
    status
        .processed_requests
        .iter()
        .any(|it| Some(&it.uid) == operation.metadata.uid.as_ref())
}

/// The end of an Operation whose request another one has made before.
fn repeated(status: &DatabaseStatus, operation: &DatabaseOperation) -> Option<Course> {
    let id = operation
        .spec
        .request_id
        .as_ref()
        .filter(|_| !is_taken(status, operation))?;
    let is_known = status
        .processed_requests
        .iter()
        .any(|it| it.request_id.as_ref() == Some(id));
    is_known.then(|| {
        Complete(format!(
            "requestId {id} was taken up before, so nothing is done again"
        ))
    })
}

/// Why nothing more is begun for it: the reason, unless that is what it waits for, and how it came.
fn why_it_ends(
    facts: Facts<'_>,
    operation: &DatabaseOperation,
    status: &DatabaseOperationStatus,
    is_queued: bool,
) -> Option<(Option<Reason>, String)> {
    let spec = &operation.spec;
    if spec.cancel {
        return Some((Some(Reason::Cancelled), "cancelled".to_owned()));
    }
    if let Some(Time(end)) = spec.not_after {
        return (facts.now > end)
            .then(|| (Some(Reason::DeadlineExceeded), format!("not done by {end}")));
    }
    let has_begun = facts.database.is_some_and(|(snapshot, _)| {
        let is_ordered = snapshot
            .database
            .status
            .as_ref()
            .is_some_and(|it| is_taken(it, operation));
        restart::is_restarting(snapshot, operation) || spec.rebuild.is_some() && is_ordered
    }) || spec.maintain.is_some()
        && (status.current_member.is_some() || !status.completed_members.is_empty());
    let limit = if spec.recover_quorum.is_some() || spec.maintain.is_some() {
        LATE_SECONDS
    } else {
        SOON_SECONDS
    };
    let since = status.start_time.as_ref()?;
    let is_late = !has_begun && !is_queued && facts.now.duration_since(since.0).as_secs() > limit;
    is_late.then(|| (None, format!("given up after {limit} seconds")))
}

/// The Database, if anything can be done with it now.
fn active<'a>(facts: Facts<'a>, name: &str) -> Result<(&'a Snapshot, &'a Wanted), Course> {
    Err(match facts.database {
        None => Waits(
            Reason::DatabaseNotFound,
            format!("spec.databaseName: there is no {name} in this namespace"),
        ),
        Some((_, None)) => Waits(
            Reason::NotObserved,
            format!("members of {name} are not known now: see its conditions"),
        ),
        Some((_, Some(wanted))) if wanted.paused => {
            Waits(Reason::Paused, format!("spec.paused of {name} is set"))
        }
        Some((_, Some(wanted))) if wanted.stopped => {
            Waits(Reason::Stopped, format!("spec.stopped of {name} is set"))
        }
        Some((snapshot, Some(wanted))) => return Ok((snapshot, wanted)),
    })
}

fn act(
    facts: Facts<'_>,
    operation: &DatabaseOperation,
    step: &mut Step,
    order: &mut DatabaseStatus,
) -> Course {
    let (spec, uid) = (&operation.spec, operation.uid().unwrap_or_default());
    let (snapshot, wanted) = match active(facts, &spec.database_name) {
        Ok(database) => database,
        // It would take effect during the next start, before all members are up.
        Err(Waits(Reason::Stopped, why)) if spec.recover_quorum.is_some() => {
            return Refused(Reason::Stopped, format!("{why}. Start it first"));
        }
        Err(course) => return course,
    };
    let (groups, _) = groups(snapshot, wanted);
    let is_taken = is_taken(order, operation);
    let led = groups
        .iter()
        .find(|group| group.component.declared.leader != Leadership::None);
    let bound = groups
        .iter()
        .find(|group| group.record.component == wanted.manifest.bound_component());
    let course = match (
        &spec.rebuild,
        spec.maintain.as_ref().zip(bound),
        &spec.switchover,
        led,
    ) {
        _ if spec.restart.is_some() => restart::restart(snapshot, &groups, operation, order),
        (Some(it), ..) if is_taken => rebuild::follow(
            &groups,
            &it.member,
            &uid,
            order.summary.as_deref().unwrap_or_default(),
        ),
        (Some(it), ..) => rebuild::order(&groups, &it.member, &uid, order),
        (_, Some((it, group)), ..) => maintain::maintain(group, &it.task, &uid, step),
        (_, _, Some(it), Some(group)) => leadership::switch_over(group, it, step),
        (_, _, None, Some(group)) if spec.recover_quorum.is_some() => {
            let recovery = spec.recover_quorum.clone().unwrap_or_default();
            leadership::recover_quorum(group, &recovery, step)
        }
        _ => Refused(
            Reason::Unsupported,
            "members of this type have no leader".to_owned(),
        ),
    };
    if !is_taken
        && !matches!(course, Refused(..))
        && (spec.request_id.is_some() || spec.rebuild.is_some())
    {
        order.processed_requests.drain(
            ..order
                .processed_requests
                .len()
                .saturating_sub(REMEMBERED - 1),
        );
        order.processed_requests.push(ProcessedRequest {
            uid,
            request_id: spec.request_id.clone(),
        });
    }
    course
}
