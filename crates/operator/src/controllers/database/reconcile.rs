//! Reconciles one Database: read → validate → plan → status → apply. Short on purpose; what is
//! decided is in `backlot-core`.
//!
//! Invariant: status is written first ([`record`](crate::controllers::database::record)), so that what is decided is
//! remembered before it is done.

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

/// Steps that one reconcile may record at once.
const STEPS: usize = 4;
/// Pause before a Database that waits for something is looked at again without news.
const UNSETTLED: Duration = Duration::from_secs(5);
/// Pause before a settled Database is looked at again, to find drift that no watch told.
const SETTLED: Duration = Duration::from_mins(10);
/// Pause while members are not known yet.
const SOON: Duration = Duration::from_secs(1);

/// Why a reconcile failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// Status could not be written.
    #[error("status: {0}")]
    Status(#[from] Box<kube::Error>),
    /// A write failed.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// A view could not be signed.
    #[error("view: {0}")]
    Sign(#[from] PkiError),
}

/// The controller of Databases.
pub struct Databases<A>(pub Arc<Operator<A>>);

impl<A: Agents> Controller for Databases<A> {
    const NAME: &'static str = "database";
    const LEADER_ONLY: bool = true;
    type Error = Failure;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Failure> {
        reconcile(&self.0, key, epoch).await
    }
}

/// Brings one Database towards its spec; answers after which time to look again without news.
pub async fn reconcile<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    epoch: u64,
) -> Result<Option<Duration>, Failure> {
    if !operator.caches.know(&key.namespace) {
        return Ok(Some(SOON));
    }
    // Reads caches, and what members reported last.
    let Some(mut snapshot) = operator.snapshot(key, epoch) else {
        operator.agents.forget(key);
        if operator.forget(key) {
            events::tell_retained(operator, key).await;
        }
        return Ok(None);
    };
    let stored = snapshot.database.clone();
    if is_founded(&stored) && !operator.agents.is_acquainted(key) {
        // Silence says nothing yet: the Database stays as it was.
        return Ok(Some(SOON));
    }
    operator.seen_epoch.raise(views::seen_epoch(&snapshot));
    agent_requests::add_finished(operator, key, &mut snapshot);
    operator
        .reservations
        .reserve(&operator.caches, key, &mut snapshot);
    // Pure, but for questions to members.
    let Decision { plan, is_final } = Box::pin(decide(operator, key, &mut snapshot)).await;
    let waits =
        plan.events.is_empty() && keep_texts(operator, key, &stored, &mut snapshot.database);
    let rests = |activity: &Activity| activity.kind == ActivityKind::Paused;
    let is_settled = plan.activities.iter().all(rests)
        && plan.writes.is_empty()
        && plan.operations.is_empty()
        && is_ready(&snapshot.database)
        && !waits;
    // Writes status.
    let recorded = Box::pin(record_or_report(
        operator,
        &stored,
        &snapshot.database,
        plan,
    ))
    .await?;
    if recorded.database().resource_version() != stored.resource_version() {
        operator.memory(key, |memory| memory.told = Some(Instant::now()));
        if is_final {
            let written = recorded.database().clone();
            operator.caches.databases.advance(&stored, written);
        }
    }
    events::tell(operator, key, &stored, &recorded).await;
    // Writes objects, gives views, asks for operations.
    let (outcome, written) = Box::pin(write(operator, key, &recorded)).await;
    let again = tell_members(operator, key, &snapshot, &recorded).await?;
    report_outcome(operator, recorded.database(), &outcome).await?;
    written?;
    let rest = if is_settled { settled(key) } else { UNSETTLED };
    let rest = recorded.plan().due.map_or(rest, |due| rest.min(until(due)));
    Ok(again.or(Some(rest)))
}

/// Writes the status, and reports if Kubernetes rejects it.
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

/// The time until a moment; an hour at most, since the clock may be set meanwhile.
pub(crate) fn until(moment: Timestamp) -> Duration {
    let left = moment.duration_since(Timestamp::now()).try_into();
    left.unwrap_or(Duration::ZERO)
        .clamp(Duration::from_millis(100), Duration::from_hours(1))
}

