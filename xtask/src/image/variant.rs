//! `NAME@VERSION`: the folder of an image, built for another version of its engine.

use std::fs;

use anyhow::Result;

use super::source::Source;
use super::store::Store;

/// Copies an image directory, replaces its engine version with `version`, and overlays
/// `test/versions/VERSION`.
///
/// # Errors
///
/// Fails if the image's files cannot be copied.
pub fn of(store: &Store, source: &Source, version: &str) -> Result<Source> {
    let own = &source.engine_version()?;
    let mut variant = source.clone();
    variant.name = format!("{}-{version}", source.name);
    let name = format!("variants/{}", variant.name);
    fs::remove_dir_all(store.subfolder(&name)?)?;
    variant.folder = store.subfolder(&name)?;
    let mut overlay = source.clone();
    overlay.folder = source.folder.join("test/versions").join(version);
    source.stage(&variant.folder)?;
    for file in variant.files()? {
        let path = variant.folder.join(file);
        if !path.is_symlink()
            && let Ok(text) = fs::read_to_string(&path)
        {
            fs::write(&path, text.replace(own, version))?;
        }
    }
    if overlay.folder.is_dir() {
        overlay.stage(&variant.folder)?;
    }
    // Give the variant a different digest even if the version is unchanged.
    fs::write(variant.folder.join("db/variant"), version)?;
    Ok(variant)
}
