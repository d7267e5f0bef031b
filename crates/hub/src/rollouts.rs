//! The DatabaseRollout controller. It plans a step from the cached fleet state, performs dry runs,
//! stores the status, and then updates the Databases.
//!
//! Invariant: a Database is updated only after the API server has accepted a status with that
//! update for the resource version that was read. A partitioned or duplicate hub therefore makes no
//! unrecorded changes.

use std::sync::Arc;
use std::time::Duration;

use backlot_api::fleet::Address;
use backlot_api::rollout::{DatabaseRolloutSpec, Target};
use backlot_api::{Database, DatabaseClass, DatabaseRollout};
use backlot_client::members::Inspections;
use backlot_client::preview::plan;
use backlot_core::fleet::rollout::{self, DryRun, Edit, Step, Values};
use backlot_core::health;
use backlot_kubeio::cache::{Cache, Key};
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use tokio::time::{Instant, sleep};

use crate::context::Hub;
use crate::controllers;
use crate::failure::{Failure, with_timeout};

const WORKERS: usize = 4;
const MAX_CONCURRENT_DRY_RUNS: usize = 16;
/// Extra delay before a rollout is reconciled again after a status write, for each Database in the
/// rollout. Limits the write rate of large rollouts.
const DELAY_PER_TARGET: Duration = Duration::from_millis(10);
/// Interval at which a rollout is evaluated against the cached fleet state, which needs no API
/// request.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for the requests about one Database. After this time, a reconcile also starts no further
/// batch of dry runs.
const SITE_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts the DatabaseRollout controller and returns its cache.
pub fn start(hub: &Arc<Hub>) -> Arc<Cache<DatabaseRollout>> {
    controllers::start(&hub.client, WORKERS, |cache| Rollouts {
        hub: Arc::clone(hub),
        cache,
    })
}

struct Rollouts {
    hub: Arc<Hub>,
    cache: Arc<Cache<DatabaseRollout>>,
}

impl Controller for Rollouts {
    const NAME: &'static str = "rollout";
    const LEADER_ONLY: bool = false;
    type Error = kube::Error;

    async fn reconcile(&self, key: &Key, _: u64) -> kube::Result<Option<Duration>> {
        let mut outcome = WriteOutcome::default();
        let result = Box::pin(self.advance(key, &mut outcome)).await;
        outcome.merge(WriteOutcome::of(&result));
        if let Some(rollout) = self.cache.get(key) {
            controllers::report(&self.hub.client, &*rollout, &outcome).await?;
        }
        result
    }
}

impl Rollouts {
    /// Reconciles one DatabaseRollout, and adds the results of writes to sites (managed Kubernetes
    /// clusters) to `written`.
    async fn advance(
        &self,
        key: &Key,
        written: &mut WriteOutcome,
    ) -> kube::Result<Option<Duration>> {
        let Some(stored) = self.cache.get(key).filter(|it| !rollout::is_finished(it)) else {
            return Ok(None);
        };
        let Step { status, edits, .. } = decide(&self.hub, &stored).await;
        let mut pause = if stored.spec.paused || status.is("Halted") {
            POLL_INTERVAL * 5
        } else {
            POLL_INTERVAL
        };
        if stored.status.as_ref() != Some(&status) || !edits.is_empty() {
            pause += DELAY_PER_TARGET * u32::try_from(status.targets.len()).unwrap_or(0);
            let mut decided = DatabaseRollout::clone(&stored);
            decided.status = Some(status);
            health::update(&mut decided, crate::view::now());
            let api = Api::all(self.hub.client.clone());
            self.cache.record_write(
                &stored,
                api.replace_status(&key.name, &PostParams::default(), &decided)
                    .await?,
            );
        }
        let outcomes = join_all(
            edits
                .iter()
                .map(|edit| with_timeout(SITE_TIMEOUT, write(&self.hub, edit))),
        )
        .await;
        for (edit, outcome) in edits.iter().zip(outcomes) {
            if let Err(failure) = outcome {
                written.merge(failure.write_outcome("Database", &edit.target.address));
                tracing::warn!(rollout = key.name, database = %edit.target.address, error = failure.message, "failed to update Database; will retry");
            }
        }
        Ok(Some(pause))
    }
}

