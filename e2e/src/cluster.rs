//! The cluster under test, as `cargo xtask e2e` gives it by environment.

use anyhow::{Context as _, Result, bail};
use std::io::Write as _;
use std::process::{Command, Stdio, id};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;

use crate::kubectl::Kubectl;
use crate::profile::Profile;

/// Environment variable with the name of the local cluster under test; set by `cargo xtask e2e`.
pub const CLUSTER: &str = "BACKLOT_E2E_CLUSTER";
/// Environment variable with the program that builds images and gives them to that cluster.
pub const XTASK: &str = "BACKLOT_E2E_XTASK";
/// Environment variable with the types to test, separated by commas.
pub const TYPES: &str = "BACKLOT_E2E_TYPES";

/// A namespace of a test's own on the cluster under test.
pub struct Scene {
    /// kubectl in that namespace.
    pub kubectl: Kubectl,
    /// Name of the local cluster.
    pub cluster: String,
}

/// Makes a namespace for a test; `None`, said aloud, when there is no cluster to test on.
///
/// # Errors
/// When the namespace cannot be made.
pub fn scene(name: &str) -> Result<Option<Scene>> {
    let Ok(cluster) = std::env::var(CLUSTER) else {
        println!("skipped: {CLUSTER} is not set; run `cargo xtask e2e`");
        return Ok(None);
    };
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let kubectl = Kubectl::new(format!(
        "{name}-{}",
        seconds % 100_000 + u64::from(id() % 7)
    ));
    kubectl.make_namespace()?;
    Ok(Some(Scene { kubectl, cluster }))
}

/// The types to test.
///
/// # Errors
/// When a profile cannot be read.
pub fn profiles() -> Result<Vec<Profile>> {
    let chosen = std::env::var(TYPES).unwrap_or_default();
    chosen
        .split(',')
        .filter(|name| !name.is_empty())
        .map(Profile::read)
        .collect()
}

impl Scene {
    /// The checkout's image of this name, built, on every node, pinned by digest.
    ///
    /// # Errors
    /// When it cannot be built or loaded.
    pub fn image(&self, name: &str) -> Result<String> {
        xtask(&["image", "load", name, "--cluster", &self.cluster])
    }

    /// Makes a class with two versions of a type, `old` and `new`, and answers its name. It goes with the namespace.
    ///
    /// # Errors
    /// When an image cannot be built or loaded.
    pub fn class_with_two_versions(&self, profile: &Profile) -> Result<String> {
        let (class, own) = (&profile.class, &profile.offers.version);
        let other = |version| self.image(&format!("{class}@{version}"));
        let (old, new) = match &profile.upgrade {
            Some([old, new]) if new == own => (other(old)?, self.image(class)?),
            Some([_, new]) => (self.image(class)?, other(new)?),
            None => (self.image(class)?, other(own)?),
        };
        let namespace = self
            .kubectl
            .get("namespace", &self.kubectl.namespace)?
            .context("no namespace")?;
        let (name, uid) = (
            &namespace["metadata"]["name"],
            &namespace["metadata"]["uid"],
        );
        let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": name, "uid": uid});
        let name = format!("{class}-{}", self.kubectl.namespace);
        let object = json!({
            "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseClass",
            "metadata": {"name": name, "ownerReferences": [owner]},
            "spec": {"versions": [{"version": "old", "image": old, "deprecated": true}, {"version": "new", "image": new}]},
        });
        self.kubectl.apply(&object.to_string())?;
        Ok(name)
    }

    /// Ends everything on a node at once and cuts its network, as a power cut would.
    ///
    /// # Errors
    /// When that fails.
    pub fn kill_node(&self, node: &str) -> Result<()> {
        self.nodes("kill-node", node)
    }

    /// Starts a killed node again.
    ///
    /// # Errors
    /// When it does not start.
    pub fn restore_node(&self, node: &str) -> Result<()> {
        self.nodes("restore-node", node)
    }

    /// Cuts a node off from the network; its processes go on.
    ///
    /// # Errors
    /// When that fails.
    pub fn partition(&self, node: &str) -> Result<()> {
        self.nodes("partition", node)
    }

    /// Connects a node again.
    ///
    /// # Errors
    /// When that fails.
    pub fn heal(&self, node: &str) -> Result<()> {
        self.nodes("heal", node)
    }

    /// Does something while the API server answers nobody.
    ///
    /// # Errors
    /// When that fails, or the API server cannot be stopped or started.
    pub fn without_api_server(&self, act: impl FnOnce() -> Result<()>) -> Result<()> {
        let cluster = |command| xtask(&["cluster", "--name", &self.cluster, command]).map(drop);
        cluster("pause-api")?;
        let outcome = act();
        cluster("resume-api")?;
        outcome
    }

    fn nodes(&self, command: &str, node: &str) -> Result<()> {
        xtask(&["cluster", "--name", &self.cluster, command, node]).map(drop)
    }

    /// Deletes the namespace with everything in it, volumes included. Called only when the test has
    /// passed: after a failure the databases are left for a look.
    ///
    /// # Errors
    /// When it is not gone within some minutes.
    pub fn clean_up(&self) -> Result<()> {
        self.kubectl.remove_namespace()
    }
}

/// Runs a developer command.
pub fn xtask(arguments: &[&str]) -> Result<String> {
    run("xtask", arguments, "")
}

/// Runs the command line on the cluster under test, and answers what it prints.
pub fn backlot(arguments: &[&str]) -> Result<String> {
    backlot_with(arguments, "")
}

/// The same with this on standard input. An error tells the exit code, and all that was printed.
pub fn backlot_with(arguments: &[&str], input: &str) -> Result<String> {
    run("backlot", arguments, input)
}

/// A program of this checkout, for a test or for `xtask` itself: it lies beside that.
pub fn program(name: &str) -> Result<std::path::PathBuf> {
    let xtask = std::env::var_os(XTASK).map_or_else(std::env::current_exe, |it| Ok(it.into()))?;
    Ok(xtask.with_file_name(name))
}

fn run(name: &str, arguments: &[&str], input: &str) -> Result<String> {
    let mut command = Command::new(program(name)?);
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    child
        .stdin
        .take()
        .context("no input")?
        .write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let said = [output.stdout, output.stderr].concat();
        bail!(
            "{name} {}: {}: {}",
            arguments.join(" "),
            output.status,
            String::from_utf8_lossy(&said).trim()
        );
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
