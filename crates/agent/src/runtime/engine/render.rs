//! Writes the files that the `render` verb returned.
//!
//! Invariants: files must be below `/run/db`, or on a volume if the engine owns them. Secrets are
//! substituted only into files on tmpfs. Files are replaced atomically.

use std::io;
use std::path::{Component, Path};

use backlot_standard::layout;
use backlot_standard::manifest::Manifest;
use backlot_standard::result::{FileOwner, RenderOutput, RenderedFile};

use crate::paths::Paths;
use crate::runtime::disk;
use crate::runtime::verb::secrets;

const PLACEHOLDER: &str = layout::SECRET_PLACEHOLDER;

/// Why the output of the image's `render` verb cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    /// The `render` verb returned no command line (`argv`) for the engine.
    #[error(
        "the image's render command returned no argv (command line); the first element of argv \
         must be the engine's executable"
    )]
    NoArgv,
    /// A file is outside the allowed directories.
    #[error(
        "the image's render command returned the file `{path}`, which is not below /run/db{}",
        if *.volumes { " or on a volume" } else { "; files on a volume need `owner: engine`" }
    )]
    ForbiddenPath {
        /// Path of the configuration file that the `render` verb returned.
        path: String,
        /// Whether the `render` verb was also allowed to place files on a data volume.
        volumes: bool,
    },
    /// A file whose fields contradict each other or do not parse.
    #[error(
        "the image's render command returned the file `{path}`, which cannot be written: {problem}"
    )]
    File {
        /// Path of the configuration file that the `render` verb returned.
        path: String,
        /// Why the configuration file cannot be written.
        problem: FileError,
    },
}

/// Why a rendered file cannot be written. Never contains a secret's value.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// Reading the source or writing the target failed.
    #[error(transparent)]
    Io(io::Error),
    /// The rendered file's source path (`from`) is not a plain relative path inside the verb's
    /// scratch directory.
    #[error("`from: {0}` must be a path relative to $DB_SCRATCH")]
    SourceOutsideScratch(String),
    /// A rendered file sets both or neither of its `content` and `from` fields.
    #[error("the file needs exactly one of `content` and `from`")]
    AmbiguousSource,
    /// A file on a volume refers to a secret.
    #[error(
        "the file contains a placeholder for a secret, but secrets may be written below /run/db only"
    )]
    SecretOnVolume,
    /// The mode is not an octal number up to 0777.
    #[error("the file mode `{0}` is not octal; use a value such as 0600")]
    InvalidMode(String),
    /// A secret placeholder in a rendered file has no closing brace.
    #[error("the secret placeholder `{PLACEHOLDER}` is not closed by `}}`")]
    UnclosedPlaceholder,
    /// A secret placeholder in a rendered file contains an invalid secret name.
    #[error("`{0}` is not a valid secret name")]
    InvalidSecretName(String),
    /// A secret cannot be read.
    #[error("the secret `{name}` cannot be read: {error}")]
    UnreadableSecret {
        /// The secret's name.
        name: String,
        /// The underlying I/O error.
        error: io::Error,
    },
}

/// Writes all rendered files. Errors never include file contents.
///
/// # Errors
///
/// Fails if `argv` is empty, or a file has a forbidden path, is invalid or cannot be written.
pub fn write_files(
    output: &RenderOutput,
    scratch: &Path,
    paths: &Paths,
    manifest: &Manifest,
) -> Result<(), RenderError> {
    if output.argv.is_empty() {
        return Err(RenderError::NoArgv);
    }
    for file in &output.files {
        write_file(file, scratch, paths, manifest)?;
    }
    Ok(())
}

fn write_file(
    file: &RenderedFile,
    scratch: &Path,
    paths: &Paths,
    manifest: &Manifest,
) -> Result<(), RenderError> {
    let invalid = |problem: FileError| RenderError::File {
        path: file.path.clone(),
        problem,
    };
    let failed = |error: io::Error| invalid(FileError::Io(error));
    let target = paths.at(&file.path);
    let plain = target
        .components()
        .all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    let in_memory = target.starts_with(paths.run()) && !target.starts_with(paths.session());
    let on_volume = manifest.volumes.iter().any(|volume| {
        let root = paths.at(&volume.path);
        target.starts_with(&root) && !target.starts_with(root.join(layout::STATE_DIR))
    });
    let is_engine_owned = file.owner == FileOwner::Engine;
    if !plain || !(in_memory || is_engine_owned && on_volume) {
        return Err(RenderError::ForbiddenPath {
            path: file.path.clone(),
            volumes: is_engine_owned,
        });
    }
    let content = match (&file.content, &file.from) {
        (Some(content), None) => content.clone().into_bytes(),
        (None, Some(from)) => {
            let relative = Path::new(from)
                .components()
                .all(|part| matches!(part, Component::Normal(_)));
            if !relative {
                return Err(invalid(FileError::SourceOutsideScratch(from.clone())));
            }
            std::fs::read(scratch.join(from)).map_err(failed)?
        }
        (Some(_), Some(_)) | (None, None) => {
            return Err(invalid(FileError::AmbiguousSource));
        }
    };
    let content = match String::from_utf8(content) {
        Ok(text) if text.contains(PLACEHOLDER) && !in_memory => {
            return Err(invalid(FileError::SecretOnVolume));
        }
        Ok(text) => substitute_secrets(&text, &paths.secrets())
            .map_err(invalid)?
            .into_bytes(),
        Err(binary) => binary.into_bytes(),
    };
    let mode = u32::from_str_radix(&file.mode, 8)
        .ok()
        .filter(|mode| *mode <= 0o777);
    let mode = mode.ok_or_else(|| invalid(FileError::InvalidMode(file.mode.clone())))?;
    if let Some(directory) = target.parent() {
        std::fs::create_dir_all(directory).map_err(failed)?;
    }
    disk::replace_volatile(&target, &content, mode).map_err(failed)
}

/// Substitutes secret placeholders. Errors name the secret but never contain its value.
fn substitute_secrets(text: &str, directory: &Path) -> Result<String, FileError> {
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find(PLACEHOLDER) {
        let (before, after) = rest.split_at(start);
        let after = &after[PLACEHOLDER.len()..];
        let Some(end) = after.find('}') else {
            return Err(FileError::UnclosedPlaceholder);
        };
        let name = &after[..end];
        let valid = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !valid {
            return Err(FileError::InvalidSecretName(name.to_owned()));
        }
        let value =
            secrets::current(directory, name).map_err(|error| FileError::UnreadableSecret {
                name: name.to_owned(),
                error,
            })?;
        filled.push_str(before);
        filled.push_str(&value);
        rest = &after[end + 1..];
    }
    filled.push_str(rest);
    Ok(filled)
}

#[cfg(test)]
#[path = "render_tests.rs"]
mod tests;
