//! Looks after the link of each Database; what is to be done is decided in `backlot_core::link::site`.
//!
//! Members are told by the Database's own reconcile, which finds the record in the cluster's Secret.

use std::sync::Arc;
use std::time::Duration;

use backlot_api::labels::UNLINK;
use backlot_api::link::LocalDatabaseLink;
use backlot_core::health::Source;
use backlot_core::lifecycle::validate;
use backlot_core::link::hub::new_half;
use backlot_core::link::site::{self, End, Facts, Step};
use backlot_core::model::names;
use backlot_core::records::link_record::LinkRecord;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::json;

use crate::agent_client::agents::Agents;
use crate::runtime::context::Operator;
use crate::runtime::status;

/// Pause between two looks at a link of which nobody tells news.
const AGAIN: Option<Duration> = Some(Duration::from_secs(15));

/// The controller of halves; its keys are those of Databases.
pub struct Links<A>(pub Arc<Operator<A>>);

impl<A: Agents> Controller for Links<A> {
    const NAME: &'static str = "link";
    const LEADER_ONLY: bool = true;
    type Error = kube::Error;

    async fn reconcile(&self, key: &Key, epoch: u64) -> kube::Result<Option<Duration>> {
        let result = Box::pin(self.advance(key, epoch)).await;
        let (client, caches) = (&self.0.client, &self.0.caches);
        let mut outcome = WriteOutcome::of(&result);
        if let Some(half) = caches.link_halves.get(key) {
            status::report(client, &*half, Source::Main, &std::mem::take(&mut outcome)).await?;
        }
        // The Database reports a LocalDatabaseLink that cannot be created.
        if let Some(database) = caches.databases.get(key) {
            status::report(client, &*database, Source::Link, &outcome).await?;
        }
        result
    }
}

impl<A: Agents> Links<A> {
    /// Takes the next step, and returns the time until the next reconcile.
    async fn advance(&self, key: &Key, epoch: u64) -> kube::Result<Option<Duration>> {
        let (operator, caches) = (&self.0, &self.0.caches);
        let name = names::cluster_secret(&key.name);
        // Asked before they are read: a grant that is not listed yet would look withdrawn.
        let are_known = caches.know_links(&key.namespace);
        let secret = caches
            .secrets
            .group(key)
            .into_iter()
            .find(|it| it.name_any() == name);
        let recorded = LinkRecord::of(secret.as_deref()).filter(|it| !it.is_over());
        let is_linked = recorded.is_some();
        let recorded = recorded.filter(|_| caches.databases.get(key).is_some());
        let api = Api::<LocalDatabaseLink>::namespaced(operator.client.clone(), &key.namespace);
        let half = match (caches.link_halves.get(key), recorded) {
            (None, None) => return Ok(None),
            _ if !are_known => return Ok(AGAIN),
            (Some(half), _) => half,
            // The grant counts also while a half is missing, or cannot be read.
            (None, Some(record)) => Arc::new(new_half(&key.namespace, &key.name, record.half)),
        };
        let snapshot = operator
            .snapshot(key, epoch)
            .filter(|it| it.database.metadata.deletion_timestamp.is_none());
        let secret = snapshot.as_ref().and_then(|it| it.objects.secret.as_ref());
        let end = secret
            .and(snapshot.as_ref())
            .and_then(|it| Some(End::of(it, &validate::routed(it)?)));
        let is_given_up = snapshot.is_none() && half.metadata.deletion_timestamp.is_some();
        let grants = caches.link_grants.group(key);
        match site::step(&Facts {
            now: Timestamp::now(),
            half: &half,
            grant: site::select_grant(grants.iter().map(Arc::as_ref), &half, end.as_ref()),
            end: end.as_ref(),
            random: rand::random(),
        }) {
            Step::Store(record) => {
                let secrets = Api::namespaced(operator.client.clone(), &key.namespace);
                if let Some(secret) = secret {
                    store(&secrets, secret, &record).await?;
                }
                tracing::info!(database = %key, link = record.half.link_name, epoch = record.view.link.epoch, role = ?record.role(), "link recorded");
            }
            // Its absence releases nobody, and people need it to do that.
            _ if half.resource_version().is_none() => {
                api.create(&PostParams::default(), &half).await?;
            }
            Step::Tell(status) => {
                let told = LocalDatabaseLink {
                    status: Some(*status),
                    ..LocalDatabaseLink::clone(&half)
                };
                caches
                    .link_halves
                    .advance(&half, status::write(&operator.client, &told).await?);
            }
            // Volumes that were retained must hear of the end when they are taken back.
            Step::Remove if end.is_some() || !is_linked || is_given_up => {
                remove(&api, &half).await?;
            }
            Step::Remove | Step::Rest => {}
        }
        Ok(AGAIN)
    }
}

async fn store(api: &Api<Secret>, secret: &Secret, record: &LinkRecord) -> kube::Result<Secret> {
    let text = ByteString(serde_json::to_vec(record).map_err(kube::Error::SerdeError)?);
    let metadata = json!({
        "resourceVersion": secret.resource_version(),
        "annotations": {backlot_api::labels::LINK_NAMESPACE: secret.namespace()},
    });
    let patch = Patch::Merge(json!({"metadata": metadata, "data": {LinkRecord::ENTRY: text}}));
    api.patch(&secret.name_any(), &PatchParams::default(), &patch)
        .await
}

/// The finalizer goes first, so that this is never taken for a person's deletion.
async fn remove(api: &Api<LocalDatabaseLink>, half: &LocalDatabaseLink) -> kube::Result<()> {
    let (name, resource_version) = (half.name_any(), half.resource_version());
    let others: Vec<_> = half
        .finalizers()
        .iter()
        .filter(|it| *it != UNLINK)
        .collect();
    if others.len() < half.finalizers().len() {
        let patch =
            json!({"metadata": {"resourceVersion": resource_version, "finalizers": others}});
        api.patch(&name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
    } else if half.metadata.deletion_timestamp.is_none() {
        let this_one = Preconditions {
            uid: half.uid(),
            resource_version,
        };
        api.delete(&name, &DeleteParams::default().preconditions(this_one))
            .await?;
    }
    Ok(())
}
