//! Runs the scripts of `e2e/browser`, which drive the machine's Chromium.

use std::fs;
use std::process::Command;

use anyhow::Result;
use backlot_dev_cluster::process::run_attached;
use backlot_dev_cluster::{cache, packages};
use serde_json::Value;

use crate::profile::checkout;

/// Runs a script with `given` in the environment variable `GIVEN`. Screenshots are saved to
/// `screenshots` in the cache.
///
/// # Errors
///
/// Fails if a dependency cannot be installed or the script fails.
pub fn run(script: &str, given: &Value) -> Result<()> {
    packages::ensure(&[("chromium", "chromium")])?;
    let (source, tools) = (
        checkout().join("e2e/browser"),
        cache()?.join("tools/browser"),
    );
    fs::create_dir_all(&tools)?;
    fs::copy(source.join("package.json"), tools.join("package.json"))?;
    run_attached(
        Command::new("npm")
            .args(["install", "--silent", "--ignore-scripts"])
            .current_dir(&tools),
    )?;
    let mut node = Command::new("node");
    node.env("NODE_PATH", tools.join("node_modules"))
        .env("SCREENSHOTS", cache()?.join("screenshots"));
    run_attached(
        node.env("GIVEN", given.to_string())
            .env("NO_PROXY", "*")
            .arg(source.join(script)),
    )
}
