//! The operator benchmark: creation, idle load, restart, replica failover, and edit latency both
//! when idle and during a second batch of creations.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use backlot_api::{Database, DatabaseClass};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, PostParams};
use nix::sys::signal::Signal;
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::agents::{self, Agents};
use crate::audit::Audit;
use crate::control_plane::ControlPlane;
use crate::edits::{self, EditLatency};
use crate::objects::Objects;
use crate::observer::{Observer, PodTimes, Span};
use crate::operator::Operator;
use crate::usage::{BackgroundLoad, Usage};
use crate::writer::{self, CONCURRENCY, name};
use crate::{NAMESPACE, log_progress, share, time_limit, volumes};

/// Members of each Database.
const MEMBERS: usize = 3;
/// Namespace of the Databases that are created while others are edited.
const LATER: &str = "later";
/// Timeout for an operator to become leader, and then to become idle.
const TAKEOVER_TIMEOUT: Duration = Duration::from_mins(3);

/// The results of all phases.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Measured {
    creation: Creation,
    rest: Rest,
    restart: Takeover,
    takeover: Takeover,
    edits: EditLatency,
    edits_during_creation: EditLatency,
}

/// Results of the creation phase. Counts are per database.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Creation {
    pods: PodTimes,
    databases: Span,
    calls: BTreeMap<String, f64>,
    views: f64,
    revisions: f64,
    objects: f64,
    bytes: f64,
    usage: Usage,
    falls: usize,
    other_cores: f64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Rest {
    calls_per_minute: f64,
    writes_per_minute: f64,
    cores: f64,
}

/// Results of an operator restart or failover.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Takeover {
    /// Seconds until the new operator became leader.
    seconds: f64,
    calls: usize,
    objects_changed: usize,
    views: usize,
    falls: usize,
}

struct Run<'a> {
    plane: &'a ControlPlane,
    agents: std::sync::Arc<Agents>,
    observer: Observer,
    databases: usize,
}

/// Runs all phases.
///
/// # Errors
///
/// Fails if a phase fails or times out.
pub async fn measure(plane: &ControlPlane, databases: usize, rest: Duration) -> Result<Measured> {
    let run = Run {
        plane,
        agents: agents::serve(plane.client.clone()).await?,
        observer: Observer::new(plane, NAMESPACE),
        databases,
    };
    let first = Operator::start(plane, 0)?;
    offer_class(plane).await?;
    let creation = run.create(&first).await?;
    let rest = run.rest(&first, rest).await?;
    log_progress("restarting the operator");
    let (second, restart) = run
        .replace_operator(async || {
            first.end(Signal::SIGTERM).await?;
            Operator::start(plane, 0)
        })
        .await?;
    log_progress("killing the operator while another replica stands by");
    let standby = Operator::start(plane, 1)?;
    Audit::new(plane).quiet(TAKEOVER_TIMEOUT).await?;
    let (_third, takeover) = run
        .replace_operator(async || {
            second.end(Signal::SIGKILL).await?;
            Ok(standby)
        })
        .await?;
    log_progress("editing single databases at rest");
    let pause = Duration::from_millis(500);
    let edits = edits::many(plane, &run.observer, databases, pause).await?;
    let edits_during_creation = run.edit_during_creation(creation.databases.last).await?;
    Ok(Measured {
        creation,
        rest,
        restart,
        takeover,
        edits,
        edits_during_creation,
    })
}

/// Creates the DatabaseClass and waits until the operator has inspected its image.
async fn offer_class(plane: &ControlPlane) -> Result<()> {
    let api = Api::<DatabaseClass>::all(plane.client.clone());
    let class = json!({
        "metadata": {"name": "fake"},
        "spec": {"versions": [{"version": "1", "image": "localhost/fake:1"}]},
    });
    api.create(&PostParams::default(), &serde_json::from_value(class)?)
        .await?;
    let started = Instant::now();
    loop {
        let status = api.get("fake").await?.status.unwrap_or_default();
        let mut conditions = status.conditions.iter();
        if conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True") {
            return Ok(());
        }
        if started.elapsed() > TAKEOVER_TIMEOUT {
            bail!("the class is not Ready: {:?}", status.conditions);
        }
        sleep(Duration::from_millis(200)).await;
    }
}

async fn create_databases(plane: &ControlPlane, namespace: &str, count: usize) -> Result<()> {
    let api = Api::<Database>::namespaced(plane.client.clone(), namespace);
    let create = async |number: usize| -> Result<()> {
        let database = json!({
            "metadata": {"name": name(number)},
            "spec": {
                "className": "fake",
                "members": MEMBERS,
                "resources": {"limits": {"memory": "128Mi"}},
                "storage": {"size": "1Gi", "storageClassName": volumes::CLASS},
                "config": {"greeting": "hello"},
            },
        });
        api.create(&PostParams::default(), &serde_json::from_value(database)?)
            .await?;
        Ok(())
    };
    stream::iter(0..count)
        .map(create)
        .buffer_unordered(CONCURRENCY)
        .try_collect()
        .await
}

