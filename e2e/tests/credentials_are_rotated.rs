//! Rotates a Database's internal keys and passwords under load. Afterwards, the old credentials are
//! rejected, and failover and backups still work.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::load::Load;
use backlot_e2e::probe::WriteProbe;
use backlot_e2e::refusal::Refusal;
use backlot_e2e::store;
use serde_json::json;

#[test]
fn keys_and_passwords_are_replaced_without_a_restart_or_a_failed_write() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| it.script("once").is_some()) {
        let Some(fixture) = fixture(&format!("rotation-{}", profile.class))? else {
            return Ok(());
        };
        let load = Load::new(&fixture, profile, &json!({}))?;
        let database = &load.database;
        let has_log = profile.backup.as_ref().is_some_and(|it| it.spool.is_some());
        if has_log {
            let store = store::make(&fixture.kubectl)?;
            database.edit(&json!({"backup": {"storeName": store, "logArchive": true}}))?;
            database.wait_true("Protected")?;
            database.wait_ready(load.members)?;
        }
        let containers = load.containers()?;
        let secret = || {
            let secret = fixture
                .kubectl
                .get("secret", &format!("{}-cluster", database.name))?;
            anyhow::Ok(secret.context("no Secret")?["data"].clone())
        };
        let (probe, before) = (WriteProbe::new(database)?, secret()?);
        probe.keep()?;
        probe.without_failed_writes("keys and passwords", || rotate(&load, "1", "24h"))?;
        probe.once("/tmp/kept").context("no overlap")?;
        rotate(&load, "2", "0s")?;
        if profile.capabilities.rotates {
            probe.expect_refusal(Refusal::Authentication, "/tmp/kept")?;
        } else {
            probe.once("/tmp/kept")?;
        }
        ensure!(
            secret()?["ca.key"] != before["ca.key"],
            "the key is the old one"
        );
        ensure!(load.containers()? == containers, "a member was restarted");

        load.order("restart", &[])?;
        database.write(21, 40)?;
        database.verify(1, 40)?;
        if has_log {
            is_archived(&fixture, database)?;
        }
        fixture.clean_up()?;
        store::remove(&fixture.kubectl)?;
    }
    Ok(())
}

fn rotate(load: &Load, request: &str, overlap: &str) -> Result<()> {
    let (database, started) = (&load.database, Instant::now());
    database.edit(&json!({"rotation": {"requestId": request, "overlap": overlap}}))?;
    database.wait_ready(load.members)?;
    let message = wait_for("the rotation's end", LIMIT, || {
        let status = &database.get()?["status"]["rotation"];
        let has_ended = matches!(status["phase"].as_str(), Some("Overlap" | "Complete"));
        Ok(has_ended.then(|| status["message"].to_string()))
    })?;
    println!(
        "{:<14} {:>3} s  {message}",
        database.name,
        started.elapsed().as_secs()
    );
    database.refresh_binding()
}

/// Checks that writes after the rotation are archived, which requires the archiver to have the new
/// keys.
fn is_archived(fixture: &Fixture, database: &Database) -> Result<()> {
    let from = json!({"storeName": fixture.kubectl.namespace, "targetTime": store::moment()});
    let copy = database.restore("copy", &from)?;
    copy.wait_true("Restored")?;
    copy.start_client(&fixture.image("client")?)?;
    copy.verify(1, 40)
}
