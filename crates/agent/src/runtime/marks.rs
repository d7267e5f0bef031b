//! Marker files: empty files on the volume that record lifecycle events.
//!
//! Invariant: a marker is created after the event that it records, and every later runtime reads
//! it.

use std::path::Path;

use backlot_standard::request::VolumeHistory;

use crate::log::{self, Level};
use crate::runtime::{Runtime, disk, snapshot_source};

/// Name of the marker file that records that an engine has been started on this volume.
pub const STARTED: &str = "started";
/// Marker file: the bootstrap verb `found` has completed on this volume.
pub const FOUNDED: &str = "founded";
/// Name of the marker file that records that a complete backup was restored onto this volume.
pub const RESTORED: &str = "restored";
/// Name of the marker file that keeps the engine stopped, even after a container restart.
pub const HELD: &str = "held";

/// Reads the marker files that record the volume's history, such as a completed restore. Ignores
/// them unless the volume belongs to this member.
pub fn history(directory: &Path, is_own: bool) -> VolumeHistory {
    let has = |mark| is_own && directory.join(mark).exists();
    VolumeHistory {
        started: has(STARTED),
        founded: has(FOUNDED),
        restored: has(RESTORED),
    }
}

impl Runtime {
    /// Creates the empty marker file `name` in the agent's state directory. A failure is only
    /// logged.
    /// For [`FOUNDED`], first deletes any volume snapshot data left over from a restore.
    pub async fn mark(&self, name: &'static str) {
        let path = self.state_directory.join(name);
        let state = self.state_directory.clone();
        let marked = move || {
            if name == FOUNDED {
                snapshot_source::discard(&state);
            }
            if path.exists() {
                Ok(())
            } else {
                disk::replace(&path, b"")
            }
        };
        if let Err(error) = disk::run_blocking(marked).await {
            log::event(
                Level::Warn,
                "cannot create a marker file on the member's volume. Check that the volume is writable and not full",
                &[("mark", &name), ("error", &error)],
            );
        }
        self.update(|state| {
            state.history.started |= name == STARTED;
            state.history.founded |= name == FOUNDED;
            state.history.restored |= name == RESTORED;
        });
    }
}

/// Sets whether the engine must stay stopped. The setting survives a container restart.
pub async fn hold(runtime: &Runtime, held: bool) {
    if held {
        runtime.mark(HELD).await;
    } else {
        let path = runtime.state_directory.join(HELD);
        // The file usually does not exist.
        let _ = disk::run_blocking(move || std::fs::remove_file(path)).await;
    }
    runtime.update(|state| {
        state.held = held;
        state.blocked.take_if(|_| held);
    });
}
