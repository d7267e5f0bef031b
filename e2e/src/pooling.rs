//! An application that keeps its connections to the pooler and never retries.
//!
//! `images/<type>/test/pooled start` runs it in the client pod. `stop` prints a summary, and fails
//! if a transaction has failed or an acknowledged one is missing.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::cluster::{Fixture, backlot};
use crate::database::Database;
use crate::profile::Profile;

const POOLERS: u32 = 2;

/// Whether the database type has a pooler.
pub fn has_pooler(profile: &Profile) -> bool {
    profile.script("pooled").is_some()
}

/// A Database with poolers and a client pod.
pub struct Pooled(pub Database);

impl Pooled {
    /// Creates the Database with the further fields of `spec`, and then adds the poolers.
    ///
    /// # Errors
    ///
    /// Fails if the Database does not become ready.
    pub fn create(fixture: &Fixture, profile: &Profile, name: &str, spec: &Value) -> Result<Self> {
        let database = Database::new(&fixture.kubectl, name, profile);
        let mut manifest = database.manifest(profile.members);
        manifest["spec"]["storage"]["size"] = json!("1Gi");
        for (field, value) in spec.as_object().into_iter().flatten() {
            manifest["spec"][field] = value.clone();
        }
        fixture.kubectl.apply(&manifest.to_string())?;
        database.wait_ready(profile.members)?;
        database.edit(&json!({"components": [{"name": "pooler", "members": POOLERS}]}))?;
        let pooled = Self(database);
        pooled.command("wait")?;
        pooled
            .0
            .start_client_with(&pooled.0.get()?["status"]["image"], &json!({}))?;
        Ok(pooled)
    }

    /// Runs `kubectl backlot VERB DATABASE ARGUMENTS…` for the line `VERB ARGUMENTS…`.
    ///
    /// # Errors
    ///
    /// Fails if the command fails.
    pub fn command(&self, line: &str) -> Result<String> {
        let mut words: Vec<_> = line.split(' ').collect();
        words.insert(1, &self.0.name);
        words.extend(["-n", &self.0.kubectl.namespace, "--timeout=15m"]);
        backlot(&words)
    }

    /// Runs one of the type's test scripts in the client pod.
    ///
    /// # Errors
    ///
    /// Fails if the script is missing or fails.
    pub fn script(&self, name: &str, argument: &str) -> Result<String> {
        let script = self.0.profile.script(name).context("no such script")?;
        let client = self.0.client_pod();
        (self.0.kubectl).run_with(&["exec", "-i", client, "--", "sh", "-s", argument], &script)
    }

    /// Runs `action` under load, and prints the application's summary.
    ///
    /// # Errors
    ///
    /// Fails if `action` or a transaction fails.
    pub fn without_failures(&self, what: &str, action: impl FnOnce() -> Result<()>) -> Result<()> {
        self.script("pooled", "start")?;
        let summary = action().and_then(|()| self.script("pooled", "stop"));
        let summary = summary.with_context(|| format!("{what}\n{}", self.0.diagnostics()))?;
        println!("{what}: {summary}");
        Ok(())
    }

    /// Makes 20 switchovers under load.
    ///
    /// # Errors
    ///
    /// Fails if a switchover or a transaction fails.
    pub fn switch_over_repeatedly(&self) -> Result<()> {
        self.without_failures("20 switchovers", || {
            (0..20).try_for_each(|_| {
                self.command("switchover")?;
                self.command("wait").map(drop)
            })
        })
    }
}
