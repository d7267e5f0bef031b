//! The operator's run: it creates databases, rests, is restarted, replaced by another replica, and
//! follows single edits, at last while as many databases again are created.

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
use crate::edits::{self, Reaction};
use crate::objects::Objects;
use crate::observer::{Observer, PodTimes, Span};
use crate::operator::Operator;
use crate::usage::{Others, Usage};
use crate::writer::{self, AT_ONCE, name};
use crate::{NAMESPACE, patience, say, share, volumes};

/// Members of each Database.
const MEMBERS: usize = 3;
/// Namespace of the Databases that are created while others are edited.
const LATER: &str = "later";
/// How long an operator may take to lead, and to come to rest after that.
const LONGEST_SUCCESSION: Duration = Duration::from_mins(3);

/// What was measured.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Measured {
    creation: Creation,
    rest: Rest,
    restart: Succession,
    takeover: Succession,
    edits: Reaction,
    edits_during_creation: Reaction,
}

/// Counts are for each database.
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

/// One operator after another.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Succession {
    /// Seconds until the new one led.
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

/// Runs everything, in this order.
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
    say("restarting the operator");
    let (second, restart) = run
        .succeed(async || {
            first.end(Signal::SIGTERM).await?;
            Operator::start(plane, 0)
        })
        .await?;
    say("killing the operator while another replica stands by");
    let standby = Operator::start(plane, 1)?;
    Audit::new(plane).quiet(LONGEST_SUCCESSION).await?;
    let (_third, takeover) = run
        .succeed(async || {
            second.end(Signal::SIGKILL).await?;
            Ok(standby)
        })
        .await?;
    say("editing single databases at rest");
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

/// Waits until the type can be used, which the operator finds out by its image.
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
        if started.elapsed() > LONGEST_SUCCESSION {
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
        .buffer_unordered(AT_ONCE)
        .try_collect()
        .await
}

impl Run<'_> {
    async fn create(&self, operator: &Operator) -> Result<Creation> {
        let (plane, databases) = (self.plane, self.databases);
        let audit = Audit::new(plane);
        audit.quiet(LONGEST_SUCCESSION).await?;
        say(&format!("creating {databases} databases"));
        let before = Objects::list(&plane.client).await?;
        let (revision, usage) = (plane.revision().await?, operator.usage()?);
        let (audit, others, start) = (Audit::new(plane), Others::new()?, Instant::now());
        create_databases(plane, NAMESPACE, databases).await?;
        let patience = patience(databases);
        let pods = self
            .observer
            .pods(start, databases * MEMBERS, patience)
            .await?;
        let ready = self.observer.databases(start, databases, patience).await?;
        let other_cores = others.cores()?;
        say(&format!("all are Ready after {:.1} s", ready.last));
        // Late calls belong to the creation.
        audit.quiet(patience).await?;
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
        say(&format!("watching it rest for {} s", time.as_secs()));
        let (audit, before) = (Audit::new(self.plane), operator.usage()?);
        sleep(time).await;
        let (calls, minutes) = (audit.all()?, time.as_secs_f64() / 60.0);
        Ok(Rest {
            calls_per_minute: share(calls.count(), 1) / minutes,
            writes_per_minute: share(calls.writes(), 1) / minutes,
            cores: (operator.usage()?.cpu_seconds - before.cpu_seconds) / time.as_secs_f64(),
        })
    }

    /// Lets another operator follow, and waits until it leads and rests.
    async fn succeed(
        &self,
        change: impl AsyncFnOnce() -> Result<Operator>,
    ) -> Result<(Operator, Succession)> {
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
            if start.elapsed() > LONGEST_SUCCESSION {
                bail!(
                    "no other operator leads after {} s",
                    LONGEST_SUCCESSION.as_secs()
                );
            }
            sleep(Duration::from_millis(100)).await;
        }
        let seconds = start.elapsed().as_secs_f64();
        audit.quiet(LONGEST_SUCCESSION).await?;
        let succession = Succession {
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

    /// Who leads; nobody for an empty name.
    async fn leader(&self) -> Result<String> {
        let leases = Api::<Lease>::namespaced(self.plane.client.clone(), "backlot-system");
        let spec = leases
            .get("backlot-operator")
            .await?
            .spec
            .context("an empty lease")?;
        Ok(spec.holder_identity.unwrap_or_default())
    }

    /// Spreads the edits over the time that a creation takes.
    async fn edit_during_creation(&self, seconds: f64) -> Result<Reaction> {
        say(&format!(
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
            .databases(start, self.databases, patience(self.databases))
            .await?;
        Ok(reaction)
    }
}
