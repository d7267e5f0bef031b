//! The application of the Database under test: the image's own client, which writes and verifies
//! through the binding.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Child, Output, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use backlot_standard::refusal::Refusal;
use backlot_standard::tls::AUTHORITIES;
use k8s_openapi::api::core::v1::{Pod, Secret};
use serde_json::Value;

use crate::engine::LABEL;
use crate::kit::Kit;
use crate::world::NAMESPACE;

/// Longest time of a call of the workload.
const WORKLOAD: Duration = Duration::from_mins(5);

/// A server said that it lacks records that were acknowledged; no second try excuses that.
#[derive(Debug, thiserror::Error)]
#[error("{0} acknowledged records are missing")]
pub struct Lost(u64);

/// What a workload connects with.
pub struct Client {
    /// Whom it trusts, in PEM; without, it speaks clear text.
    pub authority: Option<String>,
    /// Who it is, if not the user of the Database's binding.
    pub user: Option<String>,
    /// The password.
    pub password: String,
}

/// The number that a workload printed as `missing`, somewhere in `text`.
pub fn missing_in(text: &str) -> Option<u64> {
    let (counts, _) = text.split_once('{')?.1.split_once('}')?;
    let counts: Value = serde_json::from_str(&format!("{{{counts}}}")).ok()?;
    counts["missing"].as_u64()
}

impl Kit {
    /// Writes the records up to `records` through these members; an error unless all are
    /// acknowledged.
    pub fn write(&mut self, records: u32) -> Result<()> {
        let hosts = self.hosts(&self.bound_members());
        self.workload("write", records, &hosts, &self.password()?, WORKLOAD)
            .context("writing failed")?;
        self.records = records;
        Ok(())
    }

    /// Writes some records more. A workload begins at the first, and would bring back what was lost: so all are
    /// looked for before that, as soon as somebody takes writes.
    pub fn write_more(&mut self) -> Result<()> {
        let hosts = self.hosts(&self.bound_members());
        self.workload("write", 1, &hosts, &self.password()?, WORKLOAD)
            .context("writing failed")?;
        self.verify()?;
        self.write(self.records + 20)
    }

    /// Reads back every acknowledged record.
    pub fn verify(&self) -> Result<()> {
        self.verify_through(&self.bound_members())
    }

    /// How many records are missing when only these members are asked; `None` when they do not
    /// answer.
    pub fn missing_through(&self, members: &[String], limit: Duration) -> Result<Option<u64>> {
        let said = self.workload(
            "verify",
            self.records,
            &self.hosts(members),
            &self.password()?,
            limit,
        );
        Ok(missing_in(&said.unwrap_or_else(|error| error.to_string())))
    }

    /// As [`Kit::verify`], through these members only.
    pub fn verify_through(&self, members: &[String]) -> Result<()> {
        let hosts = self.hosts(members);
        self.workload("verify", self.records, &hosts, &self.password()?, WORKLOAD)
            .map(drop)
            .map_err(|error| match missing_in(&error.to_string()) {
                Some(missing @ 1..) => error.context(Lost(missing)),
                _ => error.context("acknowledged records cannot be read"),
            })
    }

    /// Runs the image's workload in a container of its own, with TLS if the binding has it.
    pub fn workload(
        &self,
        mode: &str,
        records: u32,
        hosts: &str,
        password: &str,
        limit: Duration,
    ) -> Result<String> {
        let client = Client {
            authority: self.binding()?.remove(AUTHORITIES),
            user: None,
            password: password.to_owned(),
        };
        self.workload_as(&client, (mode, records), hosts, limit)
    }

