//! The Database Image Standard as types.
//!
//! Three audiences share this crate and nothing else: images (through the JSON Schemas generated
//! from it), the agent that runs their verbs, and the operator that talks to the agents. Invariant:
//! no IO, no clock, no database engine's name. The normative text is `standard/SPEC.md`; section
//! numbers in the docstrings refer to it.

pub mod accounts;
pub mod backup;
pub mod binding;
pub mod block_reason;
pub mod changes;
pub mod config;
pub mod environment;
pub mod layout;
pub mod link;
pub mod manifest;
pub mod metrics;
pub mod objects;
pub mod operation;
pub mod refusal;
pub mod request;
pub mod result;
pub mod rotation;
pub mod sealed;
pub mod segment_names;
pub mod status;
pub mod tls;
pub mod verb;
pub mod view;

mod check;
mod lookup;

pub use check::ManifestError;

/// The version of the standard that this crate implements, as images state it in
/// `manifest.standard` (SPEC §12).
pub const STANDARD: &str = "0.12";

/// Whether an image that states `standard` can be run by this build: same major version, a minor
/// version not newer than ours.
pub fn supports(standard: &str) -> bool {
    covers(STANDARD, standard)
}

/// Whether `version` has everything that `needed` has: same major version, a minor version not older.
/// False when one of them is no version.
pub fn covers(version: &str, needed: &str) -> bool {
    let parse = |text: &str| {
        let (major, minor) = text.split_once('.')?;
        Some((major.parse::<u32>().ok()?, minor.parse::<u32>().ok()?))
    };
    match (parse(version), parse(needed)) {
        (Some((major, minor)), Some((needed_major, needed_minor))) => {
            major == needed_major && minor >= needed_minor
        }
        _ => false,
    }
}
