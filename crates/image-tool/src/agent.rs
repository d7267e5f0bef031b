//! Locates the static agent binary that the conformance kit runs in members. Release builds of
//! `backlot-image` embed it.

use std::io::{Result, Write as _};
use std::path::PathBuf;

use tempfile::NamedTempFile;

/// The agent binary embedded by `cargo xtask dist`.
#[cfg(feature = "agent-inside")]
const EMBEDDED: Option<&[u8]> = Some(include_bytes!(env!("BACKLOT_AGENT_FILE")));
#[cfg(not(feature = "agent-inside"))]
const EMBEDDED: Option<&[u8]> = None;

/// An agent binary on disk, valid for the lifetime of this value.
pub enum Agent {
    /// An existing file.
    File(PathBuf),
    /// A temporary copy of the embedded binary.
    Copy(NamedTempFile),
}

impl Agent {
    /// Uses `path` if given, then the embedded binary, then `backlot-agent` next to this
    /// executable.
    ///
    /// # Errors
    ///
    /// Fails if this executable cannot be located or the temporary copy cannot be written.
    pub fn find(path: Option<PathBuf>) -> Result<Self> {
        if let Some(path) = path {
            return Ok(Self::File(path));
        }
        let Some(embedded) = EMBEDDED else {
            let executable = std::env::current_exe()?;
            return Ok(Self::File(executable.with_file_name("backlot-agent")));
        };
        let mut copy = NamedTempFile::new()?;
        copy.write_all(embedded)?;
        Ok(Self::Copy(copy))
    }

    /// Returns the path of the binary.
    pub fn path(&self) -> PathBuf {
        match self {
            Self::File(path) => path.clone(),
            Self::Copy(copy) => copy.path().to_owned(),
        }
    }
}