    /// The same as this client.
    pub fn workload_as(
        &self,
        client: &Client,
        (mode, records): (&str, u32),
        hosts: &str,
        limit: Duration,
    ) -> Result<String> {
        let authority = client.authority.as_deref().unwrap_or_default();
        let authority = format!("WORKLOAD_CA={authority}");
        let user = client.user.as_ref().map(|it| format!("WORKLOAD_USER={it}"));
        let hosts_file = self.world.machine(|machine| machine.hosts_file());
        let label = format!("{LABEL}={}", self.run);
        let volume = format!("{}:/etc/hosts:ro", hosts_file.display());
        let hosts = format!("WORKLOAD_HOSTS={hosts}");
        let records = records.to_string();
        let container = format!("{}-workload-{:08x}", self.run, rand::random::<u32>());
        let mut arguments = vec![
            "run",
            "--rm",
            "--interactive",
            "--read-only",
            "--cap-drop=all",
            "--user",
            "1234:1234",
        ];
        arguments.extend(self.engine.own_run_options());
        arguments.extend([
            "--tmpfs",
            "/tmp",
            "--env",
            "HOME=/tmp",
            "--label",
            &label,
            "--network",
            &self.run,
        ]);
        arguments.extend(["--name", &container, "--volume", &volume, "--env", &hosts]);
        arguments.extend(["--env", &authority, "--entrypoint", "/db/test/workload"]);
        arguments.extend(user.iter().flat_map(|it| ["--env", it]));
        arguments.extend([&self.image, mode, &records]);
        let mut command = self.engine.command(arguments);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // A workload that wants no password may end before it reads one.
            drop(writeln!(input, "{}", client.password));
        }
        let output = self.output_of(child, &container, limit)?;
        let said = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if output.status.success() {
            return Ok(said);
        }
        let complaint = String::from_utf8_lossy(&output.stderr);
        let complaint: Vec<&str> = complaint.trim().lines().rev().take(6).collect();
        bail!(
            "workload {mode} {records}: {said} {}",
            complaint.join(" | ")
        )
    }

    /// Fails unless the workload's `outcome` is this refusal. `attempt` describes what it tried.
    pub fn expect_refusal<T>(
        &self,
        expected: Refusal,
        attempt: &str,
        outcome: Result<T>,
    ) -> Result<()> {
        let checked = self.claims.manifest.refusals.check(expected, outcome);
        checked.or_else(|why| bail!("{attempt}: {why}"))
    }

    /// Waits for a client in a container, which is killed after `limit`.
    fn output_of(&self, client: Child, container: &str, limit: Duration) -> Result<Output> {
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

    /// Names of members, as the workload wants them.
    pub fn hosts(&self, members: &[String]) -> String {
        let name = |member: &String| {
            let pod: Option<Pod> = self.world.server.get(NAMESPACE, member);
            let subdomain = pod.and_then(|pod| pod.spec?.subdomain).unwrap_or_default();
            format!("{member}.{subdomain}.{NAMESPACE}.svc.{}", crate::DOMAIN)
        };
        members.iter().map(name).collect::<Vec<_>>().join(" ")
    }

    /// What an application gets to connect with.
    pub fn binding(&self) -> Result<BTreeMap<String, String>> {
        let status = self.database()?.status;
        let status = status.context("the Database has no status")?;
        let name = status
            .binding
            .context("the Database names no binding Secret")?
            .name;
        self.entries(&name)
    }

    /// What a binding Secret has.
    pub fn entries(&self, name: &str) -> Result<BTreeMap<String, String>> {
        let secret: Option<Secret> = self.world.server.get(NAMESPACE, name);
        let data = secret.context("the binding Secret is missing")?.data;
        let entries = data.unwrap_or_default().into_iter();
        entries
            .map(|(key, value)| Ok((key, String::from_utf8(value.0)?)))
            .collect()
    }

    /// The application's password; empty when the type has none.
    pub fn password(&self) -> Result<String> {
        Ok(self.binding()?.remove("password").unwrap_or_default())
    }

    /// Values of all generated secrets, and passwords that accounts have had.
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
                // Of the key for TLS a line that is in no other key.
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
            .chain(
                self.passwords
                    .iter()
                    .map(|it| ("of an account, or of before".to_owned(), it.clone())),
            )
            .collect()
    }
}
