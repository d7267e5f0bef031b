//! A new user's environment: no root, a checkout, rootless podman, a registry and an empty cluster.
//!
//! Two things are prepared, so that tests need neither a public registry nor a second compilation:
//! podman has the Debian base image, and `make` uses binaries that are already built.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result};
use backlot_dev_cluster::process::capture;
use backlot_dev_cluster::{Layout, Options, down, packages, up};
use tempfile::TempDir;

use crate::cluster::{XTASK, program, xtask};
use crate::kubectl::Kubectl;
use crate::profile::checkout;
use crate::registry::{self, Registry};

/// The version of cosign that is tested, and that `make sign` installs.
pub const COSIGN_VERSION: &str = "3.0.4";

/// Runs `$1` as `nobody`. The subordinate IDs for rootless podman exist only in this mount
/// namespace.
const AS_NOBODY: &str = r#"
    mount --bind "$HOME/subordinate-ids" /etc/subuid
    mount --bind "$HOME/subordinate-ids" /etc/subgid
    exec setpriv --reuid=nobody --regid=nogroup --clear-groups bash -euo pipefail -c "$1"
"#;

/// A shell script that populates the home directory `$1` from the checkout, and makes image builds
/// trust this machine's CAs.
const POPULATE_HOME: &str = r#"
    mkdir -p "$1/backlot" "$1/run" "$1/.config/containers"
    git ls-files -z --cached --others --exclude-standard |
        tar --create --null --ignore-failed-read --files-from=- | tar --extract --directory="$1/backlot"
    echo nobody:2000000:65536 >"$1/subordinate-ids"
    echo /usr/local/share/ca-certificates >"$1/.config/containers/mounts.conf"
    printf '[storage]\ndriver = "overlay"\n' >"$1/.config/containers/storage.conf"
    printf '[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "none"\n' >"$1/.config/containers/containers.conf"
    chown -R nobody:nogroup "$1"
"#;

/// The user's environment.
pub struct Workstation {
    /// The cluster in the user's kubeconfig.
    pub cluster: Layout,
    /// The registry. The user is not logged in yet.
    pub registry: Registry,
    home: TempDir,
}

/// Runs `test` with a new cluster, which is removed afterwards. Skips it outside the e2e runner.
///
/// # Errors
///
/// Fails if a command or file operation fails.
pub fn with_workstation(name: &str, test: impl FnOnce(&Workstation) -> Result<()>) -> Result<()> {
    if std::env::var_os(XTASK).is_none() {
        println!("skipped: {XTASK} is not set; run `make qualify`");
        return Ok(());
    }
    // `xtask` removes the cluster that it names if the test is killed.
    let cluster = Layout::new(
        std::env::var(crate::cluster::CLUSTER)
            .as_deref()
            .unwrap_or(name),
    )?;
    // An interrupted run may have left one.
    down(&cluster)?;
    let outcome = Workstation::new(&cluster).and_then(|workstation| {
        test(&workstation).inspect_err(|_| {
            for kinds in [
                "events",
                "pods",
                "databaseclasses,databases,databasebackups",
            ] {
                let _ = workstation
                    .kubectl("default")
                    .command(&["get", kinds, "-A"])
                    .status();
            }
        })
    });
    outcome.and(down(&cluster))
}

impl Workstation {
    fn new(cluster: &Layout) -> Result<Self> {
        packages::ensure(&[("newuidmap", "uidmap")])?;
        let home = tempfile::tempdir()?;
        xtask(&["image", "export-inputs", &home.path().to_string_lossy()])?;
        up(cluster, Options::default())?;
        let workstation = Self {
            cluster: cluster.clone(),
            registry: Registry::start(cluster)?,
            home,
        };
        let home = workstation.home.path();
        for file in [
            program("xtask")?,
            cluster.program("kubectl"),
            cluster.program("helm"),
        ] {
            workstation.add_program(&file)?;
        }
        fs::copy(&workstation.registry.certificate, home.join("ca.crt"))?;
        let kubeconfig = workstation
            .kubectl("default")
            .run(&["config", "view", "--flatten"])?;
        fs::write(home.join("kubeconfig"), kubeconfig)?;
        let mut populate = Command::new("bash");
        populate.args(["-euo", "pipefail", "-c", POPULATE_HOME, "bash"]);
        capture(populate.arg(home).current_dir(checkout()))?;
        workstation.shell("test $(id -u) != 0 && podman load --input ~/base.tar")?;
        Ok(workstation)
    }

    /// Copies a program into the user's `PATH`.
    ///
    /// # Errors
    ///
    /// Fails if a command or file operation fails.
    pub fn add_program(&self, file: &Path) -> Result<()> {
        let name = file.file_name().context("the program has no file name")?;
        fs::copy(file, self.home.path().join("bin").join(name))
            .with_context(|| format!("cannot copy {}", file.display()))?;
        Ok(())
    }

    /// The user's own copy of the checkout.
    pub fn checkout(&self) -> PathBuf {
        self.home.path().join("backlot")
    }

    /// kubectl in a namespace of the cluster.
    pub fn kubectl(&self, namespace: &str) -> Kubectl {
        Kubectl::with(self.cluster.environment(), namespace)
    }

    /// Runs shell commands as the user, in the checkout, and returns their output.
    ///
    /// # Errors
    ///
    /// Fails if a command or file operation fails.
    pub fn shell(&self, commands: &str) -> Result<String> {
        let (home, host) = (self.home.path(), &self.registry.host);
        let mut shell = Command::new("unshare");
        shell
            .args(["--mount", "sh", "-ec", AS_NOBODY, "sh", commands])
            .current_dir(self.checkout())
            .env_clear()
            .env("HOME", home)
            .env("PATH", format!("{}/bin:/usr/bin:/bin", home.display()))
            .env("XDG_RUNTIME_DIR", home.join("run"))
            .env("KUBECONFIG", home.join("kubeconfig"))
            .env("SSL_CERT_FILE", home.join("ca.crt"))
            // Without a login session, the user has no cgroup in which to start containers.
            .env("BUILDAH_ISOLATION", "chroot")
            .env("CONTAINER_ENGINE", "podman")
            .env("XTASK", "xtask")
            .env("BACKLOT_BINARIES", home.join("bin"))
            .env("BACKLOT_CHECKOUT", self.checkout())
            .env("REGISTRY_HOST", host)
            .env("REGISTRY", format!("{host}/backlot"))
            .env("REGISTRY_USER", registry::USER)
            .env("REGISTRY_PASSWORD", registry::PASSWORD);
        println!("$ {}", commands.trim());
        let start = Instant::now();
        let printed = capture(&mut shell)?;
        println!("{printed}({:.0?})", start.elapsed());
        Ok(printed)
    }
}

impl Drop for Workstation {
    fn drop(&mut self) {
        // Stops the process that keeps podman's user namespace alive.
        let _ = self.shell("podman system migrate");
    }
}
