//! Builds the workspace's binaries for container images.
//!
//! They are statically linked (`.cargo/config.toml`), so they run in an empty image and beside any
//! engine's libraries. Tests and the demo reuse the unoptimized build of the unit tests. Releases
//! and benchmarks use the release profile, as does any command run with `BACKLOT_PROFILE=release`.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use serde_json::Value;

use super::process;
use crate::cargo::cargo;

static RELEASE: AtomicBool = AtomicBool::new(false);

/// Makes every later build of this process an optimized one.
pub fn use_release_profile() {
    RELEASE.store(true, Ordering::Relaxed);
}

/// Name of the Cargo profile that images are built with.
pub fn profile() -> String {
    if RELEASE.load(Ordering::Relaxed) {
        return "release".to_owned();
    }
    std::env::var("BACKLOT_PROFILE").unwrap_or_else(|_| "dev".to_owned())
}

/// Builds `names` and returns the files, in the same order.
///
/// # Errors
///
/// Fails if Cargo does not produce every binary.
pub fn build(names: &[String]) -> Result<Vec<PathBuf>> {
    build_with(names, |_| ())
}

/// Like [`build`], but `change` can add to the Cargo command.
///
/// # Errors
///
/// Fails if Cargo does not produce every binary.
pub fn build_with(names: &[String], change: impl FnOnce(&mut Command)) -> Result<Vec<PathBuf>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let profile = profile();
    eprintln!("compiling {} ({profile} profile)", names.join(", "));
    let mut cargo = cargo();
    cargo.args(["build", "--quiet", "--locked", "--profile", &profile]);
    cargo.arg("--message-format=json-render-diagnostics");
    // Either variable would replace the configured flags and produce dynamically linked binaries.
    cargo.env_remove("RUSTFLAGS");
    cargo.env_remove("CARGO_ENCODED_RUSTFLAGS");
    for name in names {
        cargo.args(["--bin", name]);
    }
    change(&mut cargo);
    let messages: Vec<Value> = process::capture(&mut cargo)?
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?;
    let executable = |name: &String| {
        let mut artifacts = messages.iter().filter(|it| it["target"]["name"] == **name);
        let path = artifacts.find_map(|artifact| artifact["executable"].as_str());
        path.map(PathBuf::from)
            .with_context(|| format!("Cargo built no binary named {name}"))
    };
    names.iter().map(executable).collect()
}
