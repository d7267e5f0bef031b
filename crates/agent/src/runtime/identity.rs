//! Volume ownership, recorded in the identity stamp `<first volume>/.backlot/identity.json`.
//!
//! Invariants: only an empty volume is stamped, and the stamp never changes. The agent never writes
//! to a volume with another member's data. The exception is a volume created from a snapshot of
//! another cluster, which counts as empty ([`snapshot_source`]).

use std::io;
use std::path::{Path, PathBuf};

use backlot_member::volume::{Stamp, Volume};
use backlot_standard::layout;
use backlot_standard::manifest::Manifest;

use crate::paths::Paths;
use crate::random::random_name;
use crate::runtime::{MemberName, disk, snapshot_source};

const STAMP: &str = "identity.json";

/// Returns the agent's state directory and whether it is on a volume. Stateless members use tmpfs.
pub fn state_directory(paths: &Paths, manifest: &Manifest) -> (PathBuf, bool) {
    let first = manifest
        .volumes
        .first()
        .map(|volume| paths.at(&volume.path));
    let may_be_stateless = manifest
        .components
        .iter()
        .any(|component| component.stateless && component.proxy.is_none());
    match first {
        Some(path) if !may_be_stateless || is_writable(&path) => {
            (path.join(layout::STATE_DIR), true)
        }
        _ => (paths.session().join("state"), false),
    }
}

/// Reads the file that names the volume's owner without modifying the volume.
pub fn read_stamp(state: &Path, is_volume: bool, cluster_uid: &str, member: &str) -> Volume {
    if !is_volume {
        return Volume::None;
    }
    match std::fs::read(state.join(STAMP)) {
        Ok(bytes) => read(&bytes, cluster_uid, member),
        Err(error) => unusable(state, &error),
    }
}

/// Reads the file that names the volume's owner, or creates it if the volume is empty.
pub fn claim(state: &Path, is_volume: bool, member: &MemberName) -> Volume {
    if !is_volume {
        return match std::fs::create_dir_all(state) {
            Ok(()) => Volume::None,
            Err(error) => unusable(state, &error),
        };
    }
    match read_or_create(state, member) {
        Ok(volume) => volume,
        Err(error) => unusable(state, &error),
    }
}

fn unusable(state: &Path, error: &io::Error) -> Volume {
    let message = format!(
        "cannot use the directory {}: {error}; check the volume and its permissions",
        state.display()
    );
    Volume::Unusable { message }
}