impl Run<'_> {
    async fn create(&self, operator: &Operator) -> Result<Creation> {
        let (plane, databases) = (self.plane, self.databases);
        let audit = Audit::new(plane);
        audit.quiet(TAKEOVER_TIMEOUT).await?;
        log_progress(&format!("creating {databases} databases"));
        let before = Objects::list(&plane.client).await?;
        let (revision, usage) = (plane.revision().await?, operator.usage()?);
        let (audit, others, start) = (Audit::new(plane), BackgroundLoad::new()?, Instant::now());
        create_databases(plane, NAMESPACE, databases).await?;
        let time_limit = time_limit(databases);
        let pods = self
            .observer
            .pods(start, databases * MEMBERS, time_limit)
            .await?;
        let ready = self
            .observer
            .databases(start, databases, time_limit)
            .await?;
        let other_cores = others.cores()?;
        log_progress(&format!("all are Ready after {:.1} s", ready.last));
        // Late calls belong to the creation.
        audit.quiet(time_limit).await?;
        let revisions = plane.revision().await? - revision;
        let mut total = operator.usage()?;
        total.cpu_seconds -= usage.cpu_seconds;
        let after = Objects::list(&plane.client).await?;
        writer::keep_pattern(plane, &after, &name(0))?;
        let share = |count| share(count, databases);
        Ok(Creation {
            pods,
            databases: ready,
            calls: audit.about_databases()?.for_each(databases),
            views: share(self.agents.views()),
            revisions: share(revisions),
            objects: share(after.count() - before.count()),
            bytes: share(after.bytes()? - before.bytes()?),
            usage: total,
            falls: self.observer.falls(),
            other_cores,
        })
    }

    async fn rest(&self, operator: &Operator, time: Duration) -> Result<Rest> {
        log_progress(&format!("measuring idle load for {} s", time.as_secs()));
        let (audit, before) = (Audit::new(self.plane), operator.usage()?);
        sleep(time).await;
        let (calls, minutes) = (audit.all()?, time.as_secs_f64() / 60.0);
        Ok(Rest {
            calls_per_minute: share(calls.count(), 1) / minutes,
            writes_per_minute: share(calls.writes(), 1) / minutes,
            cores: (operator.usage()?.cpu_seconds - before.cpu_seconds) / time.as_secs_f64(),
        })
    }

    /// Replaces the operator, and waits until the new one is the leader and idle.
    async fn replace_operator(
        &self,
        change: impl AsyncFnOnce() -> Result<Operator>,
    ) -> Result<(Operator, Takeover)> {
        let leader = self.leader().await?;
        let (objects, views) = (
            Objects::list(&self.plane.client).await?,
            self.agents.views(),
        );
        let (audit, falls, start) = (
            Audit::new(self.plane),
            self.observer.falls(),
            Instant::now(),
        );
        let operator = change().await?;
        while [leader.as_str(), ""].contains(&self.leader().await?.as_str()) {
            if start.elapsed() > TAKEOVER_TIMEOUT {
                bail!(
                    "no other operator leads after {} s",
                    TAKEOVER_TIMEOUT.as_secs()
                );
            }
            sleep(Duration::from_millis(100)).await;
        }
        let seconds = start.elapsed().as_secs_f64();
        audit.quiet(TAKEOVER_TIMEOUT).await?;
        let succession = Takeover {
            seconds,
            calls: audit.about_databases()?.count(),
            objects_changed: Objects::list(&self.plane.client)
                .await?
                .changed_since(&objects),
            views: self.agents.views() - views,
            falls: self.observer.falls() - falls,
        };
        Ok((operator, succession))
    }

    /// Returns the holder of the operator's Lease, or an empty string.
    async fn leader(&self) -> Result<String> {
        let leases = Api::<Lease>::namespaced(self.plane.client.clone(), "backlot-system");
        let spec = leases
            .get("backlot-operator")
            .await?
            .spec
            .context("an empty lease")?;
        Ok(spec.holder_identity.unwrap_or_default())
    }

    /// Measures edit latency while a second batch of Databases is created. The edits are spread
    /// over `seconds`, the expected duration of that creation.
    async fn edit_during_creation(&self, seconds: f64) -> Result<EditLatency> {
        log_progress(&format!(
            "editing them while {} others are created",
            self.databases
        ));
        self.plane.create_namespace(LATER).await?;
        let others = Observer::new(self.plane, LATER);
        let pause = Duration::from_secs_f64(seconds / f64::from(edits::EDITS));
        let start = Instant::now();
        let (reaction, ()) = tokio::try_join!(
            edits::many(self.plane, &self.observer, self.databases, pause),
            create_databases(self.plane, LATER, self.databases),
        )?;
        others
            .databases(start, self.databases, time_limit(self.databases))
            .await?;
        Ok(reaction)
    }
}
