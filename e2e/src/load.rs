//! Changes a Database under write load. After each change, the Database must be healthy and contain
//! every acknowledged record.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{Fixture, backlot_with};
use crate::database::{Database, LIMIT, now_milliseconds};
use crate::kubectl::wait_for;
use crate::profile::Profile;

/// A Database under write load.
pub struct Load {
    /// The Database, named after its type.
    pub database: Database,
    /// Expected number of members.
    pub members: u32,
    /// The last acknowledged record.
    last: u32,
}

impl Load {
    /// Creates a ready Database with a client. Top-level fields of `spec` override the profile's
    /// defaults. `spec.components` may set the members of optional components only.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn new(fixture: &Fixture, profile: &Profile, spec: &Value) -> Result<Self> {
        let mut database = Database::new(&fixture.kubectl, &profile.class, profile);
        // The client starts a process for each record. A shorter pause would starve the engines of
        // CPU.
        database.pause = Duration::from_millis(500);
        let mut object = database.manifest(profile.members);
        object["spec"]["changes"] = json!({"upgradeWithoutBackup": true});
        for (field, value) in spec.as_object().into_iter().flatten() {
            object["spec"][field] = value.clone();
        }
        fixture.kubectl.apply(&object.to_string())?;
        let components = spec["components"].as_array().into_iter().flatten();
        let optional: u64 = components.filter_map(|it| it["members"].as_u64()).sum();
        let members = profile.members + u32::try_from(optional)?;
        database.wait_ready(members)?;
        database.start_client(&fixture.image("client")?)?;
        database.write(1, 20)?;
        Ok(Self {
            database,
            members,
            last: 20,
        })
    }

    /// Runs a `backlot` command in the Database's namespace.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn backlot(&self, command: &str, arguments: &[&str], input: &str) -> Result<String> {
        let own = [
            command,
            "-n",
            &self.database.kubectl.namespace,
            "--timeout=30m",
        ];
        backlot_with(&[&own, arguments].concat(), input)
    }

    /// Like [`Self::backlot`], with the Database's name as the first argument.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn order(&self, command: &str, arguments: &[&str]) -> Result<String> {
        self.backlot(command, &[&[&*self.database.name], arguments].concat(), "")
    }

    /// Runs `input` in the engine's shell, or in the image's `test/shell` if it has one.
    ///
    /// # Errors
    ///
    /// Fails if the shell cannot start or exits with an error.
    pub fn shell(&self, input: &str) -> Result<String> {
        let database = &self.database;
        let Some(script) = database.profile.script("shell") else {
            return self.backlot("connect", &[&database.name], input);
        };
        let client = database.client_pod();
        let command = ["exec", client, "--", "sh", "-c", &script, "shell", input];
        database.kubectl.run(&command)
    }

    /// Lists the Database's objects of one kind.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn list(&self, kind: &str) -> Result<Vec<Value>> {
        self.database.kubectl.list(
            kind,
            &format!("backlot.dev/database={}", self.database.name),
        )
    }

    /// Returns the members' container IDs, which change with every container restart.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn containers(&self) -> Result<Vec<Value>> {
        let pods = self.list("pods")?;
        Ok(pods
            .iter()
            .map(|pod| pod["status"]["containerStatuses"][0]["containerID"].clone())
            .collect())
    }

    /// Waits until `Progressing` has one of these reasons for the present spec.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn wait_for_reason(&self, reasons: &[&str]) -> Result<()> {
        wait_for(&reasons.join(" or "), LIMIT, || {
            let (_, reason, message) = self
                .database
                .condition("Progressing")?
                .context("the operator has not observed the spec yet")?;
            ensure!(reasons.contains(&&*reason), "{reason}: {message}");
            Ok(Some(()))
        })
    }

    /// Waits for the current change and approves up to two pending plans. Returns the number of
    /// approvals.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn approve_all(&self) -> Result<usize> {
        let (mut outcome, mut approvals) = (self.order("wait", &[]), 0);
        while outcome
            .as_ref()
            .is_err_and(|error| error.to_string().contains("exit status: 4"))
            && approvals < 2
        {
            let hash = self.database.get()?["status"]["pendingPlan"]["hash"].clone();
            outcome = self.order("approve", &[hash.as_str().context("no plan is pending")?]);
            approvals += 1;
        }
        outcome.map(|_| approvals)
    }

    /// Approves the plan with this hash. Unlike `kubectl backlot approve`, it returns at once.
    ///
    /// # Errors
    ///
    /// Fails if the Database cannot be patched.
    pub fn approve_without_waiting(&self, hash: &str) -> Result<()> {
        let approval = json!({"metadata": {"annotations": {"backlot.dev/approved": hash}}});
        (self.database.kubectl).patch("database", &self.database.name, &approval)
    }

    /// Starts the background writer and returns the start time.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn begin(&self) -> Result<Instant> {
        self.database.start_writing(self.last + 1)?;
        Ok(Instant::now())
    }

    /// Restarts the background writer if a node failure has killed it.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn resume(&self) -> Result<()> {
        let script = r#"flock -n /tmp/writing true || exit 0
            last=$(tail -n 1 /tmp/written | cut -d ' ' -f 2)
            [ -z "$last" ] || sed -i "1s/.*/record=$((last + 1))/" /tmp/writer
            setsid flock /tmp/writing sh /tmp/writer >/dev/null 2>&1 &"#;
        let client = format!("client-{}", self.database.name);
        wait_for("the application", LIMIT, || {
            self.database
                .kubectl
                .run(&["exec", &client, "--", "sh", "-c", script])
                .map(|_| Some(()))
        })
    }

    /// Waits until the Database is healthy, stops the writer, verifies all records and prints a
    /// summary.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn end(&mut self, what: &str, started: Instant) -> Result<()> {
        let database = &self.database;
        database.wait_ready(self.members)?;
        let seconds = started.elapsed().as_secs();
        self.resume()?;
        let healthy_at = now_milliseconds()?;
        wait_for("a write after the change", LIMIT, || {
            Ok(database
                .written()?
                .last()
                .filter(|it| it.0 > healthy_at)
                .copied())
        })?;
        let written = database.stop_writing()?;
        let start = now_milliseconds()? - u64::try_from(started.elapsed().as_millis())?;
        let times: Vec<_> = [start]
            .into_iter()
            .chain(written.iter().map(|it| it.0))
            .collect();
        let gap = times
            .windows(2)
            .map(|two| two[1].saturating_sub(two[0]))
            .max();
        self.last = written.last().map_or(self.last, |(_, record)| *record);
        database.verify(1, self.last)?;
        self.last += 1;
        database.write(self.last, self.last)?;
        let (name, count, gap) = (
            &database.name,
            written.len(),
            Duration::from_millis(gap.unwrap_or(0)),
        );
        println!(
            "{name:<14} {seconds:>4} s  {count:>4} writes  longest gap {:>5.1} s  {what}",
            gap.as_secs_f32()
        );
        Ok(())
    }

    /// Runs `action` between [`Self::begin`] and [`Self::end`].
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn during(
        &mut self,
        what: &str,
        action: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let started = self.begin()?;
        let outcome = action(self).and_then(|()| self.end(what, started));
        outcome.with_context(|| {
            format!(
                "{}: {what}\n{}",
                self.database.name,
                self.database.diagnostics()
            )
        })
    }

    /// Moves all members to volumes of the StorageClass `class`.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn move_to(&self, class: &str) -> Result<()> {
        self.database
            .edit(&json!({"storage": {"storageClassName": class}, "deletionPolicy": "Delete"}))?;
        self.order("wait", &[])?;
        let claims = self.list("pvc")?;
        let kept = |claim: &&Value| {
            claim["metadata"]["annotations"]["backlot.dev/left"].is_null()
                && claim["metadata"]["deletionTimestamp"].is_null()
        };
        let classes: Vec<_> = claims
            .iter()
            .filter(kept)
            .map(|claim| &claim["spec"]["storageClassName"])
            .collect();
        ensure!(
            !classes.is_empty() && classes.iter().all(|it| *it == class),
            "unexpected StorageClasses: {classes:?}"
        );
        Ok(())
    }

    /// Returns the profile's memory plus `more`, in MiB.
    ///
    /// # Errors
    ///
    /// Fails if the profile's memory is not a whole number of `Mi` or `Gi`.
    pub fn memory(&self, more: u64) -> Result<u64> {
        Ok(self.database.profile.memory_mib()? + more)
    }

    /// Checks that the cgroup memory limit of every member is `mib` MiB.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the Database does not reach the expected state.
    pub fn has_memory(&self, mib: u64) -> Result<()> {
        for member in self.database.members()? {
            let script = "cat /sys/fs/cgroup/memory.max 2>/dev/null || cat /sys/fs/cgroup/memory/memory.limit_in_bytes";
            let limit = crate::faults::shell(&self.database, &member, script)?;
            ensure!(
                limit.trim() == (mib << 20).to_string(),
                "{member} has {limit} bytes"
            );
        }
        Ok(())
    }
}
