//! A container engine that is isolated from the host's configuration.
//!
//! It uses its own storage, runtime files, registry list and signature policy, and never contacts a
//! registry.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};
use backlot_dev_cluster::packages;
use sha2::{Digest, Sha256};

use super::archive::Built;
use super::process;
use super::store::{self, Store};

/// Uses `runc`, because crun fails on hosts with cgroup v1. The ulimits let containers start where
/// the process cannot raise its own limits.
const CONTAINERS_CONF: &str = r#"[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
runtime = "runc"
events_logger = "none"
[network]
network_backend = "netavark"
network_config_dir = "@FOLDER@/networks"
"#;
const STORAGE_CONF: &str =
    "[storage]\ndriver = \"overlay\"\ngraphroot = \"@STORE@\"\nrunroot = \"@RUN@/run\"\n";
const REGISTRIES_CONF: &str =
    "unqualified-search-registries = [\"docker.io\"]\nshort-name-mode = \"disabled\"\n";
/// A Podman signature policy that accepts unsigned images. All images are built locally, so there
/// are no signatures to verify.
const POLICY_JSON: &str = r#"{"default": [{"type": "insecureAcceptAnything"}]}"#;

/// The container engine (Podman), configured to use the project's own image store.
pub struct Engine {
    wrapper: PathBuf,
    policy: PathBuf,
}

impl Engine {
    /// Installs the engine where it is absent, and writes its configuration.
    ///
    /// # Errors
    ///
    /// Fails if the container engine cannot be set up or its command fails.
    pub fn ready(store: &Store) -> Result<Self> {
        let _lock = store.lock("engine")?;
        packages::ensure_for("images")?;
        let folder = store.subfolder("engine")?;
        fs::create_dir_all(folder.join("networks"))?;
        let file = |name: &str| folder.join(name);
        let containers_conf = CONTAINERS_CONF.replace("@FOLDER@", &folder.to_string_lossy());
        store::write(&file("containers.conf"), containers_conf.as_bytes(), 0o644)?;
        let storage_conf = STORAGE_CONF.replace("@STORE@", &store.path("store").to_string_lossy());
        let storage_conf = storage_conf.replace("@RUN@", &run_folder(store));
        store::write(&file("storage.conf"), storage_conf.as_bytes(), 0o644)?;
        store::write(&file("registries.conf"), REGISTRIES_CONF.as_bytes(), 0o644)?;
        store::write(&file("policy.json"), POLICY_JSON.as_bytes(), 0o644)?;
        let engine = Self {
            wrapper: file("podman"),
            policy: file("policy.json"),
        };
        store::write(&engine.wrapper, wrapper(store).as_bytes(), 0o755)?;
        Ok(engine)
    }

    /// A command of the engine.
    pub fn command(&self, subcommand: &[&str]) -> Command {
        let mut command = Command::new(&self.wrapper);
        command.args(subcommand);
        command
    }

    /// As [`Engine::command`], for those subcommands that check signatures.
    pub fn command_with_policy(&self, subcommand: &[&str]) -> Command {
        let mut command = self.command(subcommand);
        command.arg("--signature-policy").arg(&self.policy);
        command
    }

    /// `podman build` without a registry. It uses the host's network, as there may be no bridge.
    pub fn build_command(&self) -> Command {
        self.command_with_policy(&[
            "build",
            "--isolation=chroot",
            "--network=host",
            "--pull=never",
        ])
    }

    /// Whether the store has the image `reference`.
    ///
    /// # Errors
    ///
    /// Fails if the container engine cannot be set up or its command fails.
    pub fn has(&self, reference: &str) -> Result<bool> {
        let mut exists = self.command(&["image", "exists", reference]);
        match exists.status()?.code() {
            Some(0) => Ok(true),
            Some(1) => Ok(false),
            _ => bail!(
                "cannot look for {reference} in the image store: {} images",
                self.wrapper.display()
            ),
        }
    }

    /// Loads a built image into the store if it is missing, for example because the store was
    /// recreated.
    ///
    /// # Errors
    ///
    /// Fails if the container engine cannot be set up or its command fails.
    pub fn give(&self, built: &Built) -> Result<()> {
        let by_content = built.by_content();
        if !self.has(&by_content)? {
            process::capture(
                self.command_with_policy(&["load", "--quiet", "--input"])
                    .arg(&built.archive),
            )?;
            process::capture(&mut self.command(&["tag", &built.reference, &by_content]))?;
        }
        Ok(())
    }

    /// One field of an image, given as a template.
    ///
    /// # Errors
    ///
    /// Fails if the container engine cannot be set up or its command fails.
    pub fn inspect(&self, reference: &str, template: &str) -> Result<String> {
        let shown = process::capture(
            &mut self.command(&["image", "inspect", "--format", template, reference]),
        )
        .with_context(|| format!("cannot read {template} of the image {reference}"))?;
        Ok(shown.trim().to_owned())
    }

    /// Runs a command of the engine on this terminal.
    ///
    /// # Errors
    ///
    /// Fails if the container engine cannot be set up or its command fails.
    pub fn interactive(&self, arguments: &[String]) -> Result<()> {
        process::run_attached(self.command(&[]).args(arguments))
    }
}

/// Returns the directory for runtime files. It must be short enough for socket paths and be cleared
/// on reboot.
fn run_folder(store: &Store) -> String {
    let hash = format!(
        "{:x}",
        Sha256::digest(store.path("").as_os_str().as_encoded_bytes())
    );
    format!("/run/backlot-images/{}", &hash[..8])
}

/// Returns a wrapper script, so that test scripts and developers can use the same store.
fn wrapper(store: &Store) -> String {
    let run = run_folder(store);
    format!(
        "#!/bin/sh\n# The container engine on the project's own image store.\nexport CONTAINERS_CONF='{0}/containers.conf' \
         CONTAINERS_STORAGE_CONF='{0}/storage.conf' CONTAINERS_REGISTRIES_CONF='{0}/registries.conf'\n\
         exec podman --root '{1}' --runroot '{run}/run' --tmpdir '{run}/tmp' \"$@\"\n",
        store.path("engine").display(),
        store.path("store").display(),
    )
}