/// Leaves the status as it is `stored` when people were told something just now and only they would
/// read the difference: who moves on changes its texts several times a second. Answers whether there
/// is something to tell later.
fn keep_texts<A>(
    operator: &Operator<A>,
    key: &Key,
    stored: &Database,
    decided: &mut Database,
) -> bool {
    let told = operator.memory(key, |memory| memory.told);
    let is_early = told.is_some_and(|told| told.elapsed() < UNSETTLED);
    let waits = is_early && stored.status != decided.status && can_wait(stored, decided);
    if waits {
        decided.status.clone_from(&stored.status);
    }
    waits
}

/// [`SETTLED`], up to a fifth more or less, the same for one Database: whole fleets start at one moment.
fn settled(key: &Key) -> Duration {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    let percent = u32::try_from(80 + hasher.finish() % 41).unwrap_or(100);
    SETTLED * percent / 100
}

/// Whether there are members that can tell how it is, and it is to stay.
fn is_founded(database: &Database) -> bool {
    let mut groups = database.status.iter().flat_map(|status| &status.groups);
    groups.any(|group| group.bootstrapped) && database.metadata.deletion_timestamp.is_none()
}

fn is_ready(database: &Database) -> bool {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// What one reconcile is to do.
struct Decision {
    plan: Plan,
    /// Nothing more follows from the records, so that the news of their write would bring nothing.
    is_final: bool,
}

/// Plans until the records stop changing, at most [`STEPS`] times: to write each status and to
/// reconcile again would end in the same place, only slower. The status to write is then in
/// `snapshot.database`.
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
        if is_final || step == STEPS {
            break (validation, plan, is_final);
        }
        // Conditions are judged once, at the end.
        next.conditions.clone_from(&before.conditions);
        snapshot.database.status = Some(next);
        step += 1;
    };
    plan.events = events;
    operator.memory(key, |memory| {
        let view = plan.view.take();
        plan.view = view.map(|view| memory.views.number(view, &operator.view_numbers));
        let view = plan.view.as_ref();
        let activity = view.and_then(|view| memory.views.activity(snapshot, view));
        plan.activities.extend(activity);
        plan.activities.extend(memory.trouble.clone());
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
            "Kubernetes objects are being updated",
        ));
    }
    let status = status::status(snapshot, &validation, &plan);
    snapshot.database.status = Some(status);
    health::update(&mut snapshot.database, snapshot.now);
    Decision { plan, is_final }
}

/// Writes the plan's objects in order. A failure holds up no other write, unless it is [slow](SlowWrites).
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
        if new.is_some_and(|object| operator.memory(key, |memory| memory.made.has(object))) {
            continue;
        }
        let started = Instant::now();
        let result = writer.write(recorded.database(), write).await;
        if let (Some(object), Ok(())) = (new, &result) {
            operator.memory(key, |memory| memory.made.note(object));
        }
        outcome.merge(WriteOutcome::of(&result));
        if let Err(error) = result {
            if error.is_terminating() {
                return (outcome, Ok(()));
            }
            tracing::warn!(database = %key, %error, "write not done");
            slow.add_failure(write, started.elapsed());
            first_error.get_or_insert(error);
        }
    }
    let trouble = first_error.as_ref().and_then(ApplyError::trouble);
    operator.memory(key, |memory| memory.trouble = trouble);
    (outcome, first_error.map_or(Ok(()), Err))
}

/// Gives members the view that they lack, then asks for the plan's operations. Answers when to look
/// again, if there was anything to tell.
async fn tell_members<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    snapshot: &Snapshot,
    recorded: &Recorded,
) -> Result<Option<Duration>, PkiError> {
    let plan = recorded.plan();
    let acts = !plan.operations.is_empty();
    let view = plan.view.as_ref();
    // Without a view (a Database that is deleted) operations depend on none.
    let held = view.map_or(Some(0), |view| views::held_number(snapshot, view, acts));
    if held.is_some() && !acts {
        return Ok(None);
    }
    let mut number = held.unwrap_or(0);
    if let (Some(view), None) = (view, held) {
        agent_requests::give_view(operator, key, snapshot, view).await?;
        number = view.generation;
    }
    for operation in &plan.operations {
        agent_requests::request(operator, key, snapshot, operation, number).await;
    }
    Ok(Some(UNSETTLED))
}
