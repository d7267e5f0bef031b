//! Plans one-shot [`DatabaseOperation`]s.
//!
//! Each step compares the request with the observed state, so steps are idempotent. This module
//! handles queueing, deadlines, cancellation and request IDs; its submodules implement the
//! operations.

mod cutover;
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
use crate::model::operation_status::OperationProgress::{self, Complete, Refused, Waits};
use crate::model::operation_status::update_status;
use crate::model::snapshot::{Question, Snapshot};
use crate::planning::desired::Desired;

/// Timeout for a switchover to finish, or for another operation to start. Users would not expect
/// the operation to run later.
const SHORT_TIMEOUT_SECONDS: i64 = 60;
/// Timeout for maintenance to start, and for quorum recovery, where a user must first prove that
/// members are lost.
const LONG_TIMEOUT_SECONDS: i64 = 3600;
/// Maximum length of a Database's `status.processedRequests`.
const MAX_PROCESSED_REQUESTS: usize = 64;

/// The next actions for a DatabaseOperation. The controller performs them in the order of the
/// fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// Queries to members or Kubernetes that must run before the operation can continue.
    pub questions: Vec<Question>,
    /// The new status of the DatabaseOperation.
    pub status: DatabaseOperationStatus,
    /// The Database's status, updated to request the operation. It is written only if the Database
    /// has not changed since it was read.
    pub database_status: Option<DatabaseStatus>,
    /// The commands of the database image (verbs) that the operator must ask members to run.
    pub requests: Vec<Request>,
}

/// A request for a member to run an image command (verb).
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// Idempotency key of a long-running call. Without an ID, the agent responds with the result
    /// directly.
    pub id: Option<String>,
    /// The member that runs the image command (verb).
    pub member: String,
    /// The command of the database image to run.
    pub verb: Verb,
    /// The member that the image command (verb) concerns, if different from `member`.
    pub subject: Option<String>,
    /// The reason that is passed to the image command (verb).
    pub reason: CallReason,
    /// The parameters that are passed to the image's command.
    pub params: Map<String, Value>,
}

/// The inputs for reconciling one DatabaseOperation.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The Database, if it exists, and its desired state, if known.
    pub database: Option<(&'a Snapshot, Option<&'a Desired>)>,
    /// The DatabaseOperations in the same namespace.
    pub others: &'a [&'a DatabaseOperation],
    /// The error of the last call to a member.
    pub last_error: Option<&'a str>,
    /// The current time.
    pub now: Timestamp,
}

/// Plans the next step of an unfinished operation.
pub fn step(facts: Facts<'_>, operation: &DatabaseOperation) -> Step {
    let mut step = Step {
        status: operation.status.clone().unwrap_or_default(),
        ..Step::default()
    };
    let previous = step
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
        .min_by_key(|other| queue_position(other));
    if previous == Reason::Queued && ahead.is_none() {
        step.status.start_time = Some(Time(facts.now));
    } else if ahead.is_none() && step.status.start_time.is_none() {
        step.status.start_time = operation.creation_timestamp();
    }
    let mut end = abort_reason(facts, operation, &step.status, ahead.is_some());
    let progress = match (repeated(&stored, operation), ahead) {
        _ if cutover::has_begun(operation) => {
            cutover::cut_over(operation, end.take().map(|(_, cause)| cause), &mut order)
        }
        (Some(progress), _) => progress,
        (None, Some(ahead)) => Waits(
            Reason::Queued,
            format!(
                "waiting for databaseoperation/{} to finish",
                ahead.name_any()
            ),
        ),
        // Do not dispatch again: a withdrawn request would appear to be complete.
        (None, None) if previous == Reason::Cancelling => Waits(
            Reason::Cancelling,
            "the operation is being cancelled; no further steps are started".to_owned(),
        ),
        (None, None) => dispatch(facts, operation, &mut step, &mut order),
    };
    let progress = match (
        progress,
        end.or((previous == Reason::Cancelling)
            .then(|| (Some(Reason::Cancelled), "cancelled".to_owned()))),
    ) {
        (Waits(wait_reason, why), Some((reason, cause))) => {
            (step.requests, step.questions, order) = (vec![], vec![], stored.clone());
            if facts
                .database
                .is_some_and(|(snapshot, _)| restart::is_restarting(snapshot, operation))
                && ahead.is_none()
            {
                restart::withdraw(&mut order);
            }
            rebuild::withdraw(&mut order, &operation.uid().unwrap_or_default());
            let message = format!("{cause}: {}", facts.last_error.unwrap_or(&why));
            if order == stored {
                Refused(reason.unwrap_or(wait_reason), message)
            } else {
                Waits(Reason::Cancelling, message)
            }
        }
        (Waits(reason, why), None) => Waits(reason, facts.last_error.map_or(why, str::to_owned)),
        (progress, _) => progress,
    };
    step.database_status = (order != stored).then_some(order);
    update_status(&mut step.status, progress, operation, &Time(facts.now));
    step
}

