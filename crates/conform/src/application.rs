//! Simulates an application: runs the image's test workload, which writes and verifies records
//! through the binding.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Output, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use backlot_standard::refusal::Refusal;
use backlot_standard::tls::CA_BUNDLE;
use k8s_openapi::api::core::v1::{Pod, Secret};
use serde_json::Value;

use crate::engine::LABEL;
use crate::kit::Kit;
use crate::world::NAMESPACE;

/// Default timeout for one workload run.
const WORKLOAD_TIMEOUT: Duration = Duration::from_mins(5);

/// The database reported that acknowledged test records are missing. This error must not be
/// retried.
#[derive(Debug, thiserror::Error)]
#[error("{0} acknowledged records are missing from the database under test")]
pub struct RecordsLost(u64);

/// Connection credentials for the test workload.
pub struct Client {
    /// Trusted CA certificates in PEM format. `None` connects without TLS.
    pub ca: Option<String>,
    /// User name. Defaults to the user in the Database's binding.
    pub user: Option<String>,
    /// The password.
    pub password: String,
}

/// Extracts the `missing` count from workload output embedded in `text`.
pub fn missing_in(text: &str) -> Option<u64> {
    let (counts, _) = text.split_once('{')?.1.split_once('}')?;
    let counts: Value = serde_json::from_str(&format!("{{{counts}}}")).ok()?;
    counts["missing"].as_u64()
}

impl Kit {
    /// Writes records 1 to `records` through the members that serve applications.
    ///
    /// # Errors
    ///
    /// Fails if any write is not acknowledged.
    pub fn write(&mut self, records: u32) -> Result<()> {
        let hosts = self.hosts(&self.bound_members());
        self.workload(
            "write",
            records,
            &hosts,
            &self.password()?,
            WORKLOAD_TIMEOUT,
        )
        .context("writing test records failed")?;
        self.records = records;
        Ok(())
    }

    /// Waits until writes are accepted, verifies the existing test records, then writes 20 more.
    /// Verification comes first because the workload rewrites all records, which would hide a loss.
    ///
    /// # Errors
    ///
    /// Fails if writing or verification fails.
    pub fn write_more(&mut self) -> Result<()> {
        let hosts = self.hosts(&self.bound_members());
        self.workload("write", 1, &hosts, &self.password()?, WORKLOAD_TIMEOUT)
            .context("writing test records failed")?;
        self.verify()?;
        self.write(self.records + 20)
    }

    /// Reads back every acknowledged test record.
    ///
    /// # Errors
    ///
    /// Fails if records are missing ([`RecordsLost`]) or cannot be read.
    pub fn verify(&self) -> Result<()> {
        self.verify_through(&self.bound_members())
    }

    /// Counts the missing test records when reading only through `members`. Returns `None` if the
    /// workload reports no count.
    ///
    /// # Errors
    ///
    /// Fails if the binding cannot be read.
    pub fn missing_through(&self, members: &[String], limit: Duration) -> Result<Option<u64>> {
        let stdout = self.workload(
            "verify",
            self.records,
            &self.hosts(members),
            &self.password()?,
            limit,
        );
        Ok(missing_in(
            &stdout.unwrap_or_else(|error| error.to_string()),
        ))
    }

    /// Like [`Kit::verify`], but connects only to `members`.
    ///
    /// # Errors
    ///
    /// Fails if records are missing or cannot be read.
    pub fn verify_through(&self, members: &[String]) -> Result<()> {
        let hosts = self.hosts(members);
        self.workload(
            "verify",
            self.records,
            &hosts,
            &self.password()?,
            WORKLOAD_TIMEOUT,
        )
        .map(drop)
        .map_err(|error| match missing_in(&error.to_string()) {
            Some(missing @ 1..) => error.context(RecordsLost(missing)),
            _ => error.context("acknowledged records cannot be read from the database under test"),
        })
    }

