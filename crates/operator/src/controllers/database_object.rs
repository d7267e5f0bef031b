//! Reconciles each [`DatabaseObject`], as planned by `backlot_core::database_object`.
//!
//! Invariant: nothing is dropped until the API server has confirmed that the resource is unchanged.

use std::sync::Arc;
use std::time::Duration;

use backlot_api::DatabaseObject;
use backlot_api::Reason;
use backlot_core::database_object::{Facts, Step};
use backlot_core::health::Source;
use backlot_core::lifecycle::validate;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use backlot_standard::objects::ObjectAction;
use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::agent_client::agents::Agents;
use crate::controllers::database::queries;
use crate::runtime::context::Operator;
use crate::runtime::status;

/// Poll interval while a response is pending or the Database's state is not known yet.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a DatabaseObject that has not reached its desired state is reconciled again.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// Interval between checks that the object in the engine still matches its DatabaseObject.
const DRIFT_CHECK_INTERVAL: Duration = Duration::from_mins(2);

/// The DatabaseObject controller.
pub struct ObjectController<A>(pub Arc<Operator<A>>);

impl<A: Agents> Controller for ObjectController<A> {
    const NAME: &'static str = "databaseobject";
    const LEADER_ONLY: bool = true;
    type Error = Box<kube::Error>;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Self::Error> {
        let result = Box::pin(self.advance(key, epoch)).await;
        if let Some(object) = self.0.caches.database_objects.get(key) {
            let outcome = WriteOutcome::of(&result);
            status::report(&self.0.client, &*object, Source::Main, &outcome).await?;
        }
        result
    }
}

impl<A: Agents> ObjectController<A> {
    /// Reconciles one DatabaseObject, and returns the time until the next reconcile.
    async fn advance(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Box<kube::Error>> {
        let (operator, caches) = (&self.0, &self.0.caches);
        let Some(object) = caches.database_objects.get(key) else {
            return Ok(None);
        };
        let database_key = Key {
            namespace: key.namespace.clone(),
            name: object.spec.database_name.clone(),
        };
        if !caches.has_synced(&key.namespace) {
            return Ok(Some(POLL_INTERVAL));
        }
        let snapshot = operator.snapshot(&database_key, epoch);
        if snapshot.is_some() && !operator.agents.has_initial_reports(&database_key) {
            return Ok(Some(POLL_INTERVAL));
        }
        let desired = snapshot.as_ref().and_then(validate::routed);
        let in_same_namespace = snapshot
            .as_ref()
            .map(|_| caches.database_objects.in_namespace(&key.namespace));
        let others: Vec<_> = in_same_namespace.iter().flatten().map(|it| &**it).collect();
        let facts = Facts {
            now: Timestamp::now(),
            object: &object,
            snapshot: snapshot.as_ref(),
            desired: desired.as_ref(),
            others: &others,
        };
        let api = Api::<DatabaseObject>::namespaced(operator.client.clone(), &key.namespace);
        let mut step = facts.step();
        if let (Step::Call(question), Some(snapshot)) = (&step, &snapshot) {
            if question.action == ObjectAction::Drop {
                // Fails if the object has changed since it was read.
                status::write(&operator.client, &*object).await?;
                tracing::info!(database = %database_key, kind = object.spec.type_, name = object.engine_name(), "drop");
            }
            if let Some(answer) =
                queries::request(operator, &database_key, snapshot, &question.request).await
            {
                step = facts.handle_response(question, answer);
            }
        }
        Ok(match step {
            Step::Nothing => None,
            Step::Call(_) => Some(POLL_INTERVAL),
            Step::Finalize(finalizers) => {
                let metadata =
                    json!({"resourceVersion": object.resource_version(), "finalizers": finalizers});
                let patch = Patch::Merge(json!({"metadata": metadata}));
                api.patch(&key.name, &PatchParams::default(), &patch)
                    .await?;
                Some(RETRY_DELAY)
            }
            Step::UpdateStatus(status) => {
                let is_settled = status
                    .conditions
                    .first()
                    .is_some_and(|it| it.status == "True" || it.reason == Reason::Drifted);
                let mut decided = DatabaseObject::clone(&object);
                decided.status = Some(status);
                status::write_if_changed(&operator.client, &*object, decided).await?;
                Some(if is_settled {
                    DRIFT_CHECK_INTERVAL
                } else {
                    RETRY_DELAY
                })
            }
        })
    }
}
