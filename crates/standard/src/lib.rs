//! Rust types for the Database Image Standard.
//!
//! This crate is the contract between database images (through the generated JSON Schemas), the
//! agent that runs their verbs, and the operator. It performs no IO, reads no clock and names no
//! database engine. The normative text is `standard/SPEC.md`.
//!
//! # Examples
//!
//! ```
//! use backlot_standard::result::Exit;
//! use backlot_standard::verb::Verb;
//!
//! assert!(backlot_standard::supports("0.2"));
//! assert_eq!(Verb::from_name("post-start"), Some(Verb::PostStart));
//! assert_eq!(Exit::from_code(Some(10)), Exit::Pending);
//! ```

pub mod accounts;
pub mod backup;
pub mod binding;
pub mod block_reason;
pub mod changes;
pub mod config;
pub mod environment;
pub mod import;
pub mod layout;
pub mod link;
pub mod log_event;
pub mod manifest;
pub mod metrics;
pub mod objects;
pub mod operation;
pub mod pass_through;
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
/// `manifest.standard` (SPEC.md §12).
pub const STANDARD: &str = "0.13";

/// Whether this build can run an image that declares the version `standard`. The major version must
/// match [`STANDARD`], and the minor version must not be newer.
pub fn supports(standard: &str) -> bool {
    covers(STANDARD, standard)
}

/// Whether `version` includes all features of `needed`: the same major version, and the same or a
/// newer minor version. Returns `false` if either is not of the form `major.minor`.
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
