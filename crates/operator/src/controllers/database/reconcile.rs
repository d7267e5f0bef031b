//! Reconciles one Database: read → validate → plan → status → apply. All decisions are made in
//! `backlot-core`.
//!
//! Invariant: the status is written first ([`record`](crate::controllers::database::record)), so
//! that every decision is persisted before it takes effect.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use backlot_api::Database;
use backlot_api::Reason;
use backlot_core::database::status;
use backlot_core::health::{self, Source};
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::Snapshot;
use backlot_core::planning::plan::{Activity, ActivityKind, Plan, Write, working};
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use jiff::Timestamp;
use kube::ResourceExt;
use tokio::time::Instant;

use crate::agent_client::agents::Agents;
use crate::agent_client::views;
use crate::controllers::database::apply::{ApplyError, Writer};
use crate::controllers::database::record::{Recorded, can_wait, record};
use crate::controllers::database::slow_writes::SlowWrites;
use crate::controllers::database::{agent_requests, events, queries};
use crate::runtime::context::Operator;
use crate::runtime::status::report;
use crate::security::pki::PkiError;

/// Maximum number of planning steps that are combined into one status write.
const MAX_STEPS: usize = 4;
/// Requeue interval for a Database that has not reached its desired state.
const UNSETTLED_INTERVAL: Duration = Duration::from_secs(5);
/// Requeue interval for a new Database that exceeds a quota. A change of the quota or of its usage
/// triggers a reconcile earlier.
const QUOTA_INTERVAL: Duration = Duration::from_mins(1);
/// Requeue interval for a Database in its desired state, to detect drift that no watch reported.
const RESYNC_INTERVAL: Duration = Duration::from_mins(10);
/// Retry delay while caches sync.
const SYNC_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Why a reconcile failed.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// Status could not be written.
    #[error("cannot update the Database's status: {0}")]
    Status(#[from] Box<kube::Error>),
    /// A write to the Kubernetes API failed.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The members' configuration could not be signed.
    #[error("cannot sign the configuration for the members: {0}")]
    Sign(#[from] PkiError),
}

/// The controller of Databases.
pub struct DatabaseController<A>(pub Arc<Operator<A>>);

impl<A: Agents> Controller for DatabaseController<A> {
    const NAME: &'static str = "database";
    const LEADER_ONLY: bool = true;
    type Error = ReconcileError;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, ReconcileError> {
        reconcile(&self.0, key, epoch).await
    }
}

/// Moves one Database towards its spec. Returns the time until the next periodic reconcile.
///
/// # Errors
///
/// Fails if the status or another object cannot be written, or the members' configuration cannot be
/// signed.
pub async fn reconcile<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    epoch: u64,
) -> Result<Option<Duration>, ReconcileError> {
    if !operator.caches.has_synced(&key.namespace) || !operator.caches.has_synced_sources(key) {
        return Ok(Some(SYNC_RETRY_DELAY));
    }
    // Read the caches and the members' latest reports.
    let Some(mut snapshot) = operator.snapshot(key, epoch) else {
        operator.agents.forget(key);
        if operator.forget(key) {
            events::publish_retained(operator, key).await;
        }
        return Ok(None);
    };
    let stored = snapshot.database.clone();
    if expects_member_reports(&stored) && !operator.agents.has_initial_reports(key) {
        // A missing report does not indicate a failure yet, so leave the Database unchanged.
        // Each report triggers another reconcile.
        return Ok(Some(UNSETTLED_INTERVAL));
    }
    operator.seen_epoch.raise(views::seen_epoch(&snapshot));
    agent_requests::add_finished(operator, key, &mut snapshot);
    operator
        .reservations
        .reserve(&operator.caches, key, &mut snapshot);
    // Plan. The only IO is read-only queries.
    let Decision { plan, is_final } = Box::pin(decide(operator, key, &mut snapshot)).await;
    let is_deferred = plan.events.is_empty()
        && defer_status_update(operator, key, &stored, &mut snapshot.database);
    let is_paused = |activity: &Activity| activity.kind == ActivityKind::Paused;
    let is_settled = plan.activities.iter().all(is_paused)
        && plan.writes.is_empty()
        && plan.operations.is_empty()
        && is_ready_or_stopped(&snapshot.database)
        && !is_deferred;
    // Write the status.
    let recorded = Box::pin(record_or_report(
        operator,
        &stored,
        &snapshot.database,
        plan,
    ))
    .await?;
    if recorded.database().resource_version() != stored.resource_version() {
        operator.memory(key, |memory| {
            memory.last_status_write = Some(Instant::now());
        });
        if is_final {
            let written = recorded.database().clone();
            operator.caches.databases.record_write(&stored, written);
        }
    }
    events::publish_changes(operator, key, &stored, &recorded).await;
    // Write objects, send views and request operations.
    let (outcome, written) = Box::pin(write(operator, key, &recorded)).await;
    let requeue_after = send_to_members(operator, key, &snapshot, &recorded).await?;
    report_outcome(operator, recorded.database(), &outcome).await?;
    written?;
    let delay = if is_settled {
        operator.memory(key, |memory| memory.recently_created.clear());
        jittered_resync_interval(key)
    } else if waits_for_quota(&snapshot.database) && !is_deferred {
        QUOTA_INTERVAL
    } else {
        UNSETTLED_INTERVAL
    };
    let delay = recorded
        .plan()
        .due
        .map_or(delay, |due| delay.min(until(due)));
    Ok(requeue_after.or(Some(delay)))
}