fn read_or_create(state: &Path, name: &MemberName) -> io::Result<Volume> {
    let (cluster_uid, member) = (&*name.cluster_uid, &*name.id);
    let is_copy = |bytes: &[u8]| {
        let stamp = serde_json::from_slice::<Stamp>(bytes);
        name.is_from_snapshot && stamp.is_ok_and(|stamp| stamp.cluster_uid != cluster_uid)
    };
    let root = state
        .parent()
        .ok_or_else(|| io::Error::other("cannot determine the volume's mount path"))?;
    match std::fs::read(state.join(STAMP)) {
        Ok(bytes) if is_copy(&bytes) => snapshot_source::move_to_source(state, cluster_uid, STAMP)?,
        Ok(bytes) => return Ok(read(&bytes, cluster_uid, member)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    for entry in std::fs::read_dir(root)? {
        let name = entry?.file_name();
        if name != "lost+found" && name != layout::STATE_DIR {
            return Ok(Volume::unstamped(&name.display().to_string()));
        }
    }
    let incarnation = random_name()?;
    let stamp = Stamp {
        cluster_uid: cluster_uid.to_owned(),
        member: member.to_owned(),
        incarnation,
    };
    std::fs::create_dir_all(state)?;
    disk::replace(&state.join(STAMP), &serde_json::to_vec(&stamp)?)?;
    std::fs::File::open(root)?.sync_all()?;
    Ok(Volume::Ours {
        incarnation: stamp.incarnation,
    })
}

fn read(bytes: &[u8], cluster_uid: &str, member: &str) -> Volume {
    match serde_json::from_slice::<Stamp>(bytes) {
        Ok(stamp) => Volume::stamped(stamp, cluster_uid, member),
        Err(error) => Volume::Foreign {
            message: format!(
                "the volume's identity file, which records the member that owns the volume, cannot be read: {error}"
            ),
        },
    }
}

fn is_writable(path: &Path) -> bool {
    nix::unistd::access(path, nix::unistd::AccessFlags::W_OK).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume() -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join(layout::STATE_DIR);
        (directory, state)
    }

    fn name(cluster_uid: &str, id: &str, is_from_snapshot: bool) -> MemberName {
        MemberName {
            id: id.to_owned(),
            cluster_uid: cluster_uid.to_owned(),
            address: String::new(),
            namespace: None,
            memory_limit: 0,
            is_from_snapshot,
        }
    }

    fn claim(state: &Path, is_volume: bool, cluster_uid: &str, member: &str) -> Volume {
        super::claim(state, is_volume, &name(cluster_uid, member, false))
    }

    #[test]
    fn snapshot_data_is_moved_once_even_after_a_crash() {
        let (directory, state) = volume();
        let source = claim(&state, true, "source", "m-0");
        let moved = snapshot_source::directory(&state, "copy");
        std::fs::create_dir_all(&moved).unwrap();
        let (left, mark) = (directory.path().join("left"), state.join("founded"));
        for file in [&moved.join("moved"), &left, &mark] {
            std::fs::write(file, "").unwrap();
        }
        let take = |uid, member| super::claim(&state, true, &name(uid, member, true));
        assert!(!take("source", "m-1").is_own() && left.exists());
        let copy = take("copy", "m-0");
        assert!(copy.is_own() && copy != source && !mark.exists());
        assert!(moved.join("moved").exists() && moved.join("left").exists() && !left.exists());
        std::fs::write(&left, "").unwrap();
        assert!(take("copy", "m-0") == copy && left.exists());
    }

    #[test]
    fn an_empty_volume_is_stamped_once() {
        let (directory, state) = volume();
        std::fs::create_dir(directory.path().join("lost+found")).unwrap();
        let read_stamp = || read_stamp(&state, true, "uid", "m-0");
        assert!(matches!(read_stamp(), Volume::Unusable { .. }) && !state.exists());
        let first = claim(&state, true, "uid", "m-0");
        assert!(matches!(first, Volume::Ours { .. }));
        assert_eq!(claim(&state, true, "uid", "m-0"), first);
        assert_eq!(read_stamp(), first);
    }

    #[test]
    fn another_members_volume_is_foreign() {
        let (_directory, state) = volume();
        claim(&state, true, "uid", "m-0");
        for (uid, member) in [("uid", "m-1"), ("other", "m-0")] {
            assert!(matches!(
                claim(&state, true, uid, member),
                Volume::Foreign { .. }
            ));
        }
    }

    #[test]
    fn a_volume_with_files_but_no_stamp_is_foreign_and_left_alone() {
        let (directory, state) = volume();
        std::fs::write(directory.path().join("data"), "").unwrap();
        let Volume::Foreign { message } = claim(&state, true, "uid", "m-0") else {
            panic!()
        };
        assert!(message.contains("`data`"));
        assert!(!state.exists());
    }

    #[test]
    fn a_broken_stamp_is_foreign_and_a_missing_volume_unusable() {
        let (directory, state) = volume();
        std::fs::create_dir(&state).unwrap();
        std::fs::write(state.join(STAMP), "{").unwrap();
        assert!(matches!(
            claim(&state, true, "uid", "m-0"),
            Volume::Foreign { .. }
        ));
        let absent = directory.path().join("absent").join(layout::STATE_DIR);
        assert!(matches!(
            claim(&absent, true, "uid", "m-0"),
            Volume::Unusable { .. }
        ));
    }
}
