//! Executes each [`DatabaseOperation`], as planned by `backlot_core::operation`.
//!
//! Invariant: the operation's status is written before any request is sent to a member.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use backlot_api::database::DatabaseStatus;
use backlot_api::operation::DatabaseOperationStatus;
use backlot_api::{Database, DatabaseOperation};
use backlot_core::health::Source;
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::Snapshot;
use backlot_core::operation::{self, Facts, Request};
use backlot_core::records::receipt;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use jiff::Timestamp;

use crate::agent_client::agents::Agents;
use crate::controllers::backup::receipts;
use crate::controllers::database::queries;
use crate::runtime::context::Operator;
use crate::runtime::status;

/// Poll interval for an unfinished operation.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval for a DatabaseOperation that waits for user action, possibly for an hour. It is
/// longer than [`POLL_INTERVAL`] because each poll queries the API server.
const QUERY_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of times that one reconcile runs queries and plans again with their results.
const MAX_QUERY_ROUNDS: usize = 3;

/// Whether this controller has work to do for an operation. The backup controller handles restores.
fn is_open(operation: &DatabaseOperation) -> bool {
    !operation.is_over() && operation.spec.restore.is_none() && !receipt::awaits_status(operation)
}

/// The DatabaseOperation controller.
pub struct OperationController<A> {
    operator: Arc<Operator<A>>,
    /// The last error that a member returned, by operation.
    member_errors: Mutex<BTreeMap<Key, String>>,
}

impl<A: Agents> OperationController<A> {
    /// Creates the controller.
    pub fn new(operator: Arc<Operator<A>>) -> Self {
        let member_errors = Mutex::default();
        Self {
            operator,
            member_errors,
        }
    }

    fn update_member_error(
        &self,
        key: &Key,
        update: impl FnOnce(&mut BTreeMap<Key, String>),
    ) -> Option<String> {
        let mut member_errors = self
            .member_errors
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        update(&mut member_errors);
        member_errors.get(key).cloned()
    }

    async fn record(
        &self,
        operation: &DatabaseOperation,
        status: DatabaseOperationStatus,
    ) -> Result<(), Box<kube::Error>> {
        let mut decided = operation.clone();
        decided.status = Some(status);
        status::write(&self.operator.client, &decided).await?;
        Ok(())
    }

    /// Writes the requested change to the Database's status, guarded by its resourceVersion.
    async fn update_database_status(
        &self,
        database: &Database,
        status: DatabaseStatus,
    ) -> Result<(), Box<kube::Error>> {
        let mut database = database.clone();
        database.status = Some(status);
        status::write(&self.operator.client, &database).await?;
        Ok(())
    }

    /// Sends all requests concurrently, and returns the first failure message.
    async fn send_requests(
        &self,
        key: &Key,
        snapshot: &Snapshot,
        requests: &[Request],
    ) -> Option<String> {
        let calls = requests
            .iter()
            .map(|request| queries::request(&self.operator, key, snapshot, request));
        let answers = futures::future::join_all(calls).await;
        answers
            .into_iter()
            .flatten()
            .find_map(Result::err)
            .map(|error| error.to_string())
    }
}

impl<A: Agents> Controller for OperationController<A> {
    const NAME: &'static str = "operation";
    const LEADER_ONLY: bool = true;
    type Error = Box<kube::Error>;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Self::Error> {
        if let Some(operation) = self.operator.caches.operations.get(key)
            && Box::pin(receipts::sync(&self.operator.client, &*operation)).await?
        {
            return Ok(Some(POLL_INTERVAL));
        }
        let result = Box::pin(self.advance(key, epoch)).await;
        let operation = self.operator.caches.operations.get(key);
        if let Some(operation) = operation.filter(|it| it.spec.restore.is_none()) {
            let outcome = WriteOutcome::of(&result);
            status::report(&self.operator.client, &*operation, Source::Main, &outcome).await?;
        }
        result
    }
}

impl<A: Agents> OperationController<A> {
    /// Reconciles one DatabaseOperation, and returns the time until the next reconcile.
    async fn advance(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Box<kube::Error>> {
        let operator = &self.operator;
        let operation = operator.caches.operations.get(key);
        let Some(operation) = operation.filter(|it| is_open(it)) else {
            self.update_member_error(key, |member_errors| drop(member_errors.remove(key)));
            return Ok(None);
        };
        if !operator.caches.has_synced(&key.namespace) {
            return Ok(Some(POLL_INTERVAL));
        }
        let database_key = Key {
            namespace: key.namespace.clone(),
            name: operation.spec.database_name.clone(),
        };
        let mut snapshot = operator.urgent_snapshot(&database_key, epoch);
        if !operator.agents.has_initial_reports(&database_key) {
            // Healthy members would appear unreachable, and a refusal is final.
            return Ok(Some(QUERY_POLL_INTERVAL));
        }
        let desired = snapshot.as_ref().and_then(validate::routed);
        let trouble = self.update_member_error(key, |_| {});
        let others = operator.caches.operations.in_namespace(&key.namespace);
        let others: Vec<_> = others.iter().map(|it| &**it).collect();
        let decide = |snapshot: Option<&Snapshot>| {
            let database = snapshot.map(|snapshot| (snapshot, desired.as_ref()));
            let (others, trouble, now) = (&others[..], trouble.as_deref(), Timestamp::now());
            operation::step(
                Facts {
                    database,
                    others,
                    last_error: trouble,
                    now,
                },
                &operation,
            )
        };
        let mut step = decide(snapshot.as_ref());
        let delay = if step.questions.is_empty() {
            POLL_INTERVAL
        } else {
            QUERY_POLL_INTERVAL
        };
        for _ in 0..MAX_QUERY_ROUNDS {
            let Some(snapshot) = snapshot.as_mut().filter(|_| !step.questions.is_empty()) else {
                break;
            };
            for question in &step.questions {
                // Do not wait for lost nodes: the user has already decided that they will not
                // return.
                queries::run_query(operator, &database_key, snapshot, question, Duration::ZERO)
                    .await;
            }
            step = decide(Some(snapshot));
        }
        if operation.status.as_ref() != Some(&step.status) {
            self.record(&operation, step.status).await?;
        }
        if let Some((snapshot, order)) = snapshot.as_ref().zip(step.database_status) {
            self.update_database_status(&snapshot.database, order)
                .await?;
        }
        if let Some(snapshot) =
            snapshot.filter(|_| !step.requests.is_empty() || operation.spec.maintain.is_some())
        {
            let why = self
                .send_requests(&database_key, &snapshot, &step.requests)
                .await;
            self.update_member_error(key, |member_errors| match why {
                Some(why) => drop(member_errors.insert(key.clone(), why)),
                None => drop(member_errors.remove(key)),
            });
        }
        Ok(Some(delay))
    }
}
