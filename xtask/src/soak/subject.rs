//! The database under test, and the checks that follow every event.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::application::{Application, wait_for_write};
use backlot_e2e::cluster::Fixture;
use backlot_e2e::database::{Database, now_milliseconds};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::profile::Profile;
use backlot_e2e::{faults, store};
use serde_json::json;

use super::restore::RestoreCheck;
use super::{Event, status};
use crate::disruption::{RECOVERY_TIMEOUT, Target, wait_for_condition, wait_until_settled};

/// Name of the workload that fills each volume to 70 % with a file. Unlike other workloads, it
/// needs no engine-specific code.
const FULL_DISK: &str = "full-disk";

/// A database with a namespace and a backup store of its own.
pub struct Subject {
    fixture: Fixture,
    database: Database,
    workload: String,
    client_image: String,
    /// Number of the last acknowledged test record. All earlier records were acknowledged too.
    last_record: AtomicU32,
    /// Records that the in-place restore may have discarded. Their numbers are never reused,
    /// because a surviving record would hide a lost write.
    discarded: OnceLock<RangeInclusive<u32>>,
}

impl Subject {
    /// Creates the database with the settings of the workload, and waits until it is protected.
    ///
    /// # Errors
    ///
    /// Fails if a cluster operation or a check fails.
    pub fn create(
        fixture: Fixture,
        profile: &Profile,
        workload: &str,
        is_upgraded: bool,
    ) -> Result<Self> {
        fixture.kubectl.make_namespace()?;
        let settings = &profile.stress[workload];
        let profile = Profile {
            memory: settings.memory.as_ref().unwrap_or(&profile.memory).clone(),
            storage: Some("2048Mi".to_owned()),
            // A second build of the same version, so that the upgrade needs no approval.
            upgrade: None,
            ..profile.clone()
        };
        let database = Database::new(&fixture.kubectl, "db", &profile);
        let mut manifest = database.manifest(profile.members);
        let spec = &mut manifest["spec"];
        if is_upgraded {
            spec["changes"] = json!({"upgradeWithoutBackup": true});
            spec["className"] = json!(fixture.class_with_two_versions(&profile)?);
            spec["version"] = json!("old");
        }
        spec["deletionPolicy"] = json!("Delete");
        spec["resources"]["limits"]["cpu"] = json!(settings.cpu);
        spec["config"] = json!(settings.config);
        let store = store::create_with_size(&fixture.kubectl, "8Gi")?;
        spec["backup"] = json!({"storeName": store, "logArchive": archives_log(&profile)});
        fixture.kubectl.apply(&manifest.to_string())?;
        wait_until_settled(&database).with_context(|| database.diagnostics())?;
        let client_image = fixture.image("client")?;
        database.start_client(&client_image)?;
        database.write(1, 1)?;
        Ok(Self {
            fixture,
            database,
            workload: workload.to_owned(),
            client_image,
            last_record: AtomicU32::new(1),
            discarded: OnceLock::new(),
        })
    }

    /// Runs one event under the workload and checks the result. Returns the longest gap between
    /// acknowledged writes, and a restore check for the caller to run later.
    ///
    /// # Errors
    ///
    /// Fails if a cluster operation or a check fails.
    pub fn test(&self, event: Event, delay: Duration) -> Result<(Duration, RestoreCheck)> {
        let database = &self.database;
        let mut target = Target::leader(&self.fixture, database, &self.client_image)?;
        let settings = &database.profile.stress[&self.workload];
        target.scale_in_refusal = settings.scale_in_refusal.as_deref();
        let application = Application::install(database)?;
        self.start_workload(&application)?;
        if archives_log(&database.profile) {
            self.back_up().context("backup under load")?;
        }
        sleep(delay);
        let written = match event {
            Event::Disruption(disruption) => {
                self.observe(|| (disruption.run)(&target).map(|()| Vec::new()))?
            }
            Event::PowerLoss => self.lose_power()?,
            Event::InPlaceRestore => self.restore_in_place(&target)?,
        };
        let last_record = last_record(&written)?;
        self.last_record.store(last_record, Ordering::Relaxed);
        wait_for_condition(database, "Degraded", "False")?;
        wait_until_settled(database)?;
        database.refresh_binding()?;
        self.verify_up_to(last_record)
            .context("acknowledged writes")?;
        let gaps = written
            .windows(2)
            .map(|pair| pair[1].0.saturating_sub(pair[0].0));
        let gap = Duration::from_millis(gaps.max().unwrap_or_default());
        Ok((gap, self.restore_point(&application)?))
    }

