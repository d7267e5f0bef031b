//! The cluster's secrets on tmpfs: `/run/db/secrets/<name>/{current,next,previous}`, mode 0400.
//!
//! Secrets are copied from the projected volume, whose files are group-readable and can change
//! during a read. TLS keys and account passwords arrive sealed in the view (ADR 21).
//!
//! Invariant: no secret value appears in a message, log line, argument or environment variable.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use backlot_standard::sealed::Sealed;
use backlot_standard::{accounts, import, link, tls};

use crate::log::{self, Level};
use crate::runtime::disk;

/// Replacement text for a redacted secret.
const REDACTED: &str = "[secret]";
/// Minimum length in bytes at which a fragment of a secret is redacted.
const MIN_FRAGMENT_BYTES: usize = 4;

/// Tracks which secrets have been written to tmpfs.
#[derive(Debug, Default)]
pub struct Secrets {
    copied: Option<BTreeMap<(String, String), FileState>>,
    /// The encrypted secrets that were last decrypted, and whether their TLS certificate had
    /// expired.
    opened: Option<(Sealed, bool)>,
}

type FileState = (u64, u64, i64, i64, u64);

impl Secrets {
    /// Copies the mounted secret files from the directory `from` to the directory `to`, if they
    /// have changed.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, written or removed.
    pub fn refresh(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let present = scan(from)?;
        if self.copied.as_ref() == Some(&present) {
            return Ok(());
        }
        make_directory(to)?;
        // Write `previous` before `current`, so that the old value is always available.
        for (name, version) in present.keys().rev() {
            let value = match std::fs::read(from.join(name).join(version)) {
                // The kubelet has just removed this version.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                other => other?,
            };
            make_directory(&to.join(name))?;
            disk::replace_volatile(&to.join(name).join(version), &value, 0o400)?;
        }
        for (name, version) in scan(to)?.into_keys() {
            if !is_sealed(&name, &version)
                && !present.contains_key(&(name.clone(), version.clone()))
            {
                std::fs::remove_file(to.join(name).join(version))?;
            }
        }
        self.copied = Some(present);
        Ok(())
    }

    /// Decrypts the secrets in the operator's configuration into the directory `to`, with the
    /// private key in the file `key`. If `member` cannot decrypt them, the existing files stay in
    /// use.
    ///
    /// # Errors
    ///
    /// Fails if the key cannot be read, or a file cannot be written or removed.
    pub fn unseal(
        &mut self,
        (sealed, has_expired): (&Sealed, bool),
        (member, key): (&str, &Path),
        to: &Path,
    ) -> io::Result<()> {
        if self
            .opened
            .as_ref()
            .is_some_and(|it| it.0 == *sealed && it.1 == has_expired)
        {
            return Ok(());
        }
        let Some(mut files) = sealed.open(member, &std::fs::read(key)?) else {
            log::event(
                Level::Error,
                "cannot decrypt the credentials received from the operator",
                &[],
            );
            return Ok(());
        };
        if let Some(files) = files.get_mut(tls::DIRECTORY).filter(|_| has_expired) {
            let peer = files.get(tls::PEER).cloned();
            files.extend(peer.map(|peer| (tls::SERVER.to_owned(), peer)));
        }
        for (name, files) in &files {
            make_directory(&to.join(name))?;
            for (file, content) in files {
                disk::replace_volatile(&to.join(name).join(file), content.as_bytes(), 0o400)?;
            }
        }
        for (name, file) in scan(to)?.into_keys() {
            if is_sealed(&name, &file) && !files.get(&name).is_some_and(|it| it.contains_key(&file))
            {
                std::fs::remove_file(to.join(name).join(file))?;
            }
        }
        self.opened = Some((sealed.clone(), has_expired));
        Ok(())
    }

    /// Whether the secret files on tmpfs were decrypted from the encrypted secrets `sealed`.
    pub fn are_from(&self, sealed: &Sealed) -> bool {
        self.opened.as_ref().is_some_and(|it| it.0 == *sealed)
    }
}

fn is_sealed(name: &str, file: &str) -> bool {
    // An image without links may have a secret of that name.
    let is_of_link = name == link::DIRECTORY && [link::KEY, link::PASSWORD].contains(&file);
    let is_of_import = name == import::DIRECTORY && import::FILES.contains(&file);
    is_of_link
        || is_of_import
        || name == tls::DIRECTORY
        || name.starts_with(accounts::DIRECTORY_PREFIX)
}

