//! Carries out what people ask for by a [`DatabaseOperation`]; what comes next is decided in `backlot_core::operation`.
//!
//! Invariant: its status is written before members are asked.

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

/// Pause before an act that is not over is looked at again.
const AGAIN: Duration = Duration::from_secs(1);
/// The same while the API server is asked for a proof each time: a person may take an hour to give it.
const PROOF: Duration = Duration::from_secs(5);
/// Rounds of questions for one step.
const ROUNDS: usize = 3;

/// Whether this controller has work to do for an Operation. Restores are the work of `protection`.
fn is_open(operation: &DatabaseOperation) -> bool {
    !operation.is_over() && operation.spec.restore.is_none() && !receipt::awaits_status(operation)
}

/// The controller of Operations.
pub struct Acts<A> {
    operator: Arc<Operator<A>>,
    /// What members answered last, when they did not do it.
    troubles: Mutex<BTreeMap<Key, String>>,
}

impl<A: Agents> Acts<A> {
    /// The controller.
    pub fn new(operator: Arc<Operator<A>>) -> Self {
        let troubles = Mutex::default();
        Self { operator, troubles }
    }

    fn trouble(&self, key: &Key, news: impl FnOnce(&mut BTreeMap<Key, String>)) -> Option<String> {
        let mut troubles = self.troubles.lock().unwrap_or_else(PoisonError::into_inner);
        news(&mut troubles);
        troubles.get(key).cloned()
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

    /// Guarded by the Database's version, as every write of its status.
    async fn order(
        &self,
        database: &Database,
        status: DatabaseStatus,
    ) -> Result<(), Box<kube::Error>> {
        let mut database = database.clone();
        database.status = Some(status);
        status::write(&self.operator.client, &database).await?;
        Ok(())
    }

    /// Asks all members; answers why the first that refuses does.
    async fn ask(&self, key: &Key, snapshot: &Snapshot, requests: &[Request]) -> Option<String> {
        let asked = requests
            .iter()
            .map(|request| queries::request(&self.operator, key, snapshot, request));
        let answers = futures::future::join_all(asked).await;
        answers.into_iter().flatten().find_map(Result::err)
    }
}

impl<A: Agents> Controller for Acts<A> {
    const NAME: &'static str = "operation";
    const LEADER_ONLY: bool = true;
    type Error = Box<kube::Error>;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Self::Error> {
        if let Some(operation) = self.operator.caches.operations.get(key)
            && Box::pin(receipts::sync(&self.operator.client, &*operation)).await?
        {
            return Ok(Some(AGAIN));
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

impl<A: Agents> Acts<A> {
    /// Takes the next step, and returns the time until the next reconcile.
    async fn advance(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Box<kube::Error>> {
        let operator = &self.operator;
        let operation = operator.caches.operations.get(key);
        let Some(operation) = operation.filter(|it| is_open(it)) else {
            self.trouble(key, |troubles| drop(troubles.remove(key)));
            return Ok(None);
        };
        if !operator.caches.know(&key.namespace) {
            return Ok(Some(AGAIN));
        }
        let of = Key {
            namespace: key.namespace.clone(),
            name: operation.spec.database_name.clone(),
        };
        let mut snapshot = operator.snapshot(&of, epoch);
        let wanted = snapshot.as_ref().and_then(validate::routed);
        let trouble = self.trouble(key, |_| {});
        let all = operator.caches.operations.all();
        let others = all.iter().map(|it| &**it);
        let others: Vec<_> = others
            .filter(|it| it.metadata.namespace == operation.metadata.namespace)
            .collect();
        let decide = |snapshot: Option<&Snapshot>| {
            let database = snapshot.map(|snapshot| (snapshot, wanted.as_ref()));
            let (others, trouble, now) = (&others[..], trouble.as_deref(), Timestamp::now());
            operation::step(
                Facts {
                    database,
                    others,
                    trouble,
                    now,
                },
                &operation,
            )
        };
        let mut step = decide(snapshot.as_ref());
        let rest = if step.questions.is_empty() {
            AGAIN
        } else {
            PROOF
        };
        for _ in 0..ROUNDS {
            let Some(snapshot) = snapshot.as_mut().filter(|_| !step.questions.is_empty()) else {
                break;
            };
            for question in &step.questions {
                // A person has decided already that lost nodes are gone.
                queries::ask(operator, &of, snapshot, question, Duration::ZERO).await;
            }
            step = decide(Some(snapshot));
        }
        if operation.status.as_ref() != Some(&step.status) {
            self.record(&operation, step.status).await?;
        }
        if let Some((snapshot, order)) = snapshot.as_ref().zip(step.order) {
            self.order(&snapshot.database, order).await?;
        }
        if let Some(snapshot) =
            snapshot.filter(|_| !step.requests.is_empty() || operation.spec.maintain.is_some())
        {
            let why = self.ask(&of, &snapshot, &step.requests).await;
            self.trouble(key, |troubles| match why {
                Some(why) => drop(troubles.insert(key.clone(), why)),
                None => drop(troubles.remove(key)),
            });
        }
        Ok(Some(rest))
    }
}
