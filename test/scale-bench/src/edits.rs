//! Measures the latency of changing one setting of one Database.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use backlot_api::Database;
use futures::future::try_join_all;
use kube::api::{Api, Patch, PatchParams};
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::control_plane::ControlPlane;
use crate::observer::Observer;
use crate::writer::name;
use crate::{NAMESPACE, log_progress};

/// Number of measured edits. The slowest is reported as p99.
pub const EDITS: u32 = 100;
/// Timeout for an edit. Slower edits are recorded with this duration.
const EDIT_TIMEOUT: Duration = Duration::from_mins(2);

/// Edit latencies in seconds.
#[derive(Debug, Serialize)]
pub struct EditLatency {
    /// Time until the Database's status reports the edited generation as observed.
    judged: Quantiles,
    /// Time until the status reports that all members have applied the setting.
    settled: Quantiles,
}

#[derive(Debug, Serialize)]
struct Quantiles {
    p50: f64,
    p99: f64,
}

impl Quantiles {
    fn of(mut seconds: Vec<f64>) -> Self {
        seconds.sort_by(f64::total_cmp);
        let at = |index: usize| seconds.get(index).copied().unwrap_or(f64::NAN);
        Self {
            p50: at(seconds.len() / 2),
            p99: at(seconds.len().saturating_sub(1)),
        }
    }
}

/// Starts one edit every `pause`, without waiting for earlier edits.
///
/// # Errors
///
/// Fails if a Database cannot be patched.
pub async fn many(
    plane: &ControlPlane,
    observer: &Observer,
    databases: usize,
    pause: Duration,
) -> Result<EditLatency> {
    let edits = (0..EDITS).map(async |number| {
        sleep(pause * number).await;
        // A new operator works in ascending order, so it has not reached these Databases yet.
        let index = (EDITS - 1 - number) as usize * databases / EDITS as usize;
        one(plane, observer, &name(index)).await
    });
    let (judged, settled) = try_join_all(edits).await?.into_iter().unzip();
    Ok(EditLatency {
        judged: Quantiles::of(judged),
        settled: Quantiles::of(settled),
    })
}

/// Edits a Database. Returns the seconds until the edit was observed and until it was applied.
async fn one(plane: &ControlPlane, observer: &Observer, name: &str) -> Result<(f64, f64)> {
    let api = Api::<Database>::namespaced(plane.client.clone(), NAMESPACE);
    let start = Instant::now();
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let greeting = format!("hello-at-{}", now.as_nanos());
    let edit = json!({"spec": {"config": {"greeting": greeting}}});
    let edited = api
        .patch(name, &PatchParams::default(), &Patch::Merge(edit))
        .await?;
    let generation = edited
        .metadata
        .generation
        .context("a Database without a generation")?;
    let mut judged = EDIT_TIMEOUT.as_secs_f64();
    let settled = observer.wait("an edit", EDIT_TIMEOUT, |seen| {
        if seen.judged(name, generation) {
            judged = judged.min(start.elapsed().as_secs_f64());
        }
        seen.settled(name, generation).then_some(())
    });
    if let Err(error) = settled.await {
        log_progress(&format!("{name}: {error:#}"));
    }
    Ok((judged, start.elapsed().as_secs_f64()))
}
