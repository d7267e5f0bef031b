//! A Database with twice as much unreplicated data as one volume holds is restored onto its own
//! spec, including dedicated voters, and onto more members. The status reports the progress.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, condition};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::store;
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_mins(25);

#[test]
fn more_data_than_one_volume_holds_is_restored() -> Result<()> {
    for mut profile in profiles()? {
        if profile.script("bulk").is_none() {
            continue;
        }
        let Some(fixture) = fixture(&format!("large-{}", profile.class))? else {
            return Ok(());
        };
        profile.storage = profile.storage_for_backups.take();
        let mebibytes = 2 * parse_mebibytes(profile.storage.as_deref().unwrap_or("512Mi"))?;
        let store = store::create_with_size(&fixture.kubectl, &format!("{}Mi", 2 * mebibytes))?;
        let started = Instant::now();
        let report = |what: &str| {
            let seconds = started.elapsed().as_secs();
            println!("{:<14} {seconds:>4} s  {what}", profile.class);
        };

        // The volumes are half full. A leaderless ring spreads unreplicated data so unevenly that its
        // fullest member would then reject writes.
        let size = if profile.capabilities.has_leader {
            4
        } else {
            6
        };
        let source = Database::new(&fixture.kubectl, "source", &profile);
        let count = create(&source, size, &Value::Null)?;
        source.wait_ready(count)?;
        source.start_client(&fixture.image("client")?)?;
        run_bulk(&source, "write", mebibytes)?;
        report(&format!("wrote {mebibytes} MiB"));
        report(&back_up(&source, "first", &store)?);
        source.write(1, 20)?;
        report(&back_up(&source, "second", &store)?);
        source.delete()?;

        let from = json!({"storeName": store, "databaseName": "source", "backupName": "second"});
        for (name, members) in [("same", size), ("larger", size + 1)] {
            let copy = Database::new(&fixture.kubectl, name, &profile);
            report(&restore(&fixture, &copy, members, &from)?);
            run_bulk(&copy, "verify", mebibytes)?;
            copy.verify(1, 20)?;
            copy.write(21, 30)?;
            report(&format!("verified the data on {members} members"));
            copy.delete()?;
        }
        fixture.clean_up()?;
        store::remove(&fixture.kubectl)?;
    }
    Ok(())
}

fn parse_mebibytes(size: &str) -> Result<u32> {
    Ok(match size.split_at(size.len() - 2) {
        (number, "Mi") => number.parse()?,
        (number, "Gi") => number.parse::<u32>()? * 1024,
        _ => bail!("storageForBackups must be given in Mi or Gi"),
    })
}

/// Creates a Database with a dedicated voter, if the image has one. Returns its number of pods.
fn create(database: &Database, members: u32, restore_from: &Value) -> Result<u32> {
    let voters = database.profile.capabilities.dedicated_voters.iter();
    let components: Vec<_> = voters.map(|it| json!({"name": it, "members": 1})).collect();
    let mut manifest = database.manifest(members);
    manifest["spec"]["components"] = json!(components);
    manifest["spec"]["deletionPolicy"] = json!("Delete");
    manifest["spec"]["restoreFrom"] = restore_from.clone();
    database.kubectl.apply(&manifest.to_string())?;
    Ok(members + u32::try_from(components.len())?)
}

fn run_bulk(database: &Database, mode: &str, mebibytes: u32) -> Result<()> {
    let script = database.profile.script("bulk").context("no test/bulk")?;
    let (pod, size) = (database.client_pod(), mebibytes.to_string());
    let exec = ["exec", "-i", pod, "--", "sh", "-s", "--", mode, &size];
    let output = database.kubectl.run_with(&exec, &script);
    output.with_context(|| database.diagnostics()).map(drop)
}

/// Takes a backup, and returns its summary.
fn back_up(source: &Database, name: &str, store: &str) -> Result<String> {
    let backup = json!({
        "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseBackup", "metadata": {"name": name},
        "spec": {"databaseName": source.name, "storeName": store},
    });
    source.kubectl.apply(&backup.to_string())?;
    let (_, reason, message) = wait_for("the end of the backup", LIMIT, || {
        let backup = source.kubectl.get("databasebackup", name)?;
        let backup = backup.context("the DatabaseBackup is missing")?;
        let has_failed = condition(&backup, "Failed").is_some();
        Ok(condition(&backup, "Complete").filter(|it| it.0 == "True" || has_failed))
    })?;
    ensure!(reason == "Stored", "{message}\n{}", source.diagnostics());
    Ok(message)
}

/// Restores a backup and starts a client. Returns the last progress that the status showed.
fn restore(fixture: &Fixture, copy: &Database, members: u32, from: &Value) -> Result<String> {
    let count = create(copy, members, from)?;
    let mut progress = None;
    let (_, reason, message) = wait_for("the end of the restore", LIMIT, || {
        let restored = copy.condition("Restored")?;
        progress = restored
            .clone()
            .filter(|it| it.2.contains("copied"))
            .or(progress.take());
        Ok(restored.filter(|it| it.1 != "Restoring"))
    })
    .with_context(|| copy.diagnostics())?;
    ensure!(reason == "Restored", "{message}\n{}", copy.diagnostics());
    copy.wait_ready(count)?;
    copy.start_client(&fixture.image("client")?)?;
    Ok(progress.context("the status never showed any progress")?.2)
}
