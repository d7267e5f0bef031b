//! Starts a local console, and runs the scripts of `e2e/browser`, which drive the machine's Chromium.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use backlot_dev_cluster::process::run_attached;
use backlot_dev_cluster::{cache, packages};
use serde_json::Value;

use crate::profile::checkout;

/// A running `backlot ui`. Dropping it stops the process.
pub struct LocalConsole {
    process: Child,
    /// The address that signs a browser in.
    pub sign_in: String,
}

impl LocalConsole {
    /// Adds `ui` to a `backlot` command, and starts it.
    ///
    /// # Errors
    ///
    /// Fails if the command exits without printing an address.
    pub fn start(backlot: &mut Command) -> Result<Self> {
        let process = backlot
            .args(["ui", "--no-browser"])
            .stdout(Stdio::piped())
            .spawn()?;
        let mut console = Self {
            process,
            sign_in: String::new(),
        };
        let output = console.process.stdout.as_mut().context("no output")?;
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        console.sign_in = lines
            .find(|it| it.starts_with("http"))
            .context("`backlot ui` failed")?;
        Ok(console)
    }

    /// Returns the scheme, host and port.
    pub fn origin(&self) -> &str {
        self.sign_in.split("/sign-in").next().unwrap_or_default()
    }
}

impl Drop for LocalConsole {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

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