/// Reads the current value of a secret. Trailing newlines are assumed accidental and removed.
///
/// # Errors
///
/// Fails if the file cannot be read or is not UTF-8.
pub fn current(secrets: &Path, name: &str) -> io::Result<String> {
    let value = std::fs::read_to_string(secrets.join(name).join("current"))?;
    Ok(value.trim_end_matches(['\n', '\r']).to_owned())
}

/// Redacts all secrets in `text`, including the remainder of a truncated secret at its start.
pub fn redact(text: &str, secrets: &Path) -> String {
    let mut text = text.to_owned();
    for (name, version) in scan(secrets).unwrap_or_default().into_keys() {
        let value = std::fs::read_to_string(secrets.join(&name).join(version)).unwrap_or_default();
        let value = value.trim_end_matches(['\n', '\r']);
        if value.is_empty() {
            continue;
        }
        text = text.replace(value, REDACTED);
        let mut ends = (1..value.len()).filter_map(|start| value.get(start..));
        if let Some(end) = ends.find(|end| end.len() >= MIN_FRAGMENT_BYTES && text.starts_with(end))
        {
            text.replace_range(..end.len(), REDACTED);
        }
    }
    text
}

/// Redacts and truncates a verb's message, for reports that may contain many messages.
pub fn sanitize(why: &str, secrets: &Path) -> String {
    redact(why, secrets).chars().take(400).collect()
}

fn make_directory(path: &Path) -> io::Result<()> {
    match std::fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Lists the `<name>/<version>` secret files below `directory`. Skips the kubelet's own dot files.
fn scan(directory: &Path) -> io::Result<BTreeMap<(String, String), FileState>> {
    let mut found = BTreeMap::new();
    for (name, path) in visible(directory)? {
        if !path.is_dir() {
            continue;
        }
        for (version, path) in visible(&path)? {
            let metadata = match std::fs::metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                other => other?,
            };
            let state = (
                metadata.dev(),
                metadata.ino(),
                metadata.mtime(),
                metadata.mtime_nsec(),
                metadata.len(),
            );
            found.insert((name.clone(), version), state);
        }
    }
    Ok(found)
}

fn visible(directory: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
        Err(error) => return Err(error),
    };
    let mut found = vec![];
    for entry in entries {
        let entry = entry?;
        match entry.file_name().into_string() {
            Ok(name) if !name.starts_with('.') => found.push((name, entry.path())),
            _ => {}
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    fn project(from: &Path, generation: &str, secrets: &[(&str, &str)]) {
        // Like the kubelet, write a new directory and swap one symlink.
        let data = from.join(format!("..{generation}"));
        for (path, value) in secrets {
            let file = data.join(path);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, value).unwrap();
        }
        let link = from.join("..next");
        symlink(&data, &link).unwrap();
        std::fs::rename(link, from.join("..data")).unwrap();
        for (path, _) in secrets {
            let name = path.split('/').next().unwrap();
            let _ = symlink(format!("..data/{name}"), from.join(name));
        }
    }

    #[test]
    fn a_swapped_projection_is_copied_and_old_versions_are_removed() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let to = to.path().join("secrets");
        let mut secrets = Secrets::default();
        project(
            from.path(),
            "1",
            &[("admin/current", "one\n"), ("admin/previous", "zero")],
        );
        secrets.refresh(from.path(), &to).unwrap();
        assert_eq!(current(&to, "admin").unwrap(), "one");
        let mode = std::fs::metadata(to.join("admin/current"))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o400);
        project(from.path(), "2", &[("admin/current", "two")]);
        secrets.refresh(from.path(), &to).unwrap();
        assert_eq!(current(&to, "admin").unwrap(), "two");
        assert!(!to.join("admin/previous").exists());
    }

    #[test]
    fn all_versions_and_truncated_secrets_are_redacted() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let to = to.path().join("secrets");
        let values = [
            ("admin/current", "hunter42\n"),
            ("admin/previous", "tango77"),
        ];
        project(from.path(), "1", &values);
        Secrets::default().refresh(from.path(), &to).unwrap();
        let text = "ter42 is cut, hunter42 and tango77 are whole, 42 is not";
        assert_eq!(
            redact(text, &to),
            "[secret] is cut, [secret] and [secret] are whole, 42 is not"
        );
    }

    #[test]
    fn no_projection_means_no_secrets() {
        let to = tempfile::tempdir().unwrap();
        Secrets::default()
            .refresh(&to.path().join("absent"), &to.path().join("secrets"))
            .unwrap();
        assert!(current(to.path(), "admin").is_err());
    }
}
