//! The version table of a database image, `images/NAME/versions.yaml` (ADR 49).

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

/// Name of the table in an image's folder.
pub const FILE: &str = "versions.yaml";

/// One engine version that an image's folder can build.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Version {
    /// Name of the version in the DatabaseClass, usually the release line.
    pub version: String,
    /// Support tier: `Stable`, `Preview` or `Untested`.
    pub tier: String,
    /// The vendor's image, which users can pass as the build argument `ENGINE_IMAGE`.
    #[serde(default)]
    pub vendor_image: Option<String>,
    /// Whether the Containerfile's own engine is fit only for tests. Published images are then
    /// built on `vendor_image`.
    #[serde(default)]
    pub fixture: bool,
    /// Build arguments of the Containerfile.
    #[serde(default)]
    pub args: BTreeMap<String, String>,
}

/// Reads the table in `folder`, oldest version first. The last version is the default. Returns an
/// empty list if the folder has no table.
///
/// # Errors
///
/// Fails if the table is unreadable, invalid or empty.
pub fn read(folder: &Path) -> Result<Vec<Version>> {
    let path = folder.join(FILE);
    if !path.is_file() {
        return Ok(vec![]);
    }
    let context = || format!("cannot read {}", path.display());
    let text = std::fs::read_to_string(&path).with_context(context)?;
    let versions: Vec<Version> = serde_norway::from_str(&text).with_context(context)?;
    ensure!(!versions.is_empty(), "{} lists no version", path.display());
    Ok(versions)
}
