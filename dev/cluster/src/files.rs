//! Atomic writes and locks for files that concurrent commands share.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use sha2::{Digest as _, Sha256};

use crate::progress::note;

/// Atomically writes a file with mode 0600 and creates its parent directories.
///
/// An unchanged file is not rewritten, because some programs exit when their configuration file is
/// modified.
///
/// # Errors
/// The directory cannot be created or the file cannot be written.
pub fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    let content = content.as_ref();
    if fs::read(path).is_ok_and(|existing| existing == content) {
        return Ok(());
    }
    let folder = path.parent().unwrap_or(Path::new(""));
    fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    let save = || -> std::io::Result<()> {
        // The name is unique, because two commands can write the same file at the same time.
        let mut file = tempfile::Builder::new()
            .prefix(".")
            .suffix(".unfinished")
            .tempfile_in(folder)?;
        file.write_all(content)?;
        file.persist(path)?;
        Ok(())
    };
    save().with_context(|| format!("write {}", path.display()))
}

/// Blocks until it has an exclusive lock on `path`. Dropping the returned file releases the lock.
///
/// # Errors
/// The file cannot be created or locked.
pub fn lock_exclusive(path: &Path) -> Result<File> {
    let file = open_lock_file(path)?;
    file.lock()
        .with_context(|| format!("lock {}", path.display()))?;
    Ok(file)
}

/// Like [`lock_exclusive`], but prints a notice if it has to wait. Use it for long-held locks.
///
/// # Errors
/// The file cannot be created or locked.
pub fn lock_exclusive_with_notice(path: &Path) -> Result<File> {
    let file = open_lock_file(path)?;
    if file.try_lock().is_err() {
        note(&format!(
            "waiting for another run, which holds {}",
            path.display()
        ));
        file.lock()
            .with_context(|| format!("lock {}", path.display()))?;
    }
    Ok(file)
}

fn open_lock_file(path: &Path) -> Result<File> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    }
    File::create(path).with_context(|| format!("open {}", path.display()))
}

/// The SHA-256 of some content, in hexadecimal.
pub fn digest(content: impl AsRef<[u8]>) -> String {
    format!("{:x}", Sha256::digest(content))
}

#[cfg(test)]
mod tests {
    #[test]
    fn concurrent_writers_of_one_file_all_succeed() {
        let folder = tempfile::tempdir().unwrap();
        let path = &folder.path().join("shared");
        std::thread::scope(|scope| {
            for writer in 0..4 {
                scope.spawn(move || {
                    for round in 0..200 {
                        super::write(path, format!("{writer} {round}")).unwrap();
                    }
                });
            }
        });
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }
}
