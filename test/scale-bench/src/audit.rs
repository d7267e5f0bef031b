//! Counts API calls from the API server's audit log.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::control_plane::ControlPlane;
use crate::share;

/// The operator counts as idle after this time without a call, excluding lease calls.
const QUIET: Duration = Duration::from_secs(6);

/// Call counts by verb and resource, such as `patch databases/status`. Excludes watches.
#[derive(Debug, Default)]
pub struct Calls(BTreeMap<String, usize>);

impl Calls {
    /// Total number of calls.
    pub fn count(&self) -> usize {
        self.0.values().sum()
    }

    /// Number of write calls.
    pub fn writes(&self) -> usize {
        let reads = ["get ", "list "];
        let writes = self
            .0
            .iter()
            .filter(|(call, _)| !reads.iter().any(|read| call.starts_with(read)));
        writes.map(|(_, count)| count).sum()
    }

    /// Average counts per database.
    pub fn for_each(&self, databases: usize) -> BTreeMap<String, f64> {
        let round = |count| (share(count, databases) * 100.0).round() / 100.0;
        self.0
            .iter()
            .map(|(call, count)| (call.clone(), round(*count)))
            .collect()
    }
}

/// The audit log from a starting offset.
pub struct Audit {
    log: PathBuf,
    start: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Event {
    verb: String,
    object_ref: Option<Subject>,
}

#[derive(Deserialize)]
struct Subject {
    resource: String,
    subresource: Option<String>,
}

impl Audit {
    /// Starts counting at the current end of the log.
    pub fn new(plane: &ControlPlane) -> Self {
        Self::at_end(plane.folder.join("etcd/audit.log"))
    }

    fn at_end(log: PathBuf) -> Self {
        let start = fs::metadata(&log).map_or(0, |log| log.len());
        Self { log, start }
    }

    /// Returns the calls since the start, excluding lease calls.
    ///
    /// # Errors
    ///
    /// Fails if the audit log cannot be read.
    pub fn about_databases(&self) -> Result<Calls> {
        let mut calls = self.all()?;
        calls.0.retain(|call, _| !call.ends_with(" leases"));
        Ok(calls)
    }

    /// Returns all calls since the start.
    ///
    /// # Errors
    ///
    /// Fails if the audit log cannot be read.
    pub fn all(&self) -> Result<Calls> {
        let mut file = File::open(&self.log).context("open the audit log")?;
        file.seek(SeekFrom::Start(self.start))?;
        let mut calls = Calls::default();
        for line in BufReader::new(file).lines() {
            // The last line may be half written.
            let Ok(event) = serde_json::from_str::<Event>(&line?) else {
                continue;
            };
            let Some(subject) = event.object_ref else {
                continue;
            };
            if event.verb != "watch" {
                let part = subject
                    .subresource
                    .map(|part| format!("/{part}"))
                    .unwrap_or_default();
                let call = format!("{} {}{part}", event.verb, subject.resource);
                *calls.0.entry(call).or_default() += 1;
            }
        }
        Ok(calls)
    }

    /// Waits until the operator is idle.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read or the wait times out.
    pub async fn quiet(&self, time_limit: Duration) -> Result<()> {
        let (started, mut last) = (Instant::now(), Instant::now());
        while last.elapsed() < QUIET {
            if started.elapsed() > time_limit {
                bail!(
                    "the operator is still making API calls after {} s",
                    time_limit.as_secs()
                );
            }
            let recent = Self::at_end(self.log.clone());
            sleep(Duration::from_secs(1)).await;
            if recent.about_databases()?.count() > 0 {
                last = Instant::now();
            }
        }
        Ok(())
    }
}
