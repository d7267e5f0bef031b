//! Looks after each [`DatabaseObject`]; what is to be done is decided in `backlot_core::database_object`.
//!
//! Invariant: nothing is dropped before the API server has confirmed that the resource is still as it was read.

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
use backlot_standard::objects::ObjectAct;
use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::agent_client::agents::Agents;
use crate::controllers::database::queries;
use crate::runtime::context::Operator;
use crate::runtime::status;

/// Pause while an answer is on its way, or the Database is not known yet.
const SOON: Duration = Duration::from_secs(1);
/// Pause while something stands in the way.
const AGAIN: Duration = Duration::from_secs(15);
/// Pause between two looks for drift.
const DRIFT: Duration = Duration::from_mins(2);

/// The controller of objects that people declare.
pub struct Declared<A>(pub Arc<Operator<A>>);

impl<A: Agents> Controller for Declared<A> {
    const NAME: &'static str = "databaseobject";
    const LEADER_ONLY: bool = true;
    type Error = Box<kube::Error>;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Self::Error> {
        let result = Box::pin(self.advance(key, epoch)).await;
        if let Some(object) = self.0.caches.declared.get(key) {
            let outcome = WriteOutcome::of(&result);
            status::report(&self.0.client, &*object, Source::Main, &outcome).await?;
        }
        result
    }
}

impl<A: Agents> Declared<A> {
    /// Takes the next step, and returns the time until the next reconcile.
    async fn advance(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Box<kube::Error>> {
        let (operator, caches) = (&self.0, &self.0.caches);
        let Some(object) = caches.declared.get(key) else {
            return Ok(None);
        };
        let of = Key {
            namespace: key.namespace.clone(),
            name: object.spec.database_name.clone(),
        };
        if !caches.know(&key.namespace) {
            return Ok(Some(SOON));
        }
        let snapshot = operator.snapshot(&of, epoch);
        if snapshot.is_some() && !operator.agents.is_acquainted(&of) {
            return Ok(Some(SOON));
        }
        let wanted = snapshot.as_ref().and_then(validate::routed);
        let near = snapshot
            .as_ref()
            .map(|_| caches.declared.in_namespace(&key.namespace));
        let others: Vec<_> = near.iter().flatten().map(|it| &**it).collect();
        let facts = Facts {
            now: Timestamp::now(),
            object: &object,
            snapshot: snapshot.as_ref(),
            wanted: wanted.as_ref(),
            others: &others,
        };
        let api = Api::<DatabaseObject>::namespaced(operator.client.clone(), &key.namespace);
        let mut step = facts.step();
        if let (Step::Ask(question), Some(snapshot)) = (&step, &snapshot) {
            if question.act == ObjectAct::Drop {
                // Fails if the object has changed since it was read.
                status::write(&operator.client, &*object).await?;
                tracing::info!(database = %of, kind = object.spec.type_, name = object.engine_name(), "drop");
            }
            if let Some(answer) = queries::request(operator, &of, snapshot, &question.request).await
            {
                step = facts.answered(question, answer);
            }
        }
        Ok(match step {
            Step::Nothing => None,
            Step::Ask(_) => Some(SOON),
            Step::Finalize(finalizers) => {
                let metadata =
                    json!({"resourceVersion": object.resource_version(), "finalizers": finalizers});
                let patch = Patch::Merge(json!({"metadata": metadata}));
                api.patch(&key.name, &PatchParams::default(), &patch)
                    .await?;
                Some(AGAIN)
            }
            Step::Tell(status) => {
                let rests = status
                    .conditions
                    .first()
                    .is_some_and(|it| it.status == "True" || it.reason == Reason::Drifted);
                let mut decided = DatabaseObject::clone(&object);
                decided.status = Some(status);
                status::write_if_changed(&operator.client, &*object, decided).await?;
                Some(if rests { DRIFT } else { AGAIN })
            }
        })
    }
}