fn queue_position(operation: &DatabaseOperation) -> (Option<Time>, String) {
    (operation.creation_timestamp(), operation.name_any())
}

/// Whether `operation` must queue behind `other`.
///
/// Restarts and maintenance wait for all earlier operations, and switchovers and cutovers for
/// earlier ones of their kind. Repairs never queue, because they may unblock the others. Rebuilds
/// are serialized as member changes.
fn waits_for(operation: &DatabaseOperation, other: &DatabaseOperation) -> bool {
    let (own, other_spec): (&DatabaseOperationSpec, _) = (&operation.spec, &other.spec);
    let conflicts = own.restart.is_some()
        || own.maintain.is_some()
        || own.cutover.is_some() && other_spec.cutover.is_some()
        || own.switchover.is_some() && other_spec.switchover.is_some();
    // A started operation is not requeued behind one from the same second that is observed later.
    let previous = operation.find_condition("Complete");
    let is_dequeued = previous.is_some_and(|it| it.reason != Reason::Queued);
    conflicts
        && !is_dequeued
        && other_spec.database_name == own.database_name
        && !other.is_over()
        && queue_position(other) < queue_position(operation)
}

fn is_processed(status: &DatabaseStatus, operation: &DatabaseOperation) -> bool {
    status
        .processed_requests
        .iter()
        .any(|it| Some(&it.uid) == operation.metadata.uid.as_ref())
}

/// Returns `Complete` if another DatabaseOperation with the same `spec.requestId` was already
/// processed, so that the operation does not run twice.
fn repeated(status: &DatabaseStatus, operation: &DatabaseOperation) -> Option<OperationProgress> {
    let id = operation
        .spec
        .request_id
        .as_ref()
        .filter(|_| !is_processed(status, operation))?;
    let is_known = status
        .processed_requests
        .iter()
        .any(|it| it.request_id.as_ref() == Some(id));
    is_known.then(|| {
        Complete(format!(
            "requestId {id} was already processed, so the operation is not repeated"
        ))
    })
}

/// Returns the reason and message if the operation is cancelled or has timed out. A reason of
/// `None` keeps the reason for which the operation was waiting.
fn abort_reason(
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
        return (facts.now > end).then(|| {
            (
                Some(Reason::DeadlineExceeded),
                format!("the operation was not completed by {end}, the deadline in spec.notAfter"),
            )
        });
    }
    let has_begun = facts.database.is_some_and(|(snapshot, _)| {
        let is_requested = snapshot
            .database
            .status
            .as_ref()
            .is_some_and(|it| is_processed(it, operation));
        restart::is_restarting(snapshot, operation)
            || spec.rebuild.is_some() && is_requested
            || cutover::has_begun(operation)
    }) || spec.maintain.is_some()
        && (status.current_member.is_some() || !status.completed_members.is_empty());
    let limit = if spec.recover_quorum.is_some() || spec.maintain.is_some() {
        LONG_TIMEOUT_SECONDS
    } else {
        SHORT_TIMEOUT_SECONDS
    };
    let since = status.start_time.as_ref()?;
    let is_late = !has_begun && !is_queued && facts.now.duration_since(since.0).as_secs() > limit;
    is_late.then(|| {
        (
            None,
            format!("the operation timed out after {limit} seconds"),
        )
    })
}

