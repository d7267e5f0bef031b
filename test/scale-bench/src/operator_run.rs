//! The operator benchmark: creation, idle load, restart, replica failover, and edit latency
//! when idle, after a restart and during a second batch of creations.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use backlot_api::DatabaseClass;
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
use crate::fleet::Fleet;
use crate::objects::Objects;
use crate::observer::{Observer, PodTimes, Span};
use crate::operator::Operator;
use crate::usage::{CpuMeter, CpuUse, Usage};
use crate::writer::{self, name};
use crate::{NAMESPACE, log_progress, share, time_limit};

/// Maximum number of Databases that are created while others are edited.
const SECOND_BATCH: usize = 100;
/// Time between two edits, unless they are spread over the second batch.
const EDIT_INTERVAL: Duration = Duration::from_millis(200);
/// Namespace of the Databases that are created while others are edited.
const LATER: &str = "later";
/// Timeout for an operator to become leader, and then to become idle.
const TAKEOVER_TIMEOUT: Duration = Duration::from_mins(5);

/// The results of all phases.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Measured {
    members: usize,
    creation: Creation,
    rest: Rest,
    restart: Takeover,
    /// `None` if the limit on open files is too low for two replicas.
    takeover: Option<Takeover>,
    edits: EditLatency,
    edits_after_restart: EditLatency,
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
    objects: usize,
    bytes: usize,
    usage: Usage,
    falls: usize,
    cpu: CpuUse,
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
    writes: usize,
    usage: Usage,
    views: usize,
    falls: usize,
}

struct Run<'a> {
    plane: &'a ControlPlane,
    agents: std::sync::Arc<Agents>,
    observer: Observer,
    fleet: Fleet,
}

/// Runs all phases.
///
/// # Errors
///
/// Fails if a phase fails or times out.
pub async fn measure(plane: &ControlPlane, fleet: Fleet, rest: Duration) -> Result<Measured> {
    let run = Run {
        plane,
        agents: agents::serve(plane.client.clone()).await?,
        observer: Observer::new(plane, NAMESPACE),
        fleet,
    };
    let first = Operator::start(plane, 0)?;
    offer_class(plane).await?;
    let creation = run.create(&first).await?;
    let rest = run.rest(&first, rest).await?;
    log_progress("restarting the operator");
    let (mut operator, restart) = run.measure_takeover(restart(plane, first)).await?;
    let mut takeover = None;
    if fleet.allows_standby() {
        log_progress("killing the operator while another replica stands by");
        let standby = Operator::start(plane, 1)?;
        Audit::new(plane).quiet(TAKEOVER_TIMEOUT).await?;
        let kill = async { operator.end(Signal::SIGKILL).await.map(|()| standby) };
        let (leader, measured) = run.measure_takeover(kill).await?;
        (operator, takeover) = (leader, Some(measured));
    }
    log_progress("editing single databases at rest");
    let edit = async || edits::many(plane, &run.observer, fleet.databases, EDIT_INTERVAL).await;
    let edits = edit().await?;
    log_progress("editing them as soon as a restarted operator is the leader");
    let _operator = run.replace_operator(self::restart(plane, operator)).await?;
    let edits_after_restart = edit().await?;
    Audit::new(plane).quiet(TAKEOVER_TIMEOUT).await?;
    let edits_during_creation = run.edit_during_creation(creation.databases.last).await?;
    Ok(Measured {
        members: fleet.members(),
        creation,
        rest,
        restart,
        takeover,
        edits,
        edits_after_restart,
        edits_during_creation,
    })
}

async fn restart(plane: &ControlPlane, operator: Operator) -> Result<Operator> {
    operator.end(Signal::SIGTERM).await?;
    Operator::start(plane, 0)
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

impl Run<'_> {
    async fn create(&self, operator: &Operator) -> Result<Creation> {
        let (plane, databases) = (self.plane, self.fleet.databases);
        let audit = Audit::new(plane);
        audit.quiet(TAKEOVER_TIMEOUT).await?;
        log_progress(&format!("creating {databases} databases"));
        let (revision, usage) = (plane.revision().await?, operator.usage()?);
        let (audit, meter, start) = (Audit::new(plane), CpuMeter::new()?, Instant::now());
        self.fleet.create(plane, NAMESPACE).await?;
        let time_limit = time_limit(databases);
        let pods = self
            .observer
            .pods(start, self.fleet.members(), time_limit)
            .await?;
        let ready = self
            .observer
            .databases(start, databases, time_limit)
            .await?;
        let cpu = meter.read()?;
        log_progress(&format!("all are Ready after {:.1} s", ready.last));
        // Late calls belong to the creation.
        audit.quiet(time_limit).await?;
        let revisions = plane.revision().await? - revision;
        let mut total = operator.usage()?;
        total.cpu_seconds -= usage.cpu_seconds;
        let objects = Objects::of(&plane.client, &name(0)).await?;
        writer::keep_pattern(plane, &objects, &name(0))?;
        let share = |count| share(count, databases);
        Ok(Creation {
            pods,
            databases: ready,
            calls: audit.about_databases()?.for_each(databases),
            views: share(self.agents.views()),
            revisions: share(revisions),
            objects: objects.count(),
            bytes: objects.bytes()?,
            usage: total,
            falls: self.observer.falls(),
            cpu,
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

    /// Runs `change`, which replaces the operator, and waits until the new one is the leader.
    async fn replace_operator(
        &self,
        change: impl Future<Output = Result<Operator>>,
    ) -> Result<Operator> {
        let (leader, start) = (self.leader().await?, Instant::now());
        let operator = change.await?;
        while [leader.as_str(), ""].contains(&self.leader().await?.as_str()) {
            if start.elapsed() > TAKEOVER_TIMEOUT {
                bail!(
                    "no other operator leads after {} s",
                    TAKEOVER_TIMEOUT.as_secs()
                );
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(operator)
    }

    /// Replaces the operator, and measures the new one until it has reconciled all Databases.
    async fn measure_takeover(
        &self,
        change: impl Future<Output = Result<Operator>>,
    ) -> Result<(Operator, Takeover)> {
        let (views, falls) = (self.agents.views(), self.observer.falls());
        let (audit, start) = (Audit::new(self.plane), Instant::now());
        let operator = self.replace_operator(change).await?;
        let seconds = start.elapsed().as_secs_f64();
        operator.wait_until_idle(TAKEOVER_TIMEOUT).await?;
        audit.quiet(TAKEOVER_TIMEOUT).await?;
        let calls = audit.about_databases()?;
        let takeover = Takeover {
            seconds,
            calls: calls.count(),
            writes: calls.writes(),
            usage: operator.usage()?,
            views: self.agents.views() - views,
            falls: self.observer.falls() - falls,
        };
        Ok((operator, takeover))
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
    /// over its expected duration. `seconds` is the duration of the first batch.
    async fn edit_during_creation(&self, seconds: f64) -> Result<EditLatency> {
        let batch = self.fleet.limited_to(SECOND_BATCH);
        log_progress(&format!(
            "editing them while {} others are created",
            batch.databases
        ));
        self.plane.create_namespace(LATER).await?;
        let others = Observer::new(self.plane, LATER);
        let seconds = seconds * share(batch.members(), self.fleet.members());
        let pause = Duration::from_secs_f64(seconds / f64::from(edits::EDITS));
        let start = Instant::now();
        let (latency, ()) = tokio::try_join!(
            edits::many(self.plane, &self.observer, self.fleet.databases, pause),
            batch.create(self.plane, LATER),
        )?;
        others
            .databases(start, batch.databases, time_limit(batch.databases))
            .await?;
        Ok(latency)
    }
}
