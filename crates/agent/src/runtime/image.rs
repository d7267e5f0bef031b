//! The image's manifest and verbs, which cannot change while the container runs.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use backlot_standard::ManifestError;
use backlot_standard::layout;
use backlot_standard::manifest::{Elections, Manifest};
use backlot_standard::verb::Verb;
use nix::libc::{ELOOP, O_NOFOLLOW, O_NONBLOCK};

use crate::paths::Paths;

/// Maximum size of the manifest.
const MANIFEST_BYTES: u64 = 1 << 20;

/// An image with a valid manifest.
#[derive(Clone, Debug)]
pub struct Image {
    /// The database image's manifest.
    pub manifest: Manifest,
    /// Verbs for which the image has an executable.
    pub verbs: BTreeSet<Verb>,
    /// Whether this member belongs to a proxy component.
    pub is_proxy: bool,
}

impl Image {
    /// Whether the image supports this verb.
    pub fn has(&self, verb: Verb) -> bool {
        self.verbs.contains(&verb)
    }

    /// Removes the verbs and features that concern data (SPEC §5.15).
    fn restrict_to_proxy(&mut self) {
        self.verbs.retain(|verb| verb.runs_on_proxy());
        let manifest = &mut self.manifest;
        manifest.elections = Elections::None;
        manifest.volumes.clear();
        manifest.accounts = None;
        manifest.backup = None;
        manifest.import = None;
        manifest.links = None;
    }
}

/// Why the image's manifest cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", .path.display())]
pub struct ImageError {
    path: PathBuf,
    problem: ManifestProblem,
}

/// The cause of an [`ImageError`].
#[derive(Debug, thiserror::Error)]
enum ManifestProblem {
    #[error(transparent)]
    Unreadable(io::Error),
    #[error("the manifest is a symbolic link, but must be a file")]
    Symlink,
    #[error("the manifest must be a file of at most {MANIFEST_BYTES} bytes")]
    WrongTypeOrSize,
    /// The manifest cannot be parsed. The parser's error is redacted, because it may quote the
    /// file.
    #[error("{redacted}")]
    Malformed { redacted: String },
    #[error("{}", .errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid { errors: Vec<ManifestError> },
}

/// Reads the manifest without validating it. The image is untrusted and errors are widely visible,
/// so errors omit the file's content. Symlinks are not followed, as they could point to a secret.
///
/// # Errors
///
/// Fails if the manifest is unreadable, not a regular file, too large or cannot be parsed.
pub fn read_manifest(paths: &Paths) -> Result<Manifest, ImageError> {
    let path = paths.manifest();
    let failed = |problem| ImageError {
        path: path.clone(),
        problem,
    };
    let unreadable = |error| failed(ManifestProblem::Unreadable(error));
    let mut options = File::options();
    let options = options.read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK);
    let file = options
        .open(&path)
        .map_err(|error| match error.raw_os_error() {
            Some(ELOOP) => failed(ManifestProblem::Symlink),
            _ => unreadable(error),
        })?;
    let metadata = file.metadata().map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > MANIFEST_BYTES {
        return Err(failed(ManifestProblem::WrongTypeOrSize));
    }
    let text = io::read_to_string(file).map_err(unreadable)?;
    serde_norway::from_str(&text).map_err(|error| {
        failed(ManifestProblem::Malformed {
            redacted: without_content(&error.to_string()),
        })
    })
}

/// Removes the offending value from a parser error. Keeps the field, expected type and position.
fn without_content(error: &str) -> String {
    match (error.split_once(": "), error.rsplit_once(", expected ")) {
        (Some((field, _)), Some((_, expected))) => format!("{field}: expected {expected}"),
        _ => error.to_owned(),
    }
}

/// Returns the verbs for which the database image has an executable.
pub fn read_verbs(paths: &Paths) -> BTreeSet<Verb> {
    Verb::ALL
        .iter()
        .copied()
        .filter(|verb| paths.verb(*verb).is_file())
        .collect()
}

/// Reads and validates the image.
///
/// # Errors
///
/// Fails if the manifest cannot be read or violates the standard.
pub fn load(paths: &Paths) -> Result<Image, ImageError> {
    let manifest = read_manifest(paths)?;
    let errors = manifest.check();
    if errors.is_empty() {
        let mut image = Image {
            manifest,
            verbs: read_verbs(paths),
            is_proxy: std::env::var(layout::env::PROXY).is_ok_and(|it| it == "true"),
        };
        if image.is_proxy {
            image.restrict_to_proxy();
        }
        Ok(image)
    } else {
        Err(ImageError {
            path: paths.manifest(),
            problem: ManifestProblem::Invalid { errors },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CANARY: &str = "canary: 7, expected 8";

    /// Returns the error for the fixture manifest with `from` replaced by `to`.
    fn error_of(from: &str, to: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::below(root.path().to_owned());
        let text = include_str!("../../tests/fixtures/image/manifest.yaml");
        assert!(text.contains(from));
        std::fs::create_dir(root.path().join("db")).unwrap();
        std::fs::write(paths.manifest(), text.replace(from, to)).unwrap();
        read_manifest(&paths).unwrap_err().to_string()
    }

    #[test]
    fn parse_errors_contain_the_position_but_no_content() {
        let canary = format!("{CANARY:?}");
        let cases = [
            (
                "port: 7000",
                format!("port: {canary}"),
                "ports[0].port: expected u16 at line 5",
            ),
            (
                "type: string",
                format!("type: {canary}"),
                "config.greeting.type: expected one of",
            ),
            ("version: 1.0.0\n", String::new(), "missing field `version`"),
            (
                "standard: \"0.1\"\n",
                format!("{canary}\n---\n"),
                "expected struct Manifest",
            ),
        ];
        for (from, to, expected) in cases {
            let error = error_of(from, &to);
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("canary"), "{error}");
        }
    }

    #[test]
    fn a_manifest_that_is_a_link_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::below(root.path().to_owned());
        std::fs::create_dir(root.path().join("db")).unwrap();
        std::fs::write(root.path().join("key"), CANARY).unwrap();
        std::os::unix::fs::symlink(root.path().join("key"), paths.manifest()).unwrap();
        assert!(
            read_manifest(&paths)
                .unwrap_err()
                .to_string()
                .ends_with("must be a file")
        );
    }
}
