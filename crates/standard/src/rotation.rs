//! Rotation of a cluster's own secrets, and of the keys between operator and agents (SPEC §5.11).

use std::fmt::Write as _;

use ring::digest::{Context, SHA256};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The files that a secret may have.
pub const VERSIONS: [&str; 3] = ["current", "next", "previous"];

/// How an engine gets from one value of a secret to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Method {
    /// It takes both for a while.
    Overlap,
    /// It takes one, and then the other.
    Cutover,
}

/// What members are to confirm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RotationView {
    /// `params.phase` of `rotate-secret`; absent while only the agents' keys change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// The secrets that change.
    pub names: Vec<String>,
    /// [`digest`] of the files that a member must have first.
    pub digest: String,
}

/// What a member has done about a [`RotationView`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedRotation {
    /// Its digest.
    pub digest: String,
    /// Why `rotate-secret` is not done; absent when it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// SHA-256, in lower case hex, of whom agents trust and of these secrets, which `read` gives by name and version.
pub fn digest(
    authorities: &[u8],
    names: &[String],
    read: impl Fn(&str, &str) -> Option<Vec<u8>>,
) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(authorities);
    for (name, version) in names.iter().flat_map(|name| VERSIONS.map(|it| (name, it))) {
        hash.update(format!("\0{name}/{version}\0").as_bytes());
        hash.update(&read(name, version).unwrap_or_default());
    }
    let bytes = hash.finish();
    bytes.as_ref().iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
