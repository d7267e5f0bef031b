//! The volume lock, `<first volume>/.backlot/lock`, prevents two engines from using the same data.
//!
//! `ReadWriteOnce` restricts a volume to one node, not one pod. The container of a force-deleted
//! pod may keep running while its replacement mounts the same volume.
//!
//! Invariant: data is accessed only under the lock. The kernel releases the lock when the last
//! process that has the file open exits for any reason.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, FdFlag, fcntl};

/// Name of the volume's lock file in the agent's state directory.
pub const FILE: &str = "lock";

/// Why the lock could not be acquired.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error(
        "another container is still using this volume, usually the container of a force-deleted \
         pod. The member starts automatically when that container exits. If it does not exit, \
         stop it on its node or restart the node"
    )]
    InUse,
    /// The file cannot be opened or locked.
    #[error("cannot acquire the lock {path}: {error}")]
    File {
        /// The lock's file.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
}

/// Acquires the lock without blocking. The lock is held until this process and all processes that
/// inherited the file have closed it. Returns `None` if the file system does not support locks.
///
/// # Errors
///
/// Fails if another process holds the lock, or the file cannot be opened or locked.
pub fn take(path: &Path) -> Result<Option<File>, LockError> {
    let failed = |error| LockError::File {
        path: path.to_owned(),
        error,
    };
    let mut options = File::options();
    let options = options.read(true).write(true).create(true).truncate(false);
    let file = options.open(path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(LockError::InUse),
        Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::Unsupported => Ok(None),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// Lets processes that are started from now on inherit the lock.
///
/// # Errors
///
/// Fails if the close-on-exec flag cannot be cleared.
pub fn share(lock: &File) -> io::Result<()> {
    fcntl(lock, FcntlArg::F_SETFD(FdFlag::empty()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_exclusive_and_released_on_drop() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        let held = take(&path).unwrap();
        assert!(matches!(take(&path), Err(LockError::InUse)));
        drop(held);
        assert!(take(&path).unwrap().is_some());
        let absent = directory.path().join("absent").join(FILE);
        assert!(matches!(take(&absent), Err(LockError::File { .. })));
    }
}