/// Returns the Database if it can run operations now.
fn active<'a>(
    facts: Facts<'a>,
    name: &str,
) -> Result<(&'a Snapshot, &'a Desired), OperationProgress> {
    Err(match facts.database {
        None => Waits(
            Reason::DatabaseNotFound,
            format!("spec.databaseName: Database {name} does not exist in this namespace"),
        ),
        Some((_, None)) => Waits(
            Reason::NotObserved,
            format!("the members of Database {name} are not known yet: see its conditions"),
        ),
        Some((_, Some(desired))) if desired.paused => Waits(
            Reason::Paused,
            format!("the operation cannot run while spec.paused is set on Database {name}"),
        ),
        Some((_, Some(desired))) if desired.stopped => Waits(
            Reason::Stopped,
            format!("the operation cannot run while spec.stopped is set on Database {name}"),
        ),
        Some((snapshot, Some(desired))) => return Ok((snapshot, desired)),
    })
}

fn dispatch(
    facts: Facts<'_>,
    operation: &DatabaseOperation,
    step: &mut Step,
    order: &mut DatabaseStatus,
) -> OperationProgress {
    let (spec, uid) = (&operation.spec, operation.uid().unwrap_or_default());
    let (snapshot, desired) = match active(facts, &spec.database_name) {
        Ok(database) => database,
        // The recovery would take effect during the next start, before all members are up.
        Err(Waits(Reason::Stopped, why)) if spec.recover_quorum.is_some() => {
            return Refused(Reason::Stopped, format!("{why}. Start the Database first"));
        }
        Err(progress) => return progress,
    };
    let (groups, _) = groups(snapshot, desired);
    let is_processed = is_processed(order, operation);
    let with_leader = groups
        .iter()
        .find(|group| group.component.declared.leader != Leadership::None);
    let bound = groups
        .iter()
        .find(|group| group.record.component == desired.manifest.bound_component());
    let progress = match (
        &spec.rebuild,
        spec.maintain.as_ref().zip(bound),
        &spec.switchover,
        with_leader,
    ) {
        _ if spec.cutover.is_some() => cutover::cut_over(operation, None, order),
        _ if spec.restart.is_some() => restart::restart(snapshot, &groups, operation, order),
        (Some(it), ..) if is_processed => rebuild::rebuild_progress(
            &groups,
            &it.member,
            &uid,
            order.summary.as_deref().unwrap_or_default(),
        ),
        (Some(it), ..) => rebuild::request_rebuild(&groups, &it.member, &uid, order),
        (_, Some((it, group)), ..) => maintain::maintain(group, &it.task, &uid, step),
        (_, _, Some(it), Some(group)) => leadership::switch_over(group, it, step),
        (_, _, None, Some(group)) if spec.recover_quorum.is_some() => {
            let recovery = spec.recover_quorum.clone().unwrap_or_default();
            let progress = leadership::recover_quorum(group, &recovery, step);
            if matches!(progress, Waits(..)) {
                leadership::record_recovered_leader(group, &recovery, order);
            }
            progress
        }
        _ => Refused(
            Reason::Unsupported,
            "this operation needs a leader, but the Database's engine has no leader role"
                .to_owned(),
        ),
    };
    if !is_processed
        && !matches!(progress, Refused(..))
        && (spec.request_id.is_some() || spec.rebuild.is_some())
    {
        order.processed_requests.drain(
            ..order
                .processed_requests
                .len()
                .saturating_sub(MAX_PROCESSED_REQUESTS - 1),
        );
        order.processed_requests.push(ProcessedRequest {
            uid,
            request_id: spec.request_id.clone(),
        });
    }
    progress
}
