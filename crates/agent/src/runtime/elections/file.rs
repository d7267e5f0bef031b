//! The member's durable election state. The file has a fixed size and is overwritten in place, so
//! writes succeed on a full disk.
//!
//! Invariant: after [`StateFile::write`] returns, neither a power failure nor a single damaged
//! block can bring back an earlier state.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use backlot_election::Stored;
use backlot_election::storage::{SLOT, StorageError, decode, encode};

use crate::runtime::disk;
use crate::runtime::marks::STARTED;

/// Name of the election state file in the agent's state directory.
pub const FILE: &str = "election";

/// Why the election state is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The file cannot be read or written.
    #[error("cannot read or write the election state: {0}")]
    Io(#[from] io::Error),
    /// The file is locked, because an earlier container of this member is still running.
    #[error("another agent has locked the election state on this volume")]
    InUse,
    /// The election state is corrupt or missing.
    #[error(transparent)]
    Lost(#[from] StorageError),
}

/// The open and locked election state file.
#[derive(Debug)]
pub struct StateFile {
    file: Arc<File>,
    sequence: u64,
}

impl StateFile {
    /// Creates the election state file with its initial state.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be encoded, or the file cannot be written or locked.
    pub fn create(directory: &Path, stored: &Stored) -> Result<Self, StateError> {
        let slot = encode(stored, 1)?;
        let path = directory.join(FILE);
        disk::replace(&path, &[slot.as_slice(), &slot].concat())?;
        let file = lock(File::options().read(true).write(true).open(path)?)?;
        Ok(Self { file, sequence: 1 })
    }

    /// Opens and locks the election state file. Returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the file is locked by another process or corrupt, or on an I/O error.
    pub fn open(directory: &Path) -> Result<Option<(Self, Stored)>, StateError> {
        let opened = File::options()
            .read(true)
            .write(true)
            .open(directory.join(FILE));
        let file = match opened {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => lock(other?)?,
        };
        let (stored, sequence) = read(&file)?;
        // Rewrite the state: after a failed write it may exist only in the page cache.
        write(&file, &encode(&stored, sequence)?)?;
        Ok(Some((Self { file, sequence }, stored)))
    }

    /// Reads the current election state without taking the lock.
    pub fn peek(directory: &Path) -> Option<Stored> {
        let file = File::open(directory.join(FILE)).ok()?;
        read(&file).ok().map(|(stored, _)| stored)
    }

    /// Writes the election state to both of its on-disk copies, syncing each in turn.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be encoded or written. The state on disk is then unknown, and the
    /// caller must stop participating in elections.
    pub fn write(
        &mut self,
        stored: &Stored,
    ) -> impl Future<Output = Result<(), StateError>> + use<> {
        self.sequence += 1;
        let slot = encode(stored, self.sequence);
        let file = self.file.clone();
        async move {
            let slot = slot?;
            Ok(disk::run_blocking(move || write(&file, &slot)).await?)
        }
    }
}

/// Opens or creates the state file. Blocks on the disk.
pub(super) fn open_state(directory: &Path) -> Result<(StateFile, Stored), StateError> {
    match StateFile::open(directory)? {
        Some(found) => Ok(found),
        // A member that has data but lost its votes must not vote again.
        None if directory.join(STARTED).exists() => Err(StorageError::Corrupted.into()),
        None => {
            let stored = Stored::newcomer();
            Ok((StateFile::create(directory, &stored)?, stored))
        }
    }
}

/// Locks the election state file. The kernel releases the lock when the process exits for any
/// reason.
fn lock(file: File) -> Result<Arc<File>, StateError> {
    match file.try_lock() {
        Ok(()) => Ok(Arc::new(file)),
        Err(TryLockError::WouldBlock) => Err(StateError::InUse),
        // The file system does not support locks. Continue without, as `volume_lock` does.
        Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::Unsupported => {
            Ok(Arc::new(file))
        }
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

fn read(file: &File) -> Result<(Stored, u64), StateError> {
    let mut bytes = vec![0; 2 * SLOT];
    // A truncated file is damaged, not unreadable: the checksums decide whether a slot has
    // survived.
    let length = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    file.read_exact_at(&mut bytes[..length.min(2 * SLOT)], 0)?;
    let (first, second) = bytes.split_at(SLOT);
    Ok(decode([first, second])?)
}

fn write(file: &File, slot: &[u8]) -> io::Result<()> {
    for place in [0, SLOT as u64] {
        file.write_all_at(slot, place)?;
        file.sync_data()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use backlot_election::{Durability, MemberId};

    use super::*;

    #[tokio::test]
    async fn the_latest_state_is_recovered_and_corruption_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert!(StateFile::open(path).unwrap().is_none());
        let mut file = StateFile::create(path, &Stored::newcomer()).unwrap();
        let member = MemberId {
            ordinal: 0,
            volume: 7,
        };
        let written = Stored::bootstrap(member, Durability::Quorum, 1500);
        file.write(&written).await.unwrap();
        assert!(matches!(StateFile::open(path), Err(StateError::InUse)));
        drop(file);
        let (mut file, found) = StateFile::open(path).unwrap().unwrap();
        assert_eq!(found, written);
        file.write(&Stored::newcomer()).await.unwrap();
        drop(file);
        let mut bytes = std::fs::read(path.join(FILE)).unwrap();
        bytes[100] ^= 1;
        std::fs::write(path.join(FILE), &bytes).unwrap();
        let (_, found) = StateFile::open(path).unwrap().unwrap();
        assert_eq!(found, Stored::newcomer());
        bytes[SLOT + 100] ^= 1;
        std::fs::write(path.join(FILE), &bytes).unwrap();
        assert!(matches!(StateFile::open(path), Err(StateError::Lost(_))));
    }
}