    /// Runs the image's workload in its own container, with TLS if the binding has a CA.
    ///
    /// # Errors
    ///
    /// Fails if the binding cannot be read, or the workload fails or times out.
    pub fn workload(
        &self,
        mode: &str,
        records: u32,
        hosts: &str,
        password: &str,
        limit: Duration,
    ) -> Result<String> {
        let client = Client {
            ca: self.binding()?.remove(CA_BUNDLE),
            user: None,
            password: password.to_owned(),
        };
        self.workload_as(&client, (mode, records), hosts, limit)
    }

    /// Runs the test workload with the credentials in `client` and returns its stdout.
    ///
    /// # Errors
    ///
    /// Fails if the workload fails or times out.
    pub fn workload_as(
        &self,
        client: &Client,
        (mode, records): (&str, u32),
        hosts: &str,
        limit: Duration,
    ) -> Result<String> {
        let ca = client.ca.as_deref().unwrap_or_default();
        let ca = format!("WORKLOAD_CA={ca}");
        let user = client.user.as_ref().map(|it| format!("WORKLOAD_USER={it}"));
        let hosts = format!("WORKLOAD_HOSTS={hosts}");
        let mut options = vec!["--env", &hosts, "--env", &ca];
        options.extend(user.iter().flat_map(|it| ["--env", it]));
        options.extend(["--entrypoint", "/db/test/workload"]);
        let arguments = [mode, &records.to_string()];
        self.run_client(&options, &arguments, &client.password, limit)?
            .or_else(|output| {
                bail!("the test command `workload {mode} {records}` failed: {output}")
            })
    }

    /// Runs a shell script in the image, with the Database's binding in `/bindings/db`.
    ///
    /// # Errors
    ///
    /// Fails if the binding cannot be read, or the script fails or times out.
    pub fn run_with_binding(&self, script: &str) -> Result<()> {
        // The private parent keeps the password from other users of the host.
        let private = tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;
        let binding = private.path().join("db");
        fs::create_dir(&binding)?;
        fs::set_permissions(&binding, Permissions::from_mode(0o755))?;
        for (key, value) in self.binding()? {
            fs::write(binding.join(&key), value)?;
            fs::set_permissions(binding.join(&key), Permissions::from_mode(0o644))?;
        }
        let volume = format!("{}:/bindings/db:ro", binding.display());
        let options = ["--volume", &volume, "--entrypoint", "/bin/sh"];
        self.run_client(&options, &["-euc", script], "", WORKLOAD_TIMEOUT)?
            .map(drop)
            .or_else(|output| bail!("{output}"))
    }

    /// Runs the image as an unprivileged client, with the container engine's `options` and one line
    /// of `input`. The inner result has its stdout or, if it failed, the end of its output.
    fn run_client(
        &self,
        options: &[&str],
        arguments: &[&str],
        input: &str,
        limit: Duration,
    ) -> Result<Result<String, String>> {
        let hosts_file = self.world.machine(|machine| machine.hosts_file());
        let label = format!("{LABEL}={}", self.run);
        let volume = format!("{}:/etc/hosts:ro", hosts_file.display());
        let container = format!("{}-workload-{:08x}", self.run, rand::random::<u32>());
        let mut all = vec!["run", "--rm", "--interactive", "--name", &container];
        all.extend(["--read-only", "--cap-drop=all", "--user", "1234:1234"]);
        all.extend(self.engine.own_run_options());
        all.extend(["--tmpfs", "/tmp", "--env", "HOME=/tmp", "--label", &label]);
        all.extend(["--network", &self.run, "--volume", &volume]);
        all.extend(options);
        all.push(&self.image);
        all.extend(arguments);
        let mut child = (self.engine.command(all))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A client that needs no password may exit without reading stdin.
            drop(writeln!(stdin, "{input}"));
        }
        let output = self.wait_for_output(child, &container, limit)?;
        let stdout = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if output.status.success() {
            return Ok(Ok(stdout));
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let stderr: Vec<&str> = stderr.trim().lines().rev().take(6).collect();
        Ok(Err(format!("{stdout} {}", stderr.join(" | "))))
    }

