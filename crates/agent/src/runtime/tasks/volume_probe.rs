//! Detects a volume that no longer completes writes, by writing and syncing one byte periodically.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use backlot_standard::manifest::Elections;
use nix::libc::{EIO, ENOTCONN, EROFS, ESTALE, O_TMPFILE};
use tokio::time::sleep;

use crate::log::{self, Level};
use crate::runtime::tasks::hangs;
use crate::runtime::{Runtime, disk};

const RETRY: Duration = Duration::from_secs(2);

/// Timing of the volume probe: its interval, and how long a write may block before the stall is
/// reported and before the engine is killed.
///
/// If all volumes stall together, every member must have reported its stall before the first one
/// asks its peers to take over. No engine is killed then.
struct Schedule {
    interval: Duration,
    report_after: Duration,
    kill_after: Duration,
}

impl Schedule {
    /// Derives the probe's timing from the hang timeout. An engine that holds its own elections is
    /// killed earlier: a blocked process keeps its connections open, so its peers need a whole
    /// election timeout to notice the kill.
    fn new(hang_timeout: Duration, elections: Elections) -> Self {
        let (interval, report_after, kill_after) = if elections == Elections::Engine {
            (hang_timeout / 10, hang_timeout / 4, hang_timeout * 2 / 5)
        } else {
            (hang_timeout / 6, hang_timeout / 3, hang_timeout * 3 / 5)
        };
        Self {
            interval: interval.min(Duration::from_secs(5)),
            report_after: report_after.min(Duration::from_secs(10)),
            kill_after,
        }
    }
}

/// The file to which the agent periodically writes to detect an unresponsive volume.
#[derive(Clone)]
enum Target {
    /// A file in the agent's state directory.
    File(PathBuf),
    /// Write to an unnamed temporary file in the given directory, which belongs to the engine.
    Unnamed(PathBuf),
}

/// Starts a periodic test write on each of the member's volumes, to detect unresponsive storage.
pub fn spawn(runtime: &Rc<Runtime>) {
    let Ok(image) = &runtime.image else { return };
    if !runtime.is_volume || !runtime.state.borrow().volume.is_own() {
        return;
    }
    for (index, volume) in image.manifest.volumes.iter().enumerate() {
        let target = match index {
            0 => Target::File(runtime.state_directory.join("probe")),
            _ => Target::Unnamed(runtime.settings.paths.at(&volume.path)),
        };
        let elections = image.manifest.elections;
        tokio::task::spawn_local(watch(
            runtime.clone(),
            volume.name.clone(),
            target,
            elections,
        ));
    }
}

async fn watch(runtime: Rc<Runtime>, volume: String, target: Target, elections: Elections) {
    loop {
        let schedule = || Schedule::new(runtime.state.borrow().hang_timeout(), elections);
        sleep(schedule().interval).await;
        tokio::select! {
            biased;
            () = wait_until_writable(&target) => {}
            () = escalate(&runtime, &volume, schedule()) => {}
        }
        if runtime.state.borrow().stalled_volumes.contains(&volume) {
            log::event(
                Level::Info,
                "the storage has recovered: writes to the volume succeed again",
                &[("volume", &volume)],
            );
            runtime.update(|state| state.stalled_volumes.remove(&volume));
        }
    }
}

/// Reports that `volume` no longer completes writes, and later kills the engine if other members
/// can take over. Never returns.
async fn escalate(runtime: &Runtime, volume: &str, schedule: Schedule) {
    sleep(schedule.report_after).await;
    log::event(
        Level::Error,
        "writes to the volume are hanging; its storage is unresponsive",
        &[("volume", &volume)],
    );
    runtime.update(|state| state.stalled_volumes.insert(volume.to_owned()));
    sleep(schedule.kill_after.saturating_sub(schedule.report_after)).await;
    let mut killed_start = None;
    loop {
        // Where agents elect, only the leader matters. In other engines any member may lead a part
        // of the data.
        let (start, blocks_clients) = {
            let state = runtime.state.borrow();
            let start = state.engine.running.map(|it| it.starts);
            (
                start,
                start.is_some() && (state.leads || state.election.is_none()),
            )
        };
        // A killed engine remains until the volume thaws, and each request makes the peers poll
        // more often.
        if blocks_clients && start != killed_start && hangs::peers_can_take_over(runtime).await {
            killed_start = start;
            hangs::kill_engine(runtime, "writes to the engine's volume are hanging");
        }
        sleep(RETRY).await;
    }
}

async fn wait_until_writable(target: &Target) {
    loop {
        let target = target.clone();
        match disk::run_blocking(move || write(&target)).await {
            Err(error) if is_storage_failure(&error) => sleep(RETRY).await,
            Ok(()) | Err(_) => return,
        }
    }
}

/// Whether `error` indicates failed storage. A full volume does not count, because the engine can
/// still serve reads and free space.
fn is_storage_failure(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(EIO | EROFS | ESTALE | ENOTCONN))
}

fn write(target: &Target) -> io::Result<()> {
    let file = match target {
        Target::File(path) => File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path),
        Target::Unnamed(path) => File::options()
            .write(true)
            .custom_flags(O_TMPFILE)
            .open(path),
    }?;
    file.write_all_at(b"\n", 0)?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_stall_is_reported_everywhere_before_an_engine_is_killed() {
        for timeout in [10, 30, 45, 86_400].map(Duration::from_secs) {
            for elections in [Elections::Agent, Elections::Engine] {
                let schedule = Schedule::new(timeout, elections);
                assert!(schedule.interval + schedule.report_after < schedule.kill_after);
                assert!(schedule.interval + schedule.kill_after < timeout);
            }
        }
    }

    #[test]
    fn half_of_the_hang_timeout_remains_for_an_engines_own_election() {
        let timeout = Duration::from_secs(30);
        let schedule = Schedule::new(timeout, Elections::Engine);
        assert!(schedule.interval + schedule.kill_after <= timeout / 2);
    }

    #[test]
    fn a_full_volume_is_not_a_failed_volume() {
        let error = write(&Target::File("/dev/full".into())).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert!(!is_storage_failure(&error));
        assert!(is_storage_failure(&io::Error::from_raw_os_error(EROFS)));
    }
}
