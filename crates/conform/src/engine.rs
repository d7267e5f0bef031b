//! Wraps the command line of podman, docker or nerdctl.
//!
//! Invariant: options that are specific to one container engine appear only in this module.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

/// Label on every container and network that a conformance run creates.
pub const LABEL: &str = "dev.backlot.conform";
/// Container engines, in the order in which they are tried.
const SUPPORTED: &[&str] = &["podman", "docker", "nerdctl"];

/// A working container engine.
#[derive(Clone, Debug)]
pub struct Engine {
    program: PathBuf,
}

impl Engine {
    /// Uses `choice` (a name or path), or else the first of podman, docker and nerdctl that works.
    ///
    /// # Errors
    ///
    /// Fails if the `version` command fails for every candidate.
    pub fn find(choice: Option<&Path>) -> Result<Self> {
        let is_available = |program: &Path| {
            let outcome = Command::new(program)
                .arg("version")
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
            outcome.is_ok_and(|status| status.success())
        };
        if let Some(program) = choice {
            if is_available(program) {
                let is_path = program.components().count() > 1;
                let program = if is_path {
                    std::path::absolute(program)?
                } else {
                    program.to_owned()
                };
                return Ok(Self { program });
            }
            bail!(
                "--engine {}: `{0} version` failed. Check that the container engine is installed \
                 and running",
                program.display()
            );
        }
        let found = SUPPORTED
            .iter()
            .map(PathBuf::from)
            .find(|program| is_available(program));
        let program = found.with_context(|| {
            format!(
                "no working container engine found: install one of {}, or name one with --engine",
                SUPPORTED.join(", ")
            )
        })?;
        Ok(Self { program })
    }

    /// Returns the display name.
    pub fn name(&self) -> String {
        self.program
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    }

    /// Returns the name or path of the executable.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Returns the `run` options that are specific to this container engine.
    pub fn own_run_options(&self) -> &'static [&'static str] {
        match self.name() {
            // By default, podman mounts writable directories over a read-only root.
            name if name.contains("podman") => {
                &["--read-only-tmpfs=false", "--security-opt=label=disable"]
            }
            // SELinux would deny containers access to the mounted directories.
            name if name.contains("docker") => &["--security-opt=label=disable"],
            _ => &[],
        }
    }

    /// Builds a container engine command.
    pub fn command<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Command {
        let mut command = Command::new(&self.program);
        // podman's monitor leaves a file `oom` where it was started when a command in a container
        // runs out of memory.
        command
            .args(arguments)
            .stdin(Stdio::null())
            .current_dir(std::env::temp_dir());
        command
    }

    /// Removes containers and their volumes. Retries, because the engine briefly refuses to remove
    /// a container that is stopping.
    ///
    /// # Errors
    ///
    /// Fails if all 20 attempts fail.
    pub fn remove(&self, containers: &[&str]) -> Result<()> {
        let mut outcome = Ok(());
        for _ in 0..20 {
            outcome = self
                .run(["rm", "--force", "--volumes"].iter().chain(containers))
                .map(drop);
            if outcome.is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_millis(500));
        }
        outcome
    }

    /// Returns the host PID of a container's init process, or 0 if it has exited.
    ///
    /// # Errors
    ///
    /// Fails if the container cannot be inspected.
    pub fn first_process(&self, container: &str) -> Result<i32> {
        let pid = self.run(["inspect", "--format", "{{.State.Pid}}", container])?;
        (pid.trim().parse())
            .with_context(|| format!("container {container} has no running process"))
    }

    /// Removes every container and network of a conformance run.
    ///
    /// # Errors
    ///
    /// Fails if listing or removal fails.
    pub fn remove_all(&self, run: &str) -> Result<()> {
        let filter = format!("label={LABEL}={run}");
        let containers = self.run(["ps", "--all", "--quiet", "--filter", &filter])?;
        let containers: Vec<&str> = containers.split_whitespace().collect();
        if !containers.is_empty() {
            self.run(["kill"].iter().chain(&containers)).ok();
            self.remove(&containers)?;
        }
        // A run that failed to start has no network.
        if self.run(["network", "inspect", run]).is_ok() {
            self.run(["network", "rm", run])?;
        }
        Ok(())
    }

    /// Runs a container engine command and returns its stdout.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started or exits with an error.
    pub fn run<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Result<String> {
        capture(&mut self.command(arguments))
    }
}

/// Runs a command and returns its stdout.
///
/// # Errors
///
/// Fails if the command cannot be started or exits with an error. The error includes the last line
/// of stderr.
pub fn capture(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| {
        format!(
            "cannot start the program {}",
            command.get_program().display()
        )
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout)
            .trim_end()
            .to_owned());
    }
    let subcommand: Vec<_> = command
        .get_args()
        .take(2)
        .map(OsStr::to_string_lossy)
        .collect();
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stderr = stderr.trim().lines().last().unwrap_or_default();
    bail!(
        "{} {}: {stderr}",
        command.get_program().display(),
        subcommand.join(" ")
    )
}