/// Writes the status of `decided`. If Kubernetes rejects the write, reports the rejection on the
/// Database.
async fn record_or_report<A>(
    operator: &Operator<A>,
    stored: &Database,
    decided: &Database,
    plan: Plan,
) -> Result<Recorded, Box<kube::Error>> {
    let recorded = record(&operator.client, stored, decided, plan).await;
    if recorded.is_err() {
        report_outcome(operator, stored, &WriteOutcome::of(&recorded)).await?;
    }
    recorded
}

async fn report_outcome<A>(
    operator: &Operator<A>,
    database: &Database,
    outcome: &WriteOutcome,
) -> Result<(), Box<kube::Error>> {
    Ok(report(&operator.client, database, Source::Main, outcome).await?)
}

/// The time until `moment`, between 100 ms and one hour. The cap allows for clock adjustments.
pub(crate) fn until(moment: Timestamp) -> Duration {
    let left = moment.duration_since(Timestamp::now()).try_into();
    left.unwrap_or(Duration::ZERO)
        .clamp(Duration::from_millis(100), Duration::from_hours(1))
}

/// Postpones a status update by resetting the status of `decided` to that of `stored`, if the last
/// write was recent and only informational fields differ. This limits writes for progress messages.
/// Returns whether the update was postponed.
fn defer_status_update<A>(
    operator: &Operator<A>,
    key: &Key,
    stored: &Database,
    decided: &mut Database,
) -> bool {
    let last_status_write = operator.memory(key, |memory| memory.last_status_write);
    let is_early = last_status_write
        .is_some_and(|last_status_write| last_status_write.elapsed() < UNSETTLED_INTERVAL);
    let is_deferred = is_early && stored.status != decided.status && can_wait(stored, decided);
    if is_deferred {
        decided.status.clone_from(&stored.status);
    }
    is_deferred
}

/// [`RESYNC_INTERVAL`] with ±20% jitter derived from the key, to spread resyncs after a restart.
fn jittered_resync_interval(key: &Key) -> Duration {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    let percent = u32::try_from(80 + hasher.finish() % 41).unwrap_or(100);
    RESYNC_INTERVAL * percent / 100
}

/// Whether the Database is bootstrapped and is not being deleted.
fn expects_member_reports(database: &Database) -> bool {
    let mut groups = database.status.iter().flat_map(|status| &status.groups);
    groups.any(|group| group.bootstrapped) && database.metadata.deletion_timestamp.is_none()
}

/// Whether a Database has no members because its spec exceeds a quota.
pub(crate) fn waits_for_quota(database: &Database) -> bool {
    let mut statuses = database.status.iter().filter(|it| it.groups.is_empty());
    statuses.any(|status| {
        let mut conditions = status.conditions.iter();
        conditions.any(|it| it.type_ == "Ready" && it.reason == Reason::QuotaExceeded)
    })
}

/// Whether the Database is in the state that its spec requests. A rejected spec is neither.
fn is_ready_or_stopped(database: &Database) -> bool {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    conditions
        .any(|it| it.type_ == "Ready" && (it.status == "True" || it.reason == Reason::Stopped))
}

/// The result of planning in one reconcile.
struct Decision {
    plan: Plan,
    /// Whether planning again would give the same result, so that the status write need not trigger
    /// another reconcile.
    is_final: bool,
}

