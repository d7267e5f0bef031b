//! The files that the user supplies in `/run/db/files` (SPEC.md §8.2).

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};

use backlot_standard::layout;
use ring::digest::{SHA256, digest};

use crate::paths::Paths;

/// Returns a digest of each file, by name. The kubelet's own directories are not readable as files,
/// so they are omitted.
pub(super) fn digests(paths: &Paths) -> BTreeMap<String, String> {
    let read = |entry: DirEntry| {
        let content = fs::read(entry.path()).ok()?;
        let name = entry.file_name().into_string().ok()?;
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
