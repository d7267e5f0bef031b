//! The controller of links: both halves → step → status → halves.
//!
//! Invariant: no half is written before the API server has shown this very state of the link, with that decision in its status.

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
use crate::failure::{Failure, in_time};
use crate::{controllers, view};

/// They mostly wait for sites, and those of one that has just gone silent must not take all.
const WORKERS: usize = 64;
const PATIENCE: Duration = Duration::from_secs(3);

/// Carries out links from now on; answers their cache.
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
    /// Takes the next step, and adds the results of writes to sites to `written`.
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
                .hold(&link, link.metadata.deletion_timestamp.is_none())
                .await;
        }
        let mut halves: [_; 2] = join(
            self.read(&link, &link.spec.source),
            self.read(&link, &link.spec.target),
        )
        .await
        .into();
        let mut next = step(&link, &halves, view::now());
        // What a site refuses, such as a half in a namespace that it has not, is for people to see.
        for new in next
            .halves
            .clone()
            .iter()
            .filter(|it| it.resource_version().is_none())
        {
            if let Err(failure) = self.write(&link, new, true).await {
                written
                    .merge(failure.write_outcome("LocalDatabaseLink", link.spec.at(new.spec.side)));
                halves[new.spec.side.index()] = Observed::Unknown(failure.message);
                next = step(&link, &halves, view::now());
            }
        }
        if next.is_over && link.metadata.deletion_timestamp.is_some() {
            return self.hold(&link, false).await;
        }
        let decision = next.status.decision.clone();
        let mut decided = DatabaseLink::clone(&link);
        decided.status = Some(next.status);
        health::update(&mut decided, view::now());
        if link.status != decided.status || !next.halves.is_empty() {
            let api = Api::all(self.hub.client.clone());
            self.cache.advance(
                &link,
                api.replace_status(&key.name, &PostParams::default(), &decided)
                    .await?,
            );
            if link.status.as_ref().map(|it| &it.decision) != Some(&decision) {
                tracing::info!(link = key.name, ?decision, "decided");
            }
        }
        let outcomes = join_all(next.halves.iter().map(|it| self.write(&link, it, false))).await;
        for (half, outcome) in next.halves.iter().zip(outcomes) {
            let Err(failure) = outcome else { continue };
            written.merge(failure.write_outcome("LocalDatabaseLink", link.spec.at(half.spec.side)));
            if failure.code != StatusCode::CONFLICT {
                tracing::warn!(
                    link = key.name,
                    error = failure.message,
                    "a half is not written; it is tried again"
                );
            }
        }
        Ok(Some(next.pause))
    }

    fn halves(&self, at: &Address) -> Result<Api<LocalDatabaseLink>, Failure> {
        Ok(Api::namespaced(
            self.hub.view.client(&at.site)?,
            &at.namespace,
        ))
    }

    async fn read(&self, link: &DatabaseLink, at: &Address) -> Observed<LocalDatabaseLink> {
        // Nothing was changed for a link that never began, so it need not wait for a site that was mistyped.
        let has_begun = link
            .status
            .as_ref()
            .is_some_and(|it| !it.identities.is_empty());
        let is_unknown = self.hub.view.sites.get(&Key::global(&at.site)).is_none();
        match in_time(PATIENCE, async {
            Ok(self.halves(at)?.get_opt(&at.name).await?)
        })
        .await
        {
            Ok(half) => half.map_or(Observed::Absent, Observed::Known),
            Err(failure) if !has_begun && (is_unknown || failure.code == StatusCode::FORBIDDEN) => {
                Observed::Absent
            }
            Err(failure) => Observed::Unknown(failure.message),
        }
    }

    async fn write(
        &self,
        link: &DatabaseLink,
        half: &LocalDatabaseLink,
        dry_run: bool,
    ) -> Result<LocalDatabaseLink, Failure> {
        let at = link.spec.at(half.spec.side);
        let (api, params) = (
            self.halves(at)?,
            PostParams {
                dry_run,
                field_manager: None,
            },
        );
        in_time(PATIENCE, async {
            Ok(match half.resource_version() {
                Some(_) => api.replace(&at.name, &params, half).await?,
                None => api.create(&params, half).await?,
            })
        })
        .await
    }

    /// Gives the link its finalizer, or takes it away.
    async fn hold(&self, link: &DatabaseLink, holds: bool) -> kube::Result<Option<Duration>> {
        let others = link
            .finalizers()
            .iter()
            .map(String::as_str)
            .filter(|it| *it != UNLINK);
        let finalizers: Vec<_> = others.chain(holds.then_some(UNLINK)).collect();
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
