//! The DatabaseLink controller. It reads both LocalDatabaseLinks, plans a step, stores the link's
//! status, and then writes the LocalDatabaseLinks.
//!
//! Invariant: a LocalDatabaseLink is written only after the API server has accepted a status with
//! that decision for the resource version that was read.

use std::sync::Arc;
use std::time::Duration;

use backlot_api::fleet::Address;
use backlot_api::labels::UNLINK;
use backlot_api::link::{DatabaseLink, LocalDatabaseLink};
use backlot_core::health;
use backlot_core::link::hub::step;
use backlot_core::model::snapshot::Observed;
use backlot_kubeio::cache::{Cache, Key};
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use futures::future::{join, join_all};
use http::StatusCode;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::context::Hub;
use crate::failure::{Failure, with_timeout};
use crate::{controllers, view};

/// Number of reconcile workers. They mostly wait for sites. The number is high so that the links of
/// an unresponsive site do not occupy all workers.
const WORKERS: usize = 64;
const SITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts the DatabaseLink controller and returns its cache.
pub fn start(hub: &Arc<Hub>) -> Arc<Cache<DatabaseLink>> {
    controllers::start(&hub.client, WORKERS, |cache| Links {
        hub: Arc::clone(hub),
        cache,
    })
}

struct Links {
    hub: Arc<Hub>,
    cache: Arc<Cache<DatabaseLink>>,
}

impl Controller for Links {
    const NAME: &'static str = "link";
    const LEADER_ONLY: bool = false;
    type Error = kube::Error;

    async fn reconcile(&self, key: &Key, _: u64) -> kube::Result<Option<Duration>> {
        let mut outcome = WriteOutcome::default();
        let result = Box::pin(self.advance(key, &mut outcome)).await;
        outcome.merge(WriteOutcome::of(&result));
        if let Some(link) = self.cache.get(key) {
            controllers::report(&self.hub.client, &*link, &outcome).await?;
        }
        result
    }
}

impl Links {
    /// Reconciles one DatabaseLink, and adds the results of writes to sites (managed Kubernetes
    /// clusters) to `written`.
    async fn advance(
        &self,
        key: &Key,
        written: &mut WriteOutcome,
    ) -> kube::Result<Option<Duration>> {
        let Some(link) = self.cache.get(key) else {
            return Ok(None);
        };
        if !link.finalizers().iter().any(|it| it == UNLINK) {
            return self
                .set_finalizer(&link, link.metadata.deletion_timestamp.is_none())
                .await;
        }
        let mut local_links: [_; 2] = join(
            self.read(&link, &link.spec.source),
            self.read(&link, &link.spec.target),
        )
        .await
        .into();
        let mut next = step(&link, &local_links, view::now());
        // Dry-run each creation, so that a rejection (such as a missing namespace) appears in the
        // link's status.
        for new in next
            .local_links
            .clone()
            .iter()
            .filter(|it| it.resource_version().is_none())
        {
            if let Err(failure) = self.write(&link, new, true).await {
                written
                    .merge(failure.write_outcome("LocalDatabaseLink", link.spec.at(new.spec.side)));
                local_links[new.spec.side.index()] = Observed::Unknown(failure.message);
                next = step(&link, &local_links, view::now());
            }
        }
        if next.is_finished && link.metadata.deletion_timestamp.is_some() {
            return self.set_finalizer(&link, false).await;
        }
        let decision = next.status.decision.clone();
        let mut decided = DatabaseLink::clone(&link);
        decided.status = Some(next.status);
        health::update(&mut decided, view::now());
        if link.status != decided.status || !next.local_links.is_empty() {
            let api = Api::all(self.hub.client.clone());
            self.cache.record_write(
                &link,
                api.replace_status(&key.name, &PostParams::default(), &decided)
                    .await?,
            );
            if link.status.as_ref().map(|it| &it.decision) != Some(&decision) {
                tracing::info!(
                    link = key.name,
                    ?decision,
                    "saved the roles of the linked Databases in the DatabaseLink's status"
                );
            }
        }
        let outcomes = join_all(
            next.local_links
                .iter()
                .map(|it| self.write(&link, it, false)),
        )
        .await;
        for (local_link, outcome) in next.local_links.iter().zip(outcomes) {
            let Err(failure) = outcome else { continue };
            written.merge(
                failure.write_outcome("LocalDatabaseLink", link.spec.at(local_link.spec.side)),
            );
            if failure.code != StatusCode::CONFLICT {
                tracing::warn!(
                    link = key.name,
                    error = failure.message,
                    "failed to write LocalDatabaseLink; will retry"
                );
            }
        }
        Ok(Some(next.requeue_after))
    }

    fn local_link_api(&self, address: &Address) -> Result<Api<LocalDatabaseLink>, Failure> {
        Ok(Api::namespaced(
            self.hub.view.client(&address.site)?,
            &address.namespace,
        ))
    }

    async fn read(&self, link: &DatabaseLink, address: &Address) -> Observed<LocalDatabaseLink> {
        // A link that never started has changed nothing, so its deletion need not wait for a site
        // whose name was mistyped.
        let has_started = link
            .status
            .as_ref()
            .is_some_and(|it| !it.identities.is_empty());
        let is_unknown = self
            .hub
            .view
            .sites
            .get(&Key::global(&address.site))
            .is_none();
        match with_timeout(SITE_TIMEOUT, async {
            Ok(self.local_link_api(address)?.get_opt(&address.name).await?)
        })
        .await
        {
            Ok(local_link) => local_link.map_or(Observed::Absent, Observed::Known),
            Err(failure)
                if !has_started && (is_unknown || failure.code == StatusCode::FORBIDDEN) =>
            {
                Observed::Absent
            }
            Err(failure) => Observed::Unknown(failure.message),
        }
    }

    async fn write(
        &self,
        link: &DatabaseLink,
        local_link: &LocalDatabaseLink,
        dry_run: bool,
    ) -> Result<LocalDatabaseLink, Failure> {
        let address = link.spec.at(local_link.spec.side);
        let (api, params) = (
            self.local_link_api(address)?,
            PostParams {
                dry_run,
                field_manager: None,
            },
        );
        with_timeout(SITE_TIMEOUT, async {
            Ok(match local_link.resource_version() {
                Some(_) => api.replace(&address.name, &params, local_link).await?,
                None => api.create(&params, local_link).await?,
            })
        })
        .await
    }

    /// Adds or removes the link's finalizer.
    async fn set_finalizer(
        &self,
        link: &DatabaseLink,
        is_present: bool,
    ) -> kube::Result<Option<Duration>> {
        let others = link
            .finalizers()
            .iter()
            .map(String::as_str)
            .filter(|it| *it != UNLINK);
        let finalizers: Vec<_> = others.chain(is_present.then_some(UNLINK)).collect();
        let patch = json!({"metadata": {"resourceVersion": link.resource_version(), "finalizers": finalizers}});
        let api = Api::<DatabaseLink>::all(self.hub.client.clone());
        api.patch(
            &link.name_any(),
            &PatchParams::default(),
            &Patch::Merge(patch),
        )
        .await?;
        Ok(None)
    }
}
