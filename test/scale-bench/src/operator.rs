//! The operator as a plain process, with the environment that its chart gives it.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::control_plane::{ControlPlane, kubeconfig, spawn};
use crate::usage::{self, Usage};

/// A running operator process.
pub struct Operator {
    process: Child,
}

impl Operator {
    /// Starts an operator process. Concurrent processes need different values of `number`.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be started or has already exited.
    pub fn start(plane: &ControlPlane, number: u16) -> Result<Self> {
        let mut command = Command::new("sh");
        // Many container runtimes have this limit on open files.
        command
            .args(["-c", "ulimit -S -n 1024 && exec backlot-operator"])
            .env("KUBECONFIG", kubeconfig(&plane.folder, "operator"))
            .env("MALLOC_ARENA_MAX", "1")
            .env("BACKLOT_AGENT_IMAGE", "localhost/backlot/operator:0.1.0")
            .env("BACKLOT_POD_NAME", format!("backlot-operator-{number}"))
            .env("BACKLOT_POD_IP", "127.0.0.1")
            .env("BACKLOT_LISTEN", format!("127.0.0.1:{}", 8080 + number));
        let log = plane.folder.join(format!("logs/operator-{number}.log"));
        let process = spawn(&mut command, &log)?;
        Ok(Self { process })
    }

    /// Returns the replica's resource usage.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be started or has already exited.
    pub fn usage(&self) -> Result<Usage> {
        usage::of(self.process.id().context("the operator has ended")?)
    }

    /// Waits until the process uses less than a tenth of a core.
    ///
    /// # Errors
    ///
    /// Fails if the process has exited, or is still busy after `time_limit`.
    pub async fn wait_until_idle(&self, time_limit: Duration) -> Result<()> {
        const SAMPLE: Duration = Duration::from_secs(3);
        let start = Instant::now();
        loop {
            let before = self.usage()?.cpu_seconds;
            sleep(SAMPLE).await;
            if self.usage()?.cpu_seconds - before < SAMPLE.as_secs_f64() / 10.0 {
                return Ok(());
            }
            ensure!(
                start.elapsed() < time_limit,
                "the operator is still busy after {} s",
                time_limit.as_secs()
            );
        }
    }

    /// Sends `signal` and waits for the process to exit.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be started or has already exited.
    pub async fn end(mut self, signal: Signal) -> Result<()> {
        let pid = self
            .process
            .id()
            .context("the operator has ended by itself")?;
        kill(Pid::from_raw(i32::try_from(pid)?), signal)?;
        self.process.wait().await?;
        Ok(())
    }
}
