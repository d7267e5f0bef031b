//! The files that the user supplies in `/run/db/files` (SPEC.md §8.2).

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};

use backlot_standard::layout;
use ring::digest::{SHA256, digest};

use crate::paths::Paths;

/// Returns a digest of each file, by name. An unreadable file is listed too, so that the engine
/// reports it. If it counted as absent, the settings that name it would be postponed indefinitely.
pub(super) fn digests(paths: &Paths) -> BTreeMap<String, String> {
    let read = |entry: DirEntry| {
        let name = entry.file_name().into_string().ok();
        let name = name.filter(|name| !name.starts_with('.'))?;
        let content = fs::read(entry.path()).unwrap_or_default();
        Some((name, format!("{:?}", digest(&SHA256, &content))))
    };
    let entries = fs::read_dir(paths.at(layout::FILES_DIR));
    entries
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(read)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_file_is_listed_and_the_kubelets_directories_are_not() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::below(root.path().to_owned());
        let folder = paths.at(layout::FILES_DIR);
        fs::create_dir_all(folder.join("..data")).unwrap();
        std::os::unix::fs::symlink("..data/ca.crt", folder.join("ca.crt")).unwrap();
        assert!(digests(&paths).keys().eq(["ca.crt"]));
    }
}
