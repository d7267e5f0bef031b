//! The baseline: a client that concurrently posts the same objects as the operator, without any
//! reconciliation.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, PostParams};
use nix::time::{ClockId, clock_gettime};
use serde::Serialize;
use tokio::time::Instant;

use crate::control_plane::{self, ControlPlane};
use crate::objects::{Objects, cluster_uid};
use crate::observer::{Observer, PodTimes};
use crate::usage::{CpuMeter, CpuUse};
use crate::{NAMESPACE, log_progress, time_limit};

/// Number of databases that are created concurrently, both with the operator and in the baseline
/// run.
pub const CONCURRENCY: usize = 32;

/// Results of the baseline run, in which a plain client creates the objects instead of the
/// operator.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Measured {
    pods: PodTimes,
    cpu_seconds: f64,
    objects: usize,
    revisions: usize,
    cpu: CpuUse,
}

/// The objects of one database, used as templates.
#[derive(serde::Deserialize, Serialize)]
struct Pattern {
    name: String,
    objects: Vec<DynamicObject>,
}

fn file(folder: &Path) -> PathBuf {
    folder.join("pattern.json")
}

/// Saves the objects of the Database `name` as templates for the baseline run, which creates the
/// same objects without the operator.
///
/// # Errors
///
/// Fails if the object templates are unavailable or cannot be written.
pub fn keep_pattern(plane: &ControlPlane, objects: &Objects, name: &str) -> Result<()> {
    let pattern = Pattern {
        name: name.to_owned(),
        objects: objects.made_by_operator(),
    };
    ensure!(
        !pattern.objects.is_empty(),
        "the operator made nothing for {name}"
    );
    Ok(fs::write(
        file(&plane.folder),
        serde_json::to_vec(&pattern)?,
    )?)
}

/// Creates the objects of `databases` databases and waits until their pods are Ready.
///
/// # Errors
///
/// Fails if the templates are missing, a request fails or the wait times out.
pub async fn measure(plane: &ControlPlane, databases: usize) -> Result<Measured> {
    let pattern = fs::read(file(&plane.folder)).context("no run of the operator came before")?;
    let pattern: Pattern = serde_json::from_slice(&pattern)?;
    let objects = pattern.objects.len();
    let pods = pattern.objects.iter().filter(|object| {
        object
            .types
            .as_ref()
            .is_some_and(|types| types.kind == "Pod")
    });
    let pods = pods.count() * databases;
    log_progress(&format!(
        "writing the {objects} objects of each of {databases} databases"
    ));
    let (observer, revision) = (Observer::new(plane, NAMESPACE), plane.revision().await?);
    let (meter, start, folder) = (CpuMeter::new()?, Instant::now(), plane.folder.clone());
    // A dedicated thread lets the writer's CPU time be measured separately.
    let writing = tokio::task::spawn_blocking(move || -> Result<f64> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let before = processor_time()?;
        runtime.block_on(write(&folder, &pattern, databases))?;
        Ok(processor_time()?.saturating_sub(before).as_secs_f64())
    });
    let pods = observer.pods(start, pods, time_limit(databases)).await?;
    Ok(Measured {
        pods,
        cpu_seconds: writing.await??,
        objects,
        revisions: plane.revision().await? - revision,
        cpu: meter.read()?,
    })
}

fn processor_time() -> Result<Duration> {
    Ok(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)?.into())
}

async fn write(folder: &Path, pattern: &Pattern, databases: usize) -> Result<()> {
    let client = control_plane::client(folder, "writer").await?;
    let uid = cluster_uid(&pattern.objects).context("the pattern has no identity")?;
    let text = serde_json::to_string(&pattern.objects)?;
    let write_one = async |number: usize| -> Result<()> {
        // Selectors contain the cluster UID, so each database needs its own.
        let other = format!("{number:08x}{}", uid.get(8..).unwrap_or_default());
        let text = text
            .replace(&pattern.name, &name(number))
            .replace(uid, &other);
        for object in serde_json::from_str::<Vec<DynamicObject>>(&text)? {
            let types = object.types.clone().context("an object without a kind")?;
            let kind = ApiResource::from_gvk(&GroupVersionKind::try_from(types)?);
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), NAMESPACE, &kind);
            api.create(&PostParams::default(), &object).await?;
        }
        Ok(())
    };
    stream::iter(0..databases)
        .map(write_one)
        .buffer_unordered(CONCURRENCY)
        .try_collect()
        .await
}

/// Returns a fixed-length database name that cannot occur in a cluster UID.
pub fn name(number: usize) -> String {
    format!("fleet-{number:05}")
}
