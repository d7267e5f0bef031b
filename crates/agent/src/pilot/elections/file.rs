//! What the member promised, on the volume: a file of fixed size that is overwritten in place, so that a
//! full disk changes nothing.
//!
//! Invariant: when [`StateFile::write`] has returned, no power failure and no single damaged block brings
//! back an earlier state.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use backlot_election::Stored;
use backlot_election::storage::{Lost, SLOT, decode, encode};

use crate::pilot::disk;

/// File name in the agent's state directory.
pub const FILE: &str = "election";

/// Why there is no state to go on with.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// It cannot be read or written.
    #[error("the election's state cannot be read or written: {0}")]
    Io(#[from] io::Error),
    /// Another agent has it: an earlier container of this member is still there.
    #[error("another agent takes part in elections with this volume")]
    InUse,
    /// It is damaged.
    #[error(transparent)]
    Lost(#[from] Lost),
}

/// The open file.
#[derive(Debug)]
pub struct StateFile {
    file: Arc<File>,
    sequence: u64,
}

impl StateFile {
    /// Makes the file with its first state.
    pub fn create(directory: &Path, stored: &Stored) -> Result<Self, StateError> {
        let slot = encode(stored, 1)?;
        let path = directory.join(FILE);
        disk::replace(&path, &[slot.as_slice(), &slot].concat())?;
        let file = lock(File::options().read(true).write(true).open(path)?)?;
        Ok(Self { file, sequence: 1 })
    }

    /// Opens the file, for this process alone; `None`: there is none.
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
        // What is read may be in memory only, after a write that failed.
        write(&file, &encode(&stored, sequence)?)?;
        Ok(Some((Self { file, sequence }, stored)))
    }

    /// What the file says now, whoever has it.
    pub fn look(directory: &Path) -> Option<Stored> {
        let file = File::open(directory.join(FILE)).ok()?;
        read(&file).ok().map(|(stored, _)| stored)
    }

    /// Writes both slots, one after the other. After an error nothing is known of what the disk holds:
    /// the caller must not go on.
    pub fn write(
        &mut self,
        stored: &Stored,
    ) -> impl Future<Output = Result<(), StateError>> + use<> {
        self.sequence += 1;
        let slot = encode(stored, self.sequence);
        let file = self.file.clone();
        async move {
            let slot = slot?;
            Ok(disk::apart(move || write(&file, &slot)).await?)
        }
    }
}

/// Released when the process ends, however that happens.
fn lock(file: File) -> Result<Arc<File>, StateError> {
    match file.try_lock() {
        Ok(()) => Ok(Arc::new(file)),
        Err(TryLockError::WouldBlock) => Err(StateError::InUse),
        // This file system has no locks, so nothing can be said; as with the volume's own.
        Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::Unsupported => {
            Ok(Arc::new(file))
        }
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

fn read(file: &File) -> Result<(Stored, u64), StateError> {
    let mut bytes = vec![0; 2 * SLOT];
    // A truncated file is damaged, not unreadable: the checksums decide whether a slot has survived.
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
    async fn the_newest_state_is_found_again_and_a_damaged_one_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert!(StateFile::open(path).unwrap().is_none());
        let mut file = StateFile::create(path, &Stored::newcomer()).unwrap();
        let member = MemberId {
            ordinal: 0,
            volume: 7,
        };
        let founder = Stored::founder(member, Durability::Quorum, 1500);
        file.write(&founder).await.unwrap();
        assert!(matches!(StateFile::open(path), Err(StateError::InUse)));
        drop(file);
        let (mut file, found) = StateFile::open(path).unwrap().unwrap();
        assert_eq!(found, founder);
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
