//! Checks the formatting of image scripts: Python with ruff, and shell with shfmt.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use super::packages;
use super::process::{capture, run_attached};
use super::store::Store;

/// Version of ruff, which is installed from `PyPI` because Debian does not package it.
const RUFF: &str = "0.17.8";

/// Prints formatting differences, or applies them if `fix` is set.
///
/// # Errors
///
/// Fails if a formatter cannot run or finds unformatted code.
pub fn lint(store: &Store, fix: bool) -> Result<()> {
    packages::ensure(&[("shfmt", "shfmt"), ("pip3", "python3-pip")])?;
    let folders = ["images", "standard"].map(|folder| store.checkout().join(folder));
    let mut shell = Command::new("shfmt");
    shell.args(["-i", "2", "-ci", "-sr", if fix { "-w" } else { "-d" }]);
    let mut python = Command::new(ruff(store)?);
    python.args(["format", "--quiet", "--no-cache", "--line-length", "100"]);
    python.args((!fix).then_some("--diff"));
    for folder in &folders {
        python.args(scripts(folder)?);
    }
    // Run both formatters even if the first one fails.
    let outcomes = [shell.args(folders), &mut python].map(run_attached);
    let all: Result<()> = outcomes.into_iter().collect();
    all.context("scripts are not as `cargo xtask image lint --fix` formats them, or cannot be read")
}

/// Returns the path of the Python formatter `ruff`, and installs it into the cache if needed.
fn ruff(store: &Store) -> Result<PathBuf> {
    let folder = store.path(format!("ruff-{RUFF}"));
    let program = folder.join("bin/ruff");
    if !program.exists() {
        let mut install = Command::new("pip3");
        install.args(["install", "--quiet", "--no-deps", "--target"]);
        capture(install.arg(&folder).arg(format!("ruff=={RUFF}")))?;
    }
    Ok(program)
}

/// Finds Python files recursively, by extension or shebang.
fn scripts(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = vec![];
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_symlink() {
            continue;
        }
        if path.is_dir() {
            found.extend(scripts(&path)?);
        } else if let Ok(text) = fs::read_to_string(&path) {
            let first = text.lines().next().unwrap_or_default();
            let is_run = first.starts_with("#!") && first.contains("python");
            let is_named = path.extension().is_some_and(|extension| extension == "py");
            found.extend((is_run || is_named).then_some(path));
        }
    }
    Ok(found)
}