    /// Checks that the test workload was refused. `attempt` describes what it tried.
    ///
    /// # Errors
    ///
    /// Fails if `outcome` is a success or an error other than `expected`.
    pub fn expect_refusal<T>(
        &self,
        expected: Refusal,
        attempt: &str,
        outcome: Result<T>,
    ) -> Result<()> {
        let checked = self.claims.manifest.refusals.check(expected, outcome);
        checked.or_else(|why| bail!("expected the database to reject {attempt}: {why}"))
    }

    /// Waits for a client container, and kills it after `limit`.
    fn wait_for_output(&self, client: Child, container: &str, limit: Duration) -> Result<Output> {
        let (ended, watched) = mpsc::channel::<()>();
        let (engine, container) = (self.engine.clone(), container.to_owned());
        let watchdog = thread::spawn(move || {
            if watched.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
                drop(engine.run(["kill", "--signal", "KILL", &container]));
            }
        });
        let output = client.wait_with_output()?;
        drop(ended);
        drop(watchdog.join());
        Ok(output)
    }

    /// Returns the space-separated DNS names of `members`, for `WORKLOAD_HOSTS`.
    pub fn hosts(&self, members: &[String]) -> String {
        let name = |member: &String| {
            let pod: Option<Pod> = self.world.server.get(NAMESPACE, member);
            let subdomain = pod.and_then(|pod| pod.spec?.subdomain).unwrap_or_default();
            format!("{member}.{subdomain}.{NAMESPACE}.svc.{}", crate::DOMAIN)
        };
        members.iter().map(name).collect::<Vec<_>>().join(" ")
    }

    /// Reads the Database's binding Secret.
    ///
    /// # Errors
    ///
    /// Fails if the Database or its binding is missing or invalid.
    pub fn binding(&self) -> Result<BTreeMap<String, String>> {
        let status = self.database()?.status;
        let status =
            status.context("the operator has not reported a status for the Database under test")?;
        let name = status
            .binding
            .context("the Database's status does not name its binding Secret (connection details)")?
            .name;
        self.entries(&name)
    }

    /// Reads the entries of the binding Secret `name`.
    ///
    /// # Errors
    ///
    /// Fails if the Secret is missing or a value is not UTF-8.
    pub fn entries(&self, name: &str) -> Result<BTreeMap<String, String>> {
        let secret: Option<Secret> = self.world.server.get(NAMESPACE, name);
        let data = secret
            .context("the Database's binding Secret (connection details) is missing")?
            .data;
        let entries = data.unwrap_or_default().into_iter();
        entries
            .map(|(key, value)| Ok((key, String::from_utf8(value.0)?)))
            .collect()
    }

    /// Returns the application's password, or an empty string if the type has none.
    ///
    /// # Errors
    ///
    /// Fails if the binding cannot be read.
    pub fn password(&self) -> Result<String> {
        Ok(self.binding()?.remove("password").unwrap_or_default())
    }

    /// Returns the name and value of every generated secret, account password and former password.
    pub fn secret_values(&self) -> Vec<(String, String)> {
        let secrets: Vec<Secret> = self.world.server.list(NAMESPACE);
        let entries = secrets
            .into_iter()
            .flat_map(|secret| secret.data.unwrap_or_default());
        entries
            .filter_map(|(key, value)| {
                let name = key
                    .strip_prefix("secret.")
                    .filter(|it| !["accounts.json", "rotation.json"].contains(it))?
                    .to_owned();
                // For the TLS key, use a PEM line that is unique to this key.
                let record: Value = serde_json::from_slice(&value.0).unwrap_or_default();
                let line = record["server"]["key"]
                    .as_str()
                    .and_then(|it| it.lines().nth(2));
                Some((
                    name,
                    line.map(str::to_owned)
                        .or(String::from_utf8(value.0).ok())?,
                ))
            })
            .chain(self.passwords.iter().map(|it| {
                (
                    "(account password or former password)".to_owned(),
                    it.clone(),
                )
            }))
            .collect()
    }
}
