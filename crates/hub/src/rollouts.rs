//! The controller of DatabaseRollouts: view → step → dry runs → status → edits.
//!
//! Invariant: no spec is edited before the API server has shown this very state of the DatabaseRollout, with that turn in its status.
//! So a hub that is cut off, or a second one, does nothing that was not decided.

use std::sync::Arc;
use std::time::Duration;

use backlot_api::fleet::Address;
use backlot_api::rollout::{DatabaseRolloutSpec, Target};
use backlot_api::{Database, DatabaseClass, DatabaseRollout};
use backlot_core::fleet::rollout::{self, DryRun, Edit, Step, Values};
use backlot_core::health;
use backlot_kubeio::cache::{Cache, Key};
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use backlot_preview::{Inspections, plan};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use tokio::time::{Instant, sleep};

use crate::context::Hub;
use crate::controllers;
use crate::failure::{Failure, in_time};

const WORKERS: usize = 4;
const DRY_RUNS_AT_ONCE: usize = 16;
/// After a write of its status a DatabaseRollout rests so long for each target, which bounds the bytes that it writes in a second.
const REST_PER_TARGET: Duration = Duration::from_millis(10);
/// Pause between two looks at the view, which cost no request.
const LOOK: Duration = Duration::from_secs(2);
/// Time for a site's answers about one Database; and after which no more dry runs are begun in one reconcile.
const PATIENCE: Duration = Duration::from_secs(15);

/// Carries out DatabaseRollouts from now on; answers their cache.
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
    /// Takes the next step, and adds the results of writes to sites to `written`.
    async fn advance(
        &self,
        key: &Key,
        written: &mut WriteOutcome,
    ) -> kube::Result<Option<Duration>> {
        let Some(stored) = self.cache.get(key).filter(|it| !rollout::is_over(it)) else {
            return Ok(None);
        };
        let Step { status, edits, .. } = decide(&self.hub, &stored).await;
        let mut pause = if stored.spec.paused || status.is("Halted") {
            LOOK * 5
        } else {
            LOOK
        };
        if stored.status.as_ref() != Some(&status) || !edits.is_empty() {
            pause += REST_PER_TARGET * u32::try_from(status.targets.len()).unwrap_or(0);
            let mut decided = DatabaseRollout::clone(&stored);
            decided.status = Some(status);
            health::update(&mut decided, crate::view::now());
            let api = Api::all(self.hub.client.clone());
            self.cache.advance(
                &stored,
                api.replace_status(&key.name, &PostParams::default(), &decided)
                    .await?,
            );
        }
        let outcomes = join_all(
            edits
                .iter()
                .map(|edit| in_time(PATIENCE, write(&self.hub, edit))),
        )
        .await;
        for (edit, outcome) in edits.iter().zip(outcomes) {
            if let Err(failure) = outcome {
                written.merge(failure.write_outcome("Database", &edit.target.address));
                tracing::warn!(rollout = key.name, database = %edit.target.address, error = failure.message, "not edited; it is tried again");
            }
        }
        Ok(Some(pause))
    }
}

async fn decide(hub: &Hub, rollout: &DatabaseRollout) -> Step {
    let began = Instant::now();
    let mut fleet = hub.view.fleet();
    loop {
        let step = rollout::step(rollout, &fleet);
        if step.wanted_dry_runs.is_empty() || began.elapsed() > PATIENCE {
            return step;
        }
        let asked = stream::iter(step.wanted_dry_runs).map(|it| ask(hub, &rollout.spec, it));
        let answers = asked
            .buffer_unordered(DRY_RUNS_AT_ONCE)
            .take_until(sleep(PATIENCE * 2));
        fleet.dry_runs.extend(answers.collect::<Vec<_>>().await);
        // One that was changed may have fallen ill meanwhile.
        fleet = rollout::Fleet {
            dry_runs: fleet.dry_runs,
            ..hub.view.fleet()
        };
    }
}

async fn ask(hub: &Hub, spec: &DatabaseRolloutSpec, target: Target) -> (Address, DryRun) {
    let address = target.address.clone();
    let answer = in_time(PATIENCE, dry_run(hub, spec, target))
        .await
        .unwrap_or_else(|failure| match failure.code.as_u16() {
            400 | 403 | 404 | 422 => DryRun::Refused(failure.message),
            _ => DryRun::Unanswered(failure.message),
        });
    (address, answer)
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
    let client = hub.view.client(&site)?;
    target.version = target.version.or_else(|| spec.change.version.clone());
    if let (None, Some(image)) = (&target.version, &spec.change.image) {
        let class = Api::<DatabaseClass>::all(client.clone())
            .get(&spec.selector.class_name)
            .await?;
        target.version = rollout::version_with(&class, image);
        if target.version.is_none() {
            return Ok(DryRun::Refused(format!(
                "the class {} at {site} has no version with this image; add one, then retry",
                class.name_any()
            )));
        }
    }
    let api = Api::<Database>::namespaced(client.clone(), &namespace);
    let present = api.get(&name).await?;
    let before = Values::goal(spec, &target).current_in(&present);
    rollout::keep_what_others_set(spec, &mut target, &before);
    let values = Values::goal(spec, &target);
    let edited = api
        .patch(&name, &writer().dry_run(), &Patch::Merge(values.patch()))
        .await?;
    let report = plan(&client, edited, vec![], Inspections::new()).await?;
    // On the way back a part is better than nothing.
    let partial = report
        .preview
        .kept
        .into_iter()
        .chain(values.overridden_in(&present))
        .filter(|_| !spec.rollback);
    let objection = report.refused.into_iter().chain(partial).next();
    let accepted = DryRun::Accepted {
        generation: present.metadata.generation.unwrap_or_default(),
        before,
        version: target.version,
    };
    Ok(objection.map_or(accepted, DryRun::Refused))
}

async fn write(hub: &Hub, edit: &Edit) -> Result<(), Failure> {
    let at = &edit.target.address;
    let api = Api::<Database>::namespaced(hub.view.client(&at.site)?, &at.namespace);
    if let Some(patch) = edit.patch(&api.get(&at.name).await?) {
        api.patch(&at.name, &writer(), &Patch::Merge(patch)).await?;
        tracing::info!(database = %at, "edited");
    }
    Ok(())
}

fn writer() -> PatchParams {
    PatchParams::apply("backlot-rollout")
}
