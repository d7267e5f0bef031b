//! Runs kubectl against a cluster.

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::process::capture;

/// kubectl with a kubeconfig.
#[derive(Clone, Debug)]
pub struct Kubectl {
    /// The directory that contains `kubectl` and `helm`.
    pub programs: PathBuf,
    /// Path of the kubeconfig. `None` uses the user's default.
    pub kubeconfig: Option<PathBuf>,
}

impl Kubectl {
    /// Returns shell commands that export `KUBECONFIG` and `PATH` for the cluster.
    pub fn exports(&self) -> String {
        let kubeconfig = self.kubeconfig.iter();
        kubeconfig
            .map(|file| format!("export KUBECONFIG={}\n", file.display()))
            .chain([format!("export PATH={}:$PATH\n", self.programs.display())])
            .collect()
    }

    /// Returns environment variables that put `kubectl` and `helm` in `PATH` and select the
    /// cluster.
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        let mut path = self.programs.clone().into_os_string();
        path.push(":");
        path.push(env::var_os("PATH").unwrap_or_default());
        let mut variables = vec![("PATH", path)];
        if let Some(kubeconfig) = &self.kubeconfig {
            variables.push(("KUBECONFIG", kubeconfig.into()));
            // The cluster runs on this host, so a proxy could not reach it.
            variables.push(("NO_PROXY", "*".into()));
        }
        variables
    }

    /// Builds a kubectl command without running it.
    pub fn command<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Command {
        let mut command = Command::new(self.programs.join("kubectl"));
        command.envs(self.environment()).args(arguments);
        command
    }

    /// Runs kubectl and returns its standard output.
    ///
    /// # Errors
    /// kubectl cannot be started or fails.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        capture(&mut self.command(arguments))
    }

    /// Runs kubectl with `-o json` and parses the output.
    ///
    /// # Errors
    /// kubectl fails or prints invalid JSON.
    pub fn json(&self, arguments: &[&str]) -> Result<serde_json::Value> {
        let text = self.run(&[arguments, &["-o", "json"]].concat())?;
        serde_json::from_str(&text).context("read the output of kubectl")
    }

    /// Applies a file with manifests.
    ///
    /// # Errors
    /// `kubectl apply` fails.
    pub fn apply(&self, file: &Path) -> Result<()> {
        let apply = ["apply", "--server-side", "--force-conflicts", "-f"];
        capture(self.command(apply).arg(file)).map(drop)
    }
}
