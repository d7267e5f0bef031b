//! Removes incomplete uploads from a store that is a directory.
//!
//! `object_store` writes an object to `NAME#NUMBER` and then renames it. It rejects such names for
//! objects, so a file with such a name is never part of a backup.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use walkdir::{DirEntry, WalkDir};

/// Time without a write after which an upload counts as abandoned. It exceeds the timeout of a
/// request, with a margin for the clock of a file server.
const MIN_AGE: Duration = super::REQUEST_TIMEOUT.saturating_mul(4);

/// Deletes the abandoned uploads in `folder` and its subfolders.
pub(super) fn remove(folder: &Path) -> io::Result<()> {
    for entry in WalkDir::new(folder) {
        let removed = entry
            .map_err(io::Error::from)
            .and_then(|entry| remove_if_abandoned(&entry));
        match removed {
            // Another mover has renamed or deleted the file.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}

fn remove_if_abandoned(entry: &DirEntry) -> io::Result<()> {
    let name = entry.file_name().to_string_lossy();
    let suffix = name.split_once('#').map_or("", |(_, suffix)| suffix);
    let is_upload = !suffix.is_empty() && suffix.bytes().all(|it| it.is_ascii_digit());
    if !is_upload || !entry.file_type().is_file() {
        return Ok(());
    }
    let age = entry.metadata()?.modified()?.elapsed().unwrap_or_default();
    if age >= MIN_AGE {
        std::fs::remove_file(entry.path())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{File, create_dir_all};
    use std::time::SystemTime;

    use super::MIN_AGE;
    use crate::store::Store;

    #[test]
    fn only_old_uploads_under_the_prefix_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let (now, old) = (SystemTime::now(), SystemTime::now() - MIN_AGE);
        let files = [
            ("shop/data/abandoned#1", old, false),
            ("shop/data/running#1", now, true),
            ("shop/data/object", old, true),
            ("shop/data/object#a", old, true),
            ("other/abandoned#1", old, true),
        ];
        for (name, modified, _) in files {
            let path = root.path().join(name);
            create_dir_all(path.parent().unwrap()).unwrap();
            File::create(path).unwrap().set_modified(modified).unwrap();
        }
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let store = Store::directory(runtime.handle(), root.path()).unwrap();
        store.below("shop").remove_abandoned_uploads().unwrap();
        store.below("absent").remove_abandoned_uploads().unwrap();
        for (name, _, stays) in files {
            assert_eq!(root.path().join(name).exists(), stays, "{name}");
        }
    }
}
