//! `NAME@VERSION`: the folder of an image, built for another version of its engine.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::source::Source;
use super::store::Store;

/// A copy of the folder with `version` in the place of its own, and the files of `test/versions/VERSION` over it.
pub fn of(store: &Store, source: &Source, version: &str) -> Result<Source> {
    let own = &source.engine_version()?;
    let mut variant = source.clone();
    variant.name = format!("{}-{version}", source.name);
    let name = format!("variants/{}", variant.name);
    fs::remove_dir_all(store.subfolder(&name)?)?;
    variant.folder = store.subfolder(&name)?;
    let mut overlay = source.clone();
    overlay.folder = source.folder.join("test/versions").join(version);
    for file in source.files()? {
        copy(
            &source.folder.join(&file),
            &variant.folder.join(&file),
            |text| text.replace(own, version),
        )?;
    }
    if overlay.folder.is_dir() {
        for file in overlay.files()? {
            copy(
                &overlay.folder.join(&file),
                &variant.folder.join(&file),
                |text| text,
            )?;
        }
    }
    // So that it is another image also with the same version.
    fs::write(variant.folder.join("db/variant"), version)?;
    Ok(variant)
}

fn copy(from: &Path, to: &Path, change: impl Fn(String) -> String) -> Result<()> {
    fs::create_dir_all(to.parent().context("a file has a folder")?)?;
    if let Ok(target) = fs::read_link(from) {
        return Ok(std::os::unix::fs::symlink(target, to)?);
    }
    fs::copy(from, to)?;
    if let Ok(text) = fs::read_to_string(from) {
        fs::write(to, change(text))?;
    }
    Ok(())
}