    fn verify_up_to(&self, last_record: u32) -> Result<()> {
        let Some(discarded) = self.discarded.get() else {
            return self.database.verify(1, last_record);
        };
        self.database.verify(1, discarded.start() - 1)?;
        self.database.verify(discarded.end() + 1, last_record)
    }

    /// Restores a backup that is taken under load. Returns the application's acknowledgements.
    fn restore_in_place(&self, target: &Target<'_>) -> Result<Vec<(u64, u32)>> {
        /// Number of a test record that is higher than any that the application writes by itself.
        const MARKER: u32 = 900_000;
        let database = &self.database;
        let before_backup = database.written()?;
        let backup = self.back_up().context("backup under load")?;
        // The workload may hold every connection, so it pauses for the marker.
        self.restart_application(|| database.write(MARKER, MARKER))?;
        let from =
            json!({"storeName": self.store(), "databaseName": database.name, "backupName": backup});
        let replaces = database.get()?["status"]["clusterUid"].take();
        let mut action = json!({"restore": {"from": from, "clusterUid": replaces}});
        let backup = database.profile.backup.as_ref();
        let needs_restart = backup.is_some_and(|it| it.restore_needs_client_restart);
        if needs_restart {
            let outcome = format!("{:?}", target.operate(&action));
            ensure!(
                outcome.contains("spec.restore.acknowledgeClientRestart"),
                "not refused: {outcome}"
            );
            action["restore"]["acknowledgeClientRestart"] = json!(true);
        }
        let written = self.observe(|| {
            target.operate(&action)?;
            let discarded = last_record(&before_backup)? + 1..=last_record(&database.written()?)?;
            ensure!(self.discarded.set(discarded).is_ok(), "restored twice");
            if needs_restart {
                return self.restart_application(|| Ok(()));
            }
            Ok(Vec::new())
        })?;
        database.refresh_binding()?;
        database.verify(1, 1)?;
        let marker = MARKER.to_string();
        let found = database.client(&["verify", &marker, &marker]);
        ensure!(
            found
                .as_ref()
                .is_err_and(|it| it.to_string().contains(r#""missing": 1"#)),
            "a record from after the backup must be missing: {found:?}"
        );
        Ok(written)
    }

    /// Stops the test application, runs `while_stopped` and starts the application again. Returns
    /// the writes that were acknowledged before the stop.
    fn restart_application(
        &self,
        while_stopped: impl FnOnce() -> Result<()>,
    ) -> Result<Vec<(u64, u32)>> {
        let written = self.database.stop_writing()?;
        while_stopped()?;
        self.last_record
            .store(last_record(&written)?, Ordering::Relaxed);
        self.start_workload(&Application::install(&self.database)?)?;
        Ok(written)
    }

    fn start_workload(&self, application: &Application<'_>) -> Result<()> {
        let mut workloads: Vec<_> = self.workload.split('+').collect();
        if workloads.contains(&FULL_DISK) {
            for member in self.database.members()? {
                faults::fill_to(&self.database, &member, 70)?;
            }
        }
        workloads.retain(|it| *it != FULL_DISK);
        application.start(self.last_record.load(Ordering::Relaxed) + 1, &workloads)
    }

    /// Checks that the database and the application recover from `event` under load, and that the
    /// `Available` condition stays accurate. Then stops the application and returns all
    /// acknowledged writes. If `event` restarts the application, it must return the writes from
    /// before the restart.
    fn observe(&self, event: impl FnOnce() -> Result<Vec<(u64, u32)>>) -> Result<Vec<(u64, u32)>> {
        let mut written = Vec::new();
        let samples = status::sample_during(&self.database, || {
            written = event()?;
            // Status may not show the fault yet.
            sleep(Duration::from_secs(5));
            wait_until_settled(&self.database)?;
            wait_for_write(&self.database)
        })?;
        written.extend(self.database.stop_writing()?);
        let times: Vec<_> = written.iter().map(|(time, _)| *time).collect();
        status::check(&samples, &times)?;
        Ok(written)
    }

    fn lose_power(&self) -> Result<Vec<(u64, u32)>> {
        let names = ["get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"];
        let nodes = self.fixture.kubectl.run(&names)?;
        for action in [Fixture::kill_node, Fixture::restore_node] {
            nodes
                .split(' ')
                .try_for_each(|node| action(&self.fixture, node))?;
        }
        let read_log = || self.database.written().map(Some);
        let mut written = wait_for("the client pod", RECOVERY_TIMEOUT, read_log)?;
        let next = last_record(&written)? + 1;
        self.database.write(next, next)?;
        written.push((now_milliseconds()?, next));
        Ok(written)
    }

    /// Takes a backup and returns its name.
    fn back_up(&self) -> Result<String> {
        let name = format!("backup-{}", now_milliseconds()?);
        let backup = json!({
            "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseBackup",
            "metadata": {"name": name}, "spec": {"databaseName": self.database.name},
        });
        self.fixture.kubectl.apply(&backup.to_string())?;
        self.fixture
            .kubectl
            .wait_complete("databasebackup", &name, RECOVERY_TIMEOUT)?;
        Ok(name)
    }

    /// Returns a check that the current data can be restored. With log archiving, the check uses
    /// point-in-time recovery from the backup taken before the event. Otherwise takes a new backup.
    fn restore_point(&self, application: &Application<'_>) -> Result<RestoreCheck> {
        let digest = application.digest()?;
        ensure!(!digest.trim().is_empty(), "the digest is empty");
        let from = if archives_log(&self.database.profile) {
            json!({"storeName": self.store(), "targetTime": jiff::Timestamp::now()})
        } else {
            json!({"storeName": self.store(), "backupName": self.back_up()?})
        };
        Ok(RestoreCheck::new(from, digest))
    }

    /// Runs a check that [`Self::test`] returned.
    ///
    /// # Errors
    ///
    /// Fails if a cluster operation or a check fails.
    pub fn check_restore(&self, check: &RestoreCheck) -> Result<()> {
        check.run(&self.database, &self.client_image)
    }

    fn store(&self) -> &str {
        &self.fixture.kubectl.namespace
    }

    /// Status, events, and the logs of the application and every member.
    pub fn diagnostics(&self) -> String {
        let mut text =
            Application::install(&self.database).map_or_else(|it| it.to_string(), |it| it.log());
        text += &self.database.diagnostics();
        for member in self.database.members().unwrap_or_default() {
            let log = self
                .fixture
                .kubectl
                .run(&["logs", &member, "-c", "engine", "--tail=1500"]);
            let _ = write!(text, "\n== {member}\n{}", log.unwrap_or_default());
        }
        text
    }

    /// Deletes the namespace and the store.
    ///
    /// # Errors
    ///
    /// Fails if a cluster operation or a check fails.
    pub fn remove(self) -> Result<()> {
        // Every database already has the policy Delete, and some are being deleted.
        self.fixture
            .kubectl
            .run(&["delete", "databases", "--all", "--timeout=5m"])?;
        self.fixture.clean_up()?;
        store::remove(&self.fixture.kubectl)
    }
}

fn archives_log(profile: &Profile) -> bool {
    profile.backup.as_ref().is_some_and(|it| it.spool.is_some())
}

fn last_record(written: &[(u64, u32)]) -> Result<u32> {
    Ok(written.last().context("no write was acknowledged")?.1)
}
