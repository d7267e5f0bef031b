//! A Database that is changed while an application writes. After each change it is whole, and has every confirmed record.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{Scene, backlot_with};
use crate::database::{Database, LIMIT, now_milliseconds};
use crate::kubectl::wait_for;
use crate::profile::Profile;

/// A Database in use.
pub struct Load {
    /// The Database, named after its type.
    pub database: Database,
    /// How many members it is to have.
    pub members: u32,
    /// The last record that was confirmed.
    last: u32,
}

impl Load {
    /// One that is ready, with `spec` laid over the type's.
    pub fn new(scene: &Scene, profile: &Profile, spec: &Value) -> Result<Self> {
        let mut database = Database::new(&scene.kubectl, &profile.class, profile);
        // Clients that start anew for each record would take the machine from the engines.
        database.pause = Duration::from_millis(500);
        let mut object = database.manifest(profile.members);
        for (field, value) in spec.as_object().into_iter().flatten() {
            object["spec"][field] = value.clone();
        }
        scene.kubectl.apply(&object.to_string())?;
        database.wait_ready(profile.members)?;
        database.start_client(&scene.image("client")?)?;
        database.write(1, 20)?;
        Ok(Self {
            database,
            members: profile.members,
            last: 20,
        })
    }

    /// Runs a command of `backlot` in its namespace.
    pub fn backlot(&self, command: &str, arguments: &[&str], input: &str) -> Result<String> {
        let own = [
            command,
            "-n",
            &self.database.kubectl.namespace,
            "--timeout=30m",
        ];
        backlot_with(&[&own, arguments].concat(), input)
    }

    /// The same for a command that takes the Database's name first.
    pub fn order(&self, command: &str, arguments: &[&str]) -> Result<String> {
        self.backlot(command, &[&[&*self.database.name], arguments].concat(), "")
    }

    /// Its objects of a kind.
    pub fn list(&self, kind: &str) -> Result<Vec<Value>> {
        self.database.kubectl.list(
            kind,
            &format!("backlot.dev/database={}", self.database.name),
        )
    }

    /// What tells one run of each member's container from another.
    pub fn containers(&self) -> Result<Vec<Value>> {
        let pods = self.list("pods")?;
        Ok(pods
            .iter()
            .map(|pod| pod["status"]["containerStatuses"][0]["containerID"].clone())
            .collect())
    }

    /// Waits until `Progressing` has one of these reasons for the present spec.
    pub fn wait_for_reason(&self, reasons: &[&str]) -> Result<()> {
        wait_for(&reasons.join(" or "), LIMIT, || {
            let (_, reason, message) = self
                .database
                .condition("Progressing")?
                .context("not seen yet")?;
            ensure!(reasons.contains(&&*reason), "{reason}: {message}");
            Ok(Some(()))
        })
    }

    /// Waits for the plan, and approves what it waits for; answers how many approvals that took.
    pub fn approve_all(&self) -> Result<usize> {
        let (mut outcome, mut approvals) = (self.order("wait", &[]), 0);
        while outcome
            .as_ref()
            .is_err_and(|error| error.to_string().contains("exit status: 4"))
            && approvals < 2
        {
            let hash = self.database.get()?["status"]["pendingPlan"]["hash"].clone();
            outcome = self.order("approve", &[hash.as_str().context("no plan waits")?]);
            approvals += 1;
        }
        outcome.map(|_| approvals)
    }

    /// Has the application write.
    pub fn begin(&self) -> Result<Instant> {
        self.database.start_writing(self.last + 1)?;
        Ok(Instant::now())
    }

    /// Has it write on, if it has ended with its node.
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

    /// Waits until it is whole, reads all back, and prints a line.
    pub fn end(&mut self, what: &str, begun: Instant) -> Result<()> {
        let database = &self.database;
        database.wait_ready(self.members)?;
        let seconds = begun.elapsed().as_secs();
        self.resume()?;
        let whole = now_milliseconds()?;
        wait_for("a write after it", LIMIT, || {
            Ok(database
                .written()?
                .last()
                .filter(|it| it.0 > whole)
                .copied())
        })?;
        let written = database.stop_writing()?;
        let start = now_milliseconds()? - u64::try_from(begun.elapsed().as_millis())?;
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

    /// Does something between [`Self::begin`] and [`Self::end`].
    pub fn during(&mut self, what: &str, act: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let begun = self.begin()?;
        let outcome = act(self).and_then(|()| self.end(what, begun));
        outcome
            .with_context(|| format!("{}: {what}\n{}", self.database.name, self.database.story()))
    }

    /// Gives all members volumes of another StorageClass.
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
            "claims are of {classes:?}"
        );
        Ok(())
    }

    /// The type's memory and so many MiB more.
    pub fn memory(&self, more: u64) -> Result<u64> {
        let mib = self.database.profile.memory.replace("1Gi", "1024Mi");
        Ok(mib.trim_end_matches("Mi").parse::<u64>()? + more)
    }

    /// Fails unless every member's container has this limit, as its kernel says.
    pub fn has_memory(&self, mib: u64) -> Result<()> {
        for member in self.database.members()? {
            let look = "cat /sys/fs/cgroup/memory.max 2>/dev/null || cat /sys/fs/cgroup/memory/memory.limit_in_bytes";
            let limit = crate::faults::shell(&self.database, &member, look)?;
            ensure!(
                limit.trim() == (mib << 20).to_string(),
                "{member} has {limit} bytes"
            );
        }
        Ok(())
    }
}
