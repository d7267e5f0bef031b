//! Reconciles the link of each Database, as planned by `backlot_core::link::site`.
//!
//! The Database controller reads the resulting link state from the cluster's Secret and sends it to
//! the members.

use std::sync::Arc;
use std::time::Duration;

use backlot_api::labels::UNLINK;
use backlot_api::link::LocalDatabaseLink;
use backlot_core::health::Source;
use backlot_core::lifecycle::validate;
use backlot_core::link::hub::new_local_link;
use backlot_core::link::site::{self, Facts, LinkedDatabase, Step};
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

/// Interval at which a link is reconciled when no event arrives.
const RESYNC_INTERVAL: Option<Duration> = Some(Duration::from_secs(15));

/// The LocalDatabaseLink controller. Its queue is keyed by Database.
pub struct LinkController<A>(pub Arc<Operator<A>>);

impl<A: Agents> Controller for LinkController<A> {
    const NAME: &'static str = "link";
    const LEADER_ONLY: bool = true;
    type Error = kube::Error;

    async fn reconcile(&self, key: &Key, epoch: u64) -> kube::Result<Option<Duration>> {
        let result = Box::pin(self.advance(key, epoch)).await;
        let (client, caches) = (&self.0.client, &self.0.caches);
        let mut outcome = WriteOutcome::of(&result);
        if let Some(local_link) = caches.local_links.get(key) {
            status::report(
                client,
                &*local_link,
                Source::Main,
                &std::mem::take(&mut outcome),
            )
            .await?;
        }
        // The Database reports a LocalDatabaseLink that cannot be created.
        if let Some(database) = caches.databases.get(key) {
            status::report(client, &*database, Source::Link, &outcome).await?;
        }
        result
    }
}

impl<A: Agents> LinkController<A> {
    /// Reconciles one Database's replication link, and returns the time until the next reconcile.
    async fn advance(&self, key: &Key, epoch: u64) -> kube::Result<Option<Duration>> {
        let (operator, caches) = (&self.0, &self.0.caches);
        let name = names::cluster_secret(&key.name);
        // Check before reading the cache: a grant that is not listed yet would appear revoked.
        let is_synced = caches.has_synced_links(&key.namespace);
        let secret = caches
            .secrets
            .group(key)
            .into_iter()
            .find(|it| it.name_any() == name);
        let recorded = LinkRecord::of(secret.as_deref()).filter(|it| !it.has_ended());
        let is_linked = recorded.is_some();
        let recorded = recorded.filter(|_| caches.databases.get(key).is_some());
        let api = Api::<LocalDatabaseLink>::namespaced(operator.client.clone(), &key.namespace);
        let local_link = match (caches.local_links.get(key), recorded) {
            (None, None) => return Ok(None),
            _ if !is_synced => return Ok(RESYNC_INTERVAL),
            (Some(local_link), _) => local_link,
            // The grant is enforced even while the LocalDatabaseLink is missing or unreadable.
            (None, Some(record)) => {
                Arc::new(new_local_link(&key.namespace, &key.name, record.spec))
            }
        };
        let snapshot = operator
            .urgent_snapshot(key, epoch)
            .filter(|it| it.database.metadata.deletion_timestamp.is_none());
        let secret = snapshot.as_ref().and_then(|it| it.objects.secret.as_ref());
        let end = secret
            .and(snapshot.as_ref())
            .and_then(|it| Some(LinkedDatabase::of(it, &validate::routed(it)?)));
        let is_abandoned = snapshot.is_none() && local_link.metadata.deletion_timestamp.is_some();
        let grants = caches.link_grants.group(key);
        match site::step(&Facts {
            now: Timestamp::now(),
            local_link: &local_link,
            grant: site::select_grant(grants.iter().map(Arc::as_ref), &local_link, end.as_ref()),
            end: end.as_ref(),
            random: rand::random(),
        }) {
            Step::StoreRecord(record) => {
                let secrets = Api::namespaced(operator.client.clone(), &key.namespace);
                if let Some(secret) = secret {
                    store(&secrets, secret, &record).await?;
                }
                tracing::info!(database = %key, link = record.spec.link_name, epoch = record.view.link.epoch, role = ?record.role(), "saved the replication link's state in the cluster Secret");
            }
            // Recreate a missing LocalDatabaseLink. Its absence does not end the link, and users
            // need the resource to unlink the Database.
            _ if local_link.resource_version().is_none() => {
                api.create(&PostParams::default(), &local_link).await?;
            }
            // The members would appear unreachable. Each report triggers another reconcile.
            Step::UpdateStatus(_) if !operator.agents.has_initial_reports(key) => {}
            Step::UpdateStatus(status) => {
                let updated = LocalDatabaseLink {
                    status: Some(*status),
                    ..LocalDatabaseLink::clone(&local_link)
                };
                caches.local_links.record_write(
                    &local_link,
                    status::write(&operator.client, &updated).await?,
                );
            }
            // Otherwise keep the resource: a Database that adopts the retained volumes must learn
            // that the link has ended.
            Step::Remove if end.is_some() || !is_linked || is_abandoned => {
                remove(&api, &local_link).await?;
            }
            Step::Remove | Step::Idle => {}
        }
        Ok(RESYNC_INTERVAL)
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

/// Deletes a LocalDatabaseLink. The finalizer is removed first, so that the deletion is never
/// mistaken for a user's request to unlink.
async fn remove(api: &Api<LocalDatabaseLink>, local_link: &LocalDatabaseLink) -> kube::Result<()> {
    let (name, resource_version) = (local_link.name_any(), local_link.resource_version());
    let others: Vec<_> = local_link
        .finalizers()
        .iter()
        .filter(|it| *it != UNLINK)
        .collect();
    if others.len() < local_link.finalizers().len() {
        let patch =
            json!({"metadata": {"resourceVersion": resource_version, "finalizers": others}});
        api.patch(&name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
    } else if local_link.metadata.deletion_timestamp.is_none() {
        let preconditions = Preconditions {
            uid: local_link.uid(),
            resource_version,
        };
        api.delete(&name, &DeleteParams::default().preconditions(preconditions))
            .await?;
    }
    Ok(())
}
