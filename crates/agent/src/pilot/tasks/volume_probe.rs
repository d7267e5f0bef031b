//! Detects a volume that no longer completes writes, by writing and syncing one byte periodically.
//!
//! All times are fractions of the hang timeout. With the default of 30 s, a probe runs every 5 s, is reported as
//! stalled after 10 s, and causes a failover after 18 s. If all volumes stall together, every member has noticed
//! before the first one asks its peers to take over, and no engine is killed.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use nix::libc::{EIO, ENOTCONN, EROFS, ESTALE, O_TMPFILE};
use tokio::time::sleep;

use crate::log::{self, Level};
use crate::pilot::tasks::hangs;
use crate::pilot::{Pilot, disk};

const RETRY: Duration = Duration::from_secs(2);

/// Where a probe writes.
#[derive(Clone)]
enum Target {
    /// A file in the agent's state directory.
    File(PathBuf),
    /// An unnamed file in this directory, which belongs to the engine.
    Unnamed(PathBuf),
}

/// Starts one probe for each volume of the member.
pub fn spawn(pilot: &Rc<Pilot>) {
    let Ok(image) = &pilot.image else { return };
    if !pilot.is_volume || !pilot.state.borrow().volume.is_own() {
        return;
    }
    for (index, volume) in image.manifest.volumes.iter().enumerate() {
        let target = match index {
            0 => Target::File(pilot.state_directory.join("probe")),
            _ => Target::Unnamed(pilot.settings.paths.at(&volume.path)),
        };
        tokio::task::spawn_local(watch(pilot.clone(), volume.name.clone(), target));
    }
}

async fn watch(pilot: Rc<Pilot>, volume: String, target: Target) {
    loop {
        let interval = (pilot.state.borrow().hang_timeout() / 6).min(Duration::from_secs(5));
        sleep(interval).await;
        tokio::select! {
            biased;
            () = wait_until_writable(&target) => {}
            () = escalate(&pilot, &volume) => {}
        }
        if pilot.state.borrow().stalled_volumes.contains(&volume) {
            log::event(
                Level::Info,
                "the volume completes writes again",
                &[("volume", &volume)],
            );
            pilot.update(|state| state.stalled_volumes.remove(&volume));
        }
    }
}

/// Reports the stall, and later hands the member's work to its peers. Never returns.
async fn escalate(pilot: &Pilot, volume: &str) {
    let timeout = pilot.state.borrow().hang_timeout();
    let report_after = (timeout / 3).min(Duration::from_secs(10));
    sleep(report_after).await;
    log::event(
        Level::Error,
        "the volume does not complete writes",
        &[("volume", &volume)],
    );
    pilot.update(|state| state.stalled_volumes.insert(volume.to_owned()));
    sleep((timeout * 3 / 5).saturating_sub(report_after)).await;
    loop {
        // Where agents elect, only the leader matters. In other engines any member may lead a part of the data.
        let blocks_clients = {
            let state = pilot.state.borrow();
            state.engine.running.is_some() && (state.leads || state.election.is_none())
        };
        if blocks_clients && hangs::peers_can_take_over(pilot).await {
            hangs::kill_engine(pilot, "its volume does not complete writes");
        }
        sleep(RETRY).await;
    }
}

async fn wait_until_writable(target: &Target) {
    loop {
        let target = target.clone();
        match disk::apart(move || write(&target)).await {
            Err(error) if is_storage_failure(&error) => sleep(RETRY).await,
            Ok(()) | Err(_) => return,
        }
    }
}

/// A full volume has not failed: the engine can still serve reads and free space.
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
    fn a_full_volume_is_not_a_failed_volume() {
        let error = write(&Target::File("/dev/full".into())).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert!(!is_storage_failure(&error));
        assert!(is_storage_failure(&io::Error::from_raw_os_error(EROFS)));
    }
}
