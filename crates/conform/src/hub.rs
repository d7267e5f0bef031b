//! A minimal DatabaseLink controller for conformance tests. It stands in for the hub and links two
//! Databases in the same simulated Kubernetes cluster.
//!
//! Invariant: all decisions come from the real hub's `step` function.

use std::fs::File;
use std::io::Write as _;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Result;
use backlot_api::link::{DatabaseLink, LocalDatabaseLink, Side};
use backlot_core::link::hub::step;
use backlot_core::model::snapshot::Observed;
use backlot_testkit::api_server::ApiServer;
use jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::json;

use crate::world::NAMESPACE;

/// Name of the replication link.
pub const LINK: &str = "link";
/// Interval between reconciles, matching the real hub during a switchover.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);

/// Reconciles the replication link in the background until dropped.
pub struct Hub(Option<(Sender<()>, JoinHandle<()>)>);

impl Hub {
    /// Starts the hub. Status changes of the link and its LocalDatabaseLinks are written to `log`.
    pub fn start(server: ApiServer, mut log: File) -> Self {
        let (running, watched) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let (mut before, mut seen) = (vec![], None);
            while watched.recv_timeout(RECONCILE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // Decisions depend only on the objects and the time. Save CPU if neither changed.
                let state = (server.revision(), Timestamp::now().as_second());
                if seen.replace(state) == Some(state) {
                    continue;
                }
                let refused = reconcile(&server).err();
                let mut lines = diagnostics(&server);
                lines.extend(refused.map(|it| {
                    format!("retrying the DatabaseLink reconciliation after an error: {it}")
                }));
                for line in lines.iter().filter(|it| !before.contains(*it)) {
                    drop(writeln!(log, "{:.3} {line}", Timestamp::now()));
                }
                before = lines;
            }
        });
        Self(Some((running, thread)))
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            drop(thread.join());
        }
    }
}

/// Returns one status line for the DatabaseLink and one for each LocalDatabaseLink.
pub fn diagnostics(server: &ApiServer) -> Vec<String> {
    let link = server.get::<DatabaseLink>("", LINK).and_then(|link| {
        let status = link.status?;
        let it = status.decision?;
        Some(format!(
            "the DatabaseLink is in epoch {} and phase {:?}, and its writer is the {:?} Database: {}",
            it.epoch, it.phase, it.writer, status.summary
        ))
    });
    let local_links = server
        .list::<LocalDatabaseLink>(NAMESPACE)
        .into_iter()
        .map(|local_link| {
            let (name, it) = (local_link.name_any(), local_link.status.unwrap_or_default());
            let facts = json!({
                "epoch": it.epoch, "role": it.role, "confirmed": it.confirmed,
                "token": it.token, "reached": it.reached, "replicationState": it.replication_state,
            });
            let message = it.conditions.first().map_or("", |it| &it.message);
            format!("LocalDatabaseLink {name} {facts}: {message}")
        });
    link.into_iter().chain(local_links).collect()
}

fn reconcile(server: &ApiServer) -> Result<()> {
    let Some(mut link) = server.get::<DatabaseLink>("", LINK) else {
        return Ok(());
    };
    let local_links = Side::BOTH.map(|side| {
        let local_link = server.get(NAMESPACE, &link.spec.at(side).name);
        local_link.map_or(Observed::Absent, Observed::Known)
    });
    let now = Timestamp::from_second(Timestamp::now().as_second())?;
    let next = step(&link, &local_links, now);
    if next.is_finished {
        server.edit("", LINK, |it: &mut DatabaseLink| {
            it.finalizers_mut().clear();
        })?;
    } else if link.status.as_ref() != Some(&next.status) {
        link.status = Some(next.status);
        server.edit_status("", LINK, |it| *it = link)?;
    }
    for local_link in next.local_links {
        if local_link.resource_version().is_some() {
            server.edit(NAMESPACE, &local_link.name_any(), |it| *it = local_link)?;
        } else {
            server.create(&local_link)?;
        }
    }
    Ok(())
}