/// Runs the planner repeatedly until the status of the member groups stops changing, at most
/// [`MAX_STEPS`] times. This saves a status write and a reconcile per step. Stores the resulting
/// status in `snapshot.database`.
async fn decide<A: Agents>(operator: &Operator<A>, key: &Key, snapshot: &mut Snapshot) -> Decision {
    let before = snapshot.database.status.clone().unwrap_or_default();
    let (mut events, mut step) = (vec![], 1);
    let (validation, mut plan, is_final) = loop {
        let validation = validate::validate(snapshot);
        let mut plan = queries::plan(operator, key, snapshot, &validation).await;
        events.append(&mut plan.events);
        let mut next = status::status(snapshot, &validation, &plan);
        let status = snapshot.database.status.as_ref();
        let is_final = status.is_some_and(|status| status.groups == next.groups);
        if is_final || step == MAX_STEPS {
            break (validation, plan, is_final);
        }
        // Conditions are computed once, after the last step.
        next.conditions.clone_from(&before.conditions);
        snapshot.database.status = Some(next);
        step += 1;
    };
    plan.events = events;
    operator.memory(key, |memory| {
        let view = plan.view.take();
        plan.view = view.map(|view| memory.views.number(view, &operator.view_generations));
        let view = plan.view.as_ref();
        let activity = view.and_then(|view| memory.views.activity(snapshot, view));
        plan.activities.extend(activity);
        plan.activities.extend(memory.write_failure.clone());
    });
    // Status is written first, and must not report an edit as applied before its writes succeed.
    let observed = before.observed_generation;
    let is_edited = observed > Some(0) && observed != snapshot.database.metadata.generation;
    let is_working = plan
        .activities
        .iter()
        .any(|it| it.kind == ActivityKind::Working);
    if is_edited && !is_working && !plan.writes.is_empty() && !snapshot.database.spec.stopped {
        plan.activities.push(working(
            Reason::Applying,
            "the Database's Kubernetes objects are being updated",
        ));
    }
    let status = status::status(snapshot, &validation, &plan);
    snapshot.database.status = Some(status);
    health::update(&mut snapshot.database, snapshot.now);
    Decision { plan, is_final }
}

/// Performs the plan's Kubernetes API writes in order, and continues after a failure. After a
/// timeout, [`SlowWrites`] postpones similar writes to a later reconcile.
async fn write<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    recorded: &Recorded,
) -> (WriteOutcome, Result<(), ApplyError>) {
    let writer = Writer::new(operator.client.clone(), operator.platform());
    let mut first_error = None;
    let mut outcome = WriteOutcome::default();
    let mut slow = SlowWrites::default();
    for write in &recorded.plan().writes {
        if slow.postpones(write) {
            continue;
        }
        let new = match write {
            Write::Create(object) => Some(object),
            _ => None,
        };
        if new.is_some_and(|object| {
            operator.memory(key, |memory| memory.recently_created.contains(object))
        }) {
            continue;
        }
        let started = Instant::now();
        let result = writer.write(recorded.database(), write).await;
        if let (Some(object), Ok(())) = (new, &result) {
            operator.memory(key, |memory| memory.recently_created.record(object));
        }
        outcome.merge(WriteOutcome::of(&result));
        if let Err(error) = result {
            if error.is_terminating() {
                return (outcome, Ok(()));
            }
            tracing::warn!(database = %key, %error, "failed to write a Kubernetes object of the Database");
            slow.add_failure(write, started.elapsed());
            first_error.get_or_insert(error);
        }
    }
    let trouble = first_error.as_ref().and_then(ApplyError::to_activity);
    operator.memory(key, |memory| memory.write_failure = trouble);
    (outcome, first_error.map_or(Ok(()), Err))
}

/// Sends the configuration to members that need it, then requests the plan's operations. Returns a
/// requeue delay if there was anything to send.
async fn send_to_members<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    snapshot: &Snapshot,
    recorded: &Recorded,
) -> Result<Option<Duration>, PkiError> {
    let plan = recorded.plan();
    let has_operations = !plan.operations.is_empty();
    let view = plan.view.as_ref();
    // A Database that is being deleted has no view, so its operations use generation 0.
    let held = view.map_or(Some(0), |view| {
        views::stored_generation(snapshot, view, has_operations)
    });
    if held.is_some() && !has_operations {
        return Ok(None);
    }
    let mut number = held.unwrap_or(0);
    if let (Some(view), None) = (view, held) {
        agent_requests::send_view(operator, key, snapshot, view).await?;
        number = view.generation;
    }
    for operation in &plan.operations {
        agent_requests::request(operator, key, snapshot, operation, number).await;
    }
    Ok(Some(UNSETTLED_INTERVAL))
}
