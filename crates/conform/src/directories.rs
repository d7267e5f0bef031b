//! The host directories of a conformance run.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use nix::sys::statvfs::statvfs;

/// Volume usage, in percent, at which a Database becomes `Degraded`.
const FULL_PERCENT: u64 = 90;

/// The host directories of one conformance test run.
#[derive(Clone, Debug)]
pub struct Directories {
    /// In-memory pod volumes, including secrets. Under `/dev/shm` if the host has it.
    pub memory: PathBuf,
    /// Persistent volumes.
    pub disk: PathBuf,
    /// Saved logs.
    pub logs: PathBuf,
}

impl Directories {
    /// Returns the directories for `run`, with logs under `results`.
    pub fn of(run: &str, results: &Path) -> Self {
        let (memory, disk) = (Path::new("/dev/shm"), std::env::temp_dir());
        let memory = if memory.is_dir() { memory } else { &disk };
        Self {
            memory: memory.join(format!("backlot-{run}")),
            disk: disk.join(format!("backlot-{run}")),
            logs: results.join("logs"),
        }
    }

    /// Creates the directories.
    ///
    /// # Errors
    ///
    /// Fails if creation fails, or the disk is so full that members would report full volumes.
    pub fn create(&self) -> Result<()> {
        for folder in [&self.memory, &self.disk, &self.logs] {
            fs::create_dir_all(folder)
                .with_context(|| format!("cannot create {}", folder.display()))?;
        }
        let disk = statvfs(&self.disk)?;
        let used = disk.blocks() - disk.blocks_free();
        let percent = used * 100 / (used + disk.blocks_available()).max(1);
        ensure!(
            percent < FULL_PERCENT,
            "the disk of {} is {percent} % full, so members would report full volumes. Free up space, or set TMPDIR to another disk",
            self.disk.display()
        );
        Ok(())
    }
}
