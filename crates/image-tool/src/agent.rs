//! The agent's static binary, which the conformance kit gives to members. A released `backlot-image` has it inside.

use std::io::{Result, Write as _};
use std::path::PathBuf;

use tempfile::NamedTempFile;

/// What `cargo xtask dist` put in.
#[cfg(feature = "agent-inside")]
const INSIDE: Option<&[u8]> = Some(include_bytes!(env!("BACKLOT_AGENT_FILE")));
#[cfg(not(feature = "agent-inside"))]
const INSIDE: Option<&[u8]> = None;

/// The binary as a file, for as long as this value lives.
pub enum Agent {
    /// One that was there.
    File(PathBuf),
    /// A copy of the one inside of this program.
    Copy(NamedTempFile),
}

impl Agent {
    /// The binary that was named; else the one inside of this program, or the file backlot-agent beside it.
    pub fn find(named: Option<PathBuf>) -> Result<Self> {
        if let Some(named) = named {
            return Ok(Self::File(named));
        }
        let Some(inside) = INSIDE else {
            let own = std::env::current_exe()?;
            return Ok(Self::File(own.with_file_name("backlot-agent")));
        };
        let mut copy = NamedTempFile::new()?;
        copy.write_all(inside)?;
        Ok(Self::Copy(copy))
    }

    /// Where it is.
    pub fn path(&self) -> PathBuf {
        match self {
            Self::File(path) => path.clone(),
            Self::Copy(copy) => copy.path().to_owned(),
        }
    }
}
