//! The cluster under test, which `cargo xtask e2e` passes in environment variables.

use anyhow::{Context as _, Result, bail};
use std::io::Write as _;
use std::process::{Command, Stdio, id};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;

use crate::kubectl::Kubectl;
use crate::profile::Profile;

/// Environment variable with the name of the local cluster under test; set by `cargo xtask e2e`.
pub const CLUSTER: &str = "BACKLOT_E2E_CLUSTER";
/// Environment variable with the path of `xtask`, which builds images and loads them into the
/// cluster.
pub const XTASK: &str = "BACKLOT_E2E_XTASK";
/// Environment variable with the types to test, separated by commas.
pub const TYPES: &str = "BACKLOT_E2E_TYPES";

/// A dedicated namespace for one test on the cluster under test.
pub struct Fixture {
    /// kubectl in that namespace.
    pub kubectl: Kubectl,
    /// Name of the local cluster.
    pub cluster: String,
}

/// Creates a namespace for a test. Prints a notice and returns `None` if no cluster is configured.
///
/// # Errors
///
/// Fails if the namespace cannot be created.
pub fn fixture(name: &str) -> Result<Option<Fixture>> {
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
    Ok(Some(Fixture { kubectl, cluster }))
}

/// Returns the profiles of the database types under test.
///
/// # Errors
///
/// Fails if a profile cannot be read.
pub fn profiles() -> Result<Vec<Profile>> {
    let chosen = std::env::var(TYPES).unwrap_or_default();
    chosen
        .split(',')
        .filter(|name| !name.is_empty())
        .map(Profile::read)
        .collect()
}

impl Fixture {
    /// Builds the image `name`, loads it into every node and returns its reference pinned by
    /// digest.
    ///
    /// # Errors
    ///
    /// Fails if the image cannot be built or loaded.
    pub fn image(&self, name: &str) -> Result<String> {
        xtask(&["image", "load", name, "--cluster", &self.cluster])
    }

    /// Creates a DatabaseClass with the versions `old` and `new`, and returns its name. The class
    /// is deleted with the namespace.
    ///
    /// # Errors
    ///
    /// Fails if an image cannot be built or loaded, or the class cannot be created.
    pub fn class_with_two_versions(&self, profile: &Profile) -> Result<String> {
        let class = &profile.class;
        let build = |version: &str| self.image(&format!("{class}@{version}"));
        let (old, new) = match &profile.upgrade {
            Some([old, new]) => (build(old)?, build(new)?),
            None => (self.image(class)?, build("rebuild")?),
        };
        let old = json!({"version": "old", "image": old, "deprecated": true});
        self.create_class(class, &[old, json!({"version": "new", "image": new})])
    }

    /// Creates a DatabaseClass with one row of an image's version table, and returns its name. The
    /// class is deleted with the namespace.
    ///
    /// # Errors
    ///
    /// Fails if the image cannot be built or loaded, or the class cannot be created.
    pub fn class_with_version(&self, profile: &Profile, version: &str) -> Result<String> {
        let image = self.image(&format!("{}@{version}", profile.class))?;
        let row = json!({"version": version, "image": image});
        self.create_class(&profile.class, &[row])
    }

    fn create_class(&self, class: &str, versions: &[serde_json::Value]) -> Result<String> {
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
            "spec": {"versions": versions},
        });
        self.kubectl.apply(&object.to_string())?;
        Ok(name)
    }

    /// Simulates a power loss: kills all processes of a node and disconnects its network.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started or exits with an error.
    pub fn kill_node(&self, node: &str) -> Result<()> {
        self.nodes("kill-node", node)
    }

    /// Restarts a killed node.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started or exits with an error.
    pub fn restore_node(&self, node: &str) -> Result<()> {
        self.nodes("restore-node", node)
    }

    /// Disconnects a node from the network. Its processes keep running.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started or exits with an error.
    pub fn partition(&self, node: &str) -> Result<()> {
        self.nodes("partition", node)
    }

    /// Reconnects a partitioned node.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started or exits with an error.
    pub fn heal(&self, node: &str) -> Result<()> {
        self.nodes("heal", node)
    }

    /// Runs `action` while the API server is paused.
    ///
    /// # Errors
    ///
    /// Fails if `action` fails, or the API server cannot be paused or resumed.
    pub fn without_api_server(&self, action: impl FnOnce() -> Result<()>) -> Result<()> {
        let cluster = |command| xtask(&["cluster", "--name", &self.cluster, command]).map(drop);
        cluster("pause-api")?;
        let outcome = action();
        cluster("resume-api")?;
        outcome
    }

    fn nodes(&self, command: &str, node: &str) -> Result<()> {
        xtask(&["cluster", "--name", &self.cluster, command, node]).map(drop)
    }

    /// Deletes the namespace, including all volumes. Tests call this only after they pass, so that
    /// a failure can be inspected.
    ///
    /// # Errors
    ///
    /// Fails if the deletion fails or times out.
    pub fn clean_up(&self) -> Result<()> {
        self.kubectl.remove_namespace()
    }
}

/// Runs an `xtask` command and returns its output.
///
/// # Errors
///
/// Fails if the command cannot be started or exits with an error.
pub fn xtask(arguments: &[&str]) -> Result<String> {
    run("xtask", arguments, "")
}

/// Runs the `backlot` CLI against the cluster under test and returns its output.
///
/// # Errors
///
/// Fails if the command cannot be started or exits with an error.
pub fn backlot(arguments: &[&str]) -> Result<String> {
    backlot_with(arguments, "")
}

/// Like [`backlot`], with `input` on standard input.
///
/// # Errors
///
/// Fails if the command fails. The error contains the exit status and all output.
pub fn backlot_with(arguments: &[&str], input: &str) -> Result<String> {
    run("backlot", arguments, input)
}

/// Returns the path of a workspace binary in the directory of `xtask`.
///
/// # Errors
///
/// Fails if the path of the current executable is unknown.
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
        let printed = [output.stdout, output.stderr].concat();
        bail!(
            "{name} {}: {}: {}",
            arguments.join(" "),
            output.status,
            String::from_utf8_lossy(&printed).trim()
        );
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
