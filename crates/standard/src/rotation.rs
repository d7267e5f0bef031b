//! Rotation of a cluster's own secrets, and of the keys between operator and agents (SPEC.md
//! §5.11).

use std::fmt::Write as _;

use ring::digest::{Context, SHA256};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// File names of the versions that a secret can have.
pub const VERSIONS: [&str; 3] = ["current", "next", "previous"];

/// How an engine switches from the old value of a secret to the new one (SPEC.md §5.11).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Method {
    /// The engine accepts both values during the rotation.
    Overlap,
    /// The engine accepts only one value at a time.
    Cutover,
}

/// The step of a credential rotation that members must apply and confirm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RotationView {
    /// The phase of the credential rotation, passed to the `rotate-secret` verb as `params.phase`.
    /// Absent while only the agents' keys change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Names of the secrets being rotated.
    pub names: Vec<String>,
    /// The [`digest`] of the secret files that a member must have received before it applies this
    /// credential rotation step.
    pub digest: String,
}

/// The result of applying a credential rotation step ([`RotationView`]) on a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedRotation {
    /// Identifies the credential rotation step that was applied. See [`RotationView::digest`].
    pub digest: String,
    /// Why the image's `rotate-secret` verb has not succeeded. Absent on success.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Returns the SHA-256 of the agents' CA bundle and the named secrets, in lowercase hex. `read`
/// returns a secret's value by name and version.
pub fn digest(
    ca_bundle: &[u8],
    names: &[String],
    read: impl Fn(&str, &str) -> Option<Vec<u8>>,
) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(ca_bundle);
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
