//! Adopts a volume created from a snapshot of another cluster (SPEC §5.6). The data moves into a
//! source directory for the `restore` verb, which leaves an empty volume for this member.
//!
//! Invariants: no data is deleted before the cluster is bootstrapped. The identity stamp is
//! replaced last, so an interrupted move resumes after a crash.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use backlot_standard::layout::STATE_DIR;

const SOURCE: &str = "source";

/// Returns the directory that holds the data from the volume snapshot until it is restored. A
/// snapshot of a restored volume may contain several such directories.
pub fn directory(state: &Path, cluster_uid: &str) -> PathBuf {
    state.join(SOURCE).join(cluster_uid)
}

/// Returns the path of the file that records that a restore may have modified the volume snapshot's
/// data. The file contains the reason why that restore failed.
pub fn used(state: &Path, cluster_uid: &str) -> PathBuf {
    directory(state, cluster_uid).with_extension("used")
}

/// Moves a volume snapshot's data into the directory from which it is restored. Deletes the agent
/// state that the snapshot contains, except the volume's identity file `stamp`.
pub(super) fn move_to_source(state: &Path, cluster_uid: &str, stamp: &str) -> io::Result<()> {
    let (root, source) = (state.join(".."), directory(state, cluster_uid));
    fs::create_dir_all(&source)?;
    for name in names(&root, &[STATE_DIR, "lost+found"])? {
        fs::rename(root.join(&name), source.join(&name))?;
    }
    for name in names(state, &[SOURCE, stamp])? {
        let path = state.join(name);
        fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path))?;
    }
    let changed = [&source, &state.join(SOURCE), state, &root];
    changed.iter().try_for_each(|it| File::open(it)?.sync_all())
}

/// Deletes the volume snapshot's data that is left over after a restore.
pub(super) fn discard(state: &Path) {
    let _ = fs::remove_dir_all(state.join(SOURCE));
}

fn names(folder: &Path, except: &[&str]) -> io::Result<Vec<std::ffi::OsString>> {
    let all = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name()));
    let mut all: Vec<_> = all.collect::<io::Result<_>>()?;
    all.retain(|name| !except.iter().any(|it| name == it));
    Ok(all)
}
