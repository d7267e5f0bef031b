//! The hash of the files that a job's result depends on.
//!
//! It covers relative paths, contents and executable bits only, so it is equal on every machine.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use backlot_dev_cluster::process::capture;
use sha2::{Digest as _, Sha256};

/// Hashes `settings` and the files of the Git checkout `root` that match `pathspecs`.
///
/// Uncommitted and untracked files count. Ignored files and READMEs do not.
///
/// # Errors
///
/// Fails if the files cannot be listed or read.
pub fn hash(root: &Path, pathspecs: &[String], settings: &str) -> Result<String> {
    let mut git = Command::new("git");
    git.args([
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
    ]);
    git.args(["--", ":!*README.md"]).args(pathspecs);
    let listed = capture(git.current_dir(root))?;
    let mut hash = Sha256::new_with_prefix(settings);
    for name in listed.split_terminator('\0').collect::<BTreeSet<_>>() {
        let path = root.join(name);
        // Git lists a deleted file until the deletion is staged.
        if !path.exists() {
            continue;
        }
        let content = if path.is_dir() {
            // A link to a directory that two images share.
            let target = path.canonicalize()?.display().to_string();
            self::hash(root, &[target], "")?.into_bytes()
        } else {
            fs::read(&path).with_context(|| format!("cannot read {name}"))?
        };
        let is_executable = path.metadata()?.permissions().mode() & 0o100 != 0;
        hash.update(format!("\n{name} {is_executable} {}\n", content.len()));
        hash.update(content);
    }
    Ok(format!("{:x}", hash.finalize())[..12].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_of(files: &[(&str, &str)], settings: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        capture(Command::new("git").arg("init").arg(root.path())).unwrap();
        fs::create_dir(root.path().join("src")).unwrap();
        for (name, content) in files {
            fs::write(root.path().join(name), content).unwrap();
        }
        hash(root.path(), &["src".to_owned()], settings).unwrap()
    }

    #[test]
    fn only_inputs_change_the_hash() {
        let original = hash_of(&[("src/a", "1")], "dev");
        let unrelated = [("src/a", "1"), ("src/README.md", "x"), ("other", "x")];
        assert_eq!(hash_of(&unrelated, "dev"), original);
        assert_ne!(hash_of(&[("src/a", "2")], "dev"), original);
        assert_ne!(hash_of(&[("src/b", "1")], "dev"), original);
        assert_ne!(hash_of(&[("src/a", "1"), ("src/b", "")], "dev"), original);
        assert_ne!(hash_of(&[("src/a", "1")], "release"), original);
    }
}