async fn decide(hub: &Hub, rollout: &DatabaseRollout) -> Step {
    let started = Instant::now();
    let mut fleet = hub.view.fleet();
    loop {
        let step = rollout::step(rollout, &fleet);
        if step.required_dry_runs.is_empty() || started.elapsed() > SITE_TIMEOUT {
            return step;
        }
        let requests = stream::iter(step.required_dry_runs)
            .map(|it| dry_run_with_timeout(hub, &rollout.spec, it));
        let results = requests
            .buffer_unordered(MAX_CONCURRENT_DRY_RUNS)
            .take_until(sleep(SITE_TIMEOUT * 2));
        fleet.dry_runs.extend(results.collect::<Vec<_>>().await);
        // Refresh the view, because an updated Database may have become unhealthy in the meantime.
        fleet = rollout::Fleet {
            dry_runs: fleet.dry_runs,
            ..hub.view.fleet()
        };
    }
}

async fn dry_run_with_timeout(
    hub: &Hub,
    spec: &DatabaseRolloutSpec,
    target: Target,
) -> (Address, DryRun) {
    let address = target.address.clone();
    let result = with_timeout(SITE_TIMEOUT, dry_run(hub, spec, target))
        .await
        .unwrap_or_else(|failure| match failure.code.as_u16() {
            400 | 403 | 404 | 422 => DryRun::Refused(failure.message),
            _ => DryRun::Unanswered(failure.message),
        });
    (address, result.bounded())
}

async fn dry_run(
    hub: &Hub,
    spec: &DatabaseRolloutSpec,
    mut target: Target,
) -> Result<DryRun, Failure> {
    let Address {
        site,
        namespace,
        name,
    } = target.address.clone();
    // A dry run retains all responses until it ends, and the site determines their size.
    let memory = hub.memory.reserve(&format!("rollouts at {site}"))?;
    let client = memory.limit(hub.view.client(&site)?);
    target.version = target.version.or_else(|| spec.change.version.clone());
    if let (None, Some(image)) = (&target.version, &spec.change.image) {
        let class = Api::<DatabaseClass>::all(client.clone())
            .get(&spec.selector.class_name)
            .await?;
        target.version = rollout::version_with(&class, image);
        if target.version.is_none() {
            return Ok(DryRun::Refused(format!(
                "DatabaseClass {} at site {site} has no version with this image; add such a \
                 version to the \
                 DatabaseClass, then retry the rollout",
                class.name_any()
            )));
        }
    }
    let api = Api::<Database>::namespaced(client.clone(), &namespace);
    let current = api.get(&name).await?;
    let before = Values::desired(spec, &target).current_in(&current);
    rollout::preserve_external_changes(spec, &mut target, &before);
    let values = Values::desired(spec, &target);
    let edited = api
        .patch(
            &name,
            &patch_params().dry_run(),
            &Patch::Merge(values.patch()),
        )
        .await?;
    let report = plan(&client, edited, vec![], Inspections::new()).await?;
    // A rollback proceeds even if it can be applied only partially.
    let partial = report
        .preview
        .kept
        .into_iter()
        .chain(values.overridden_in(&current))
        .filter(|_| !spec.rollback);
    let refusal = report.refused.into_iter().chain(partial).next();
    let accepted = DryRun::Accepted {
        generation: current.metadata.generation.unwrap_or_default(),
        before,
        version: target.version,
    };
    Ok(refusal.map_or(accepted, DryRun::Refused))
}

async fn write(hub: &Hub, edit: &Edit) -> Result<(), Failure> {
    let at = &edit.target.address;
    let api = Api::<Database>::namespaced(hub.view.client(&at.site)?, &at.namespace);
    if let Some(patch) = edit.patch(&api.get(&at.name).await?) {
        api.patch(&at.name, &patch_params(), &Patch::Merge(patch))
            .await?;
        tracing::info!(database = %at, "updated Database");
    }
    Ok(())
}

fn patch_params() -> PatchParams {
    PatchParams::apply("backlot-rollout")
}
