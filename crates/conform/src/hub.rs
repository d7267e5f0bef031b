//! The kit as the hub of one link, whose two sites are the same cluster.
//!
//! Invariant: what is decided, the real hub's `step` decides.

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

/// Name of the link.
pub const LINK: &str = "link";
/// Pause between two steps, as the real hub's amid a switchover.
const PAUSE: Duration = Duration::from_millis(100);

/// Carries out the link until it is dropped.
pub struct Hub(Option<(Sender<()>, JoinHandle<()>)>);

impl Hub {
    /// Starts it; every change of what link and halves say is a line of `log`.
    pub fn start(server: ApiServer, mut log: File) -> Self {
        let (running, watched) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let (mut before, mut seen) = (vec![], None);
            while watched.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                // Nothing else can change what is decided, and the databases need the machine.
                let state = (server.revision(), Timestamp::now().as_second());
                if seen.replace(state) == Some(state) {
                    continue;
                }
                let refused = reconcile(&server).err();
                let mut lines = story(&server);
                lines.extend(refused.map(|it| format!("tried again: {it}")));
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

/// What the link and each half say, a line each.
pub fn story(server: &ApiServer) -> Vec<String> {
    let link = server.get::<DatabaseLink>("", LINK).and_then(|link| {
        let status = link.status?;
        let it = status.decision?;
        Some(format!(
            "link in epoch {}, {:?}, writer {:?}: {}",
            it.epoch, it.phase, it.writer, status.summary
        ))
    });
    let halves = server
        .list::<LocalDatabaseLink>(NAMESPACE)
        .into_iter()
        .map(|half| {
            let (name, it) = (half.name_any(), half.status.unwrap_or_default());
            let facts = json!({
                "epoch": it.epoch, "role": it.role, "confirmed": it.confirmed,
                "token": it.token, "reached": it.reached, "replicationState": it.replication_state,
            });
            let said = it.conditions.first().map_or("", |it| &it.message);
            format!("half of {name} {facts}: {said}")
        });
    link.into_iter().chain(halves).collect()
}

fn reconcile(server: &ApiServer) -> Result<()> {
    let Some(mut link) = server.get::<DatabaseLink>("", LINK) else {
        return Ok(());
    };
    let halves = Side::BOTH.map(|side| {
        let half = server.get(NAMESPACE, &link.spec.at(side).name);
        half.map_or(Observed::Absent, Observed::Known)
    });
    let now = Timestamp::from_second(Timestamp::now().as_second())?;
    let next = step(&link, &halves, now);
    if next.is_over {
        server.edit("", LINK, |it: &mut DatabaseLink| {
            it.finalizers_mut().clear();
        })?;
    } else if link.status.as_ref() != Some(&next.status) {
        link.status = Some(next.status);
        server.edit_status("", LINK, |it| *it = link)?;
    }
    for half in next.halves {
        if half.resource_version().is_some() {
            server.edit(NAMESPACE, &half.name_any(), |it| *it = half)?;
        } else {
            server.create(&half)?;
        }
    }
    Ok(())
}
