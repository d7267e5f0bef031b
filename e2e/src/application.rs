//! An application with a stock driver and persistent connections through the Service.
//!
//! It runs the engine's `test/stress.py` in a Database's client pod. It writes the same records and
//! the same log as [`Database::start_writing`], so [`Database::written`],
//! [`Database::stop_writing`] and [`Database::verify`] apply to it.

use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::database::{Database, now_milliseconds};
use crate::kubectl::wait_for;

/// Name of the engine's module in its `test` folder.
pub const MODULE: &str = "stress.py";
const COMMAND: &str = "env PYTHONPATH=/opt/client python3 /tmp/application.py";
const TIMEOUT: Duration = Duration::from_mins(3);

/// The application in a running client pod.
pub struct Application<'a>(&'a Database);

impl<'a> Application<'a> {
    /// Copies the application into the client pod. Fails if the engine has no [`MODULE`].
    ///
    /// # Errors
    ///
    /// Fails if the command in the client pod fails or times out.
    pub fn install(database: &'a Database) -> Result<Self> {
        let engine = &database.profile.class;
        let module = (database.profile.script(MODULE))
            .with_context(|| format!("images/{engine}/test/{MODULE} does not exist"))?;
        let application = Self(database);
        application.shell(&format!("cat >/tmp/{MODULE}"), &module)?;
        application.shell("cat >/tmp/application.py", include_str!("application.py"))?;
        Ok(application)
    }

    fn shell(&self, script: &str, input: &str) -> Result<String> {
        let command = ["exec", "-i", self.0.client_pod(), "--", "sh", "-c", script];
        self.0.kubectl.run_with(&command, input)
    }

    /// Starts writing records from number `first`, and runs `workloads`. Returns once a write is
    /// acknowledged and each workload has reported that it is active.
    ///
    /// # Errors
    ///
    /// Fails if the command in the client pod fails or times out.
    pub fn start(&self, first: u32, workloads: &[&str]) -> Result<()> {
        let names = workloads.join(" ");
        let script = format!(
            "rm -f /tmp/stop /tmp/in-flight-*; : >/tmp/written
            flock /tmp/writing setsid {COMMAND} run {first} {names} </dev/null >/tmp/log 2>&1 &"
        );
        self.shell(&script, "")?;
        let script = format!(
            "until [ -s /tmp/written ]; do sleep 0.2; done
            for name in {names}; do until [ -e /tmp/in-flight-$name ]; do sleep 0.2; done; done"
        );
        let in_flight = || self.shell("timeout 20 sh", &script).map(|_| Some(()));
        wait_for("work in flight", TIMEOUT, in_flight)
    }

    /// Loads the data set of the workload `benchmark`.
    ///
    /// # Errors
    ///
    /// Fails if the command in the client pod fails or times out.
    pub fn load(&self, mebibytes: u32) -> Result<()> {
        let script = format!("timeout 3600 {COMMAND} load {mebibytes}");
        self.shell(&script, "").map(drop)
    }

    /// Returns one line with a hash for each durable database object, so that two databases can be
    /// compared.
    ///
    /// # Errors
    ///
    /// Fails if the command in the client pod fails or times out.
    pub fn digest(&self) -> Result<String> {
        let script = format!("timeout 150 {COMMAND} digest");
        wait_for("a digest", TIMEOUT, || self.shell(&script, "").map(Some))
    }

    /// The latest errors of the writer and the workload.
    pub fn log(&self) -> String {
        let log = self.shell("tail -n 60 /tmp/log", "");
        log.unwrap_or_else(|error| error.to_string())
    }
}

/// Waits until the running writer has a new acknowledgement.
///
/// # Errors
///
/// Fails if the command in the client pod fails or times out.
pub fn wait_for_write(database: &Database) -> Result<()> {
    let now = now_milliseconds()?;
    // Polling inside the pod is much cheaper than starting kubectl each time.
    let script = format!(
        "until set -- $(tail -n 1 /tmp/written) && [ ${{1:-0}} -gt {now} ]; do sleep 0.2; done"
    );
    let pod = database.client_pod();
    let command = ["exec", pod, "--", "timeout", "20", "sh", "-c", &script];
    wait_for("an acknowledged write", TIMEOUT, || {
        database.kubectl.run(&command).map(|_| Some(()))
    })
}
