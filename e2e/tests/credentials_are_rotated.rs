//! A Database's own keys and passwords are replaced under load; afterwards the old ones open nothing, and failover and backups work.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Scene, profiles, scene};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::knocker::Knocker;
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::load::Load;
use backlot_e2e::refusal::Refusal;
use backlot_e2e::store;
use serde_json::json;

#[test]
fn keys_and_passwords_are_replaced_without_a_restart_or_a_failed_write() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| it.script("once").is_some()) {
        let Some(scene) = scene(&format!("rotation-{}", profile.class))? else {
            return Ok(());
        };
        let load = Load::new(&scene, profile, &json!({}))?;
        let database = &load.database;
        let has_log = profile.backup.as_ref().is_some_and(|it| it.spool.is_some());
        if has_log {
            let store = store::make(&scene.kubectl)?;
            database.edit(&json!({"backup": {"storeName": store, "logArchive": true}}))?;
            database.wait_true("Protected")?;
            database.wait_ready(load.members)?;
        }
        let containers = load.containers()?;
        let secret = || {
            let secret = scene
                .kubectl
                .get("secret", &format!("{}-cluster", database.name))?;
            anyhow::Ok(secret.context("no Secret")?["data"].clone())
        };
        let (knocker, before) = (Knocker::new(database)?, secret()?);
        knocker.keep()?;
        knocker.unharmed("keys and passwords", || rotate(&load, "1", "24h"))?;
        knocker.once("/tmp/kept").context("no overlap")?;
        rotate(&load, "2", "0s")?;
        if profile.offers.rotates {
            knocker.expect_refusal(Refusal::Authentication, "/tmp/kept")?;
        } else {
            knocker.once("/tmp/kept")?;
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
            is_archived(&scene, database)?;
        }
        scene.clean_up()?;
        store::remove(&scene.kubectl)?;
    }
    Ok(())
}

fn rotate(load: &Load, request: &str, overlap: &str) -> Result<()> {
    let (database, begun) = (&load.database, Instant::now());
    database.edit(&json!({"rotation": {"requestId": request, "overlap": overlap}}))?;
    database.wait_ready(load.members)?;
    let said = wait_for("the rotation's end", LIMIT, || {
        let said = database.get()?["status"]["rotation"]["message"].to_string();
        Ok((said.contains("replaced:") || said.contains("works until")).then_some(said))
    })?;
    println!(
        "{:<14} {:>3} s  {said}",
        database.name,
        begun.elapsed().as_secs()
    );
    database.refresh_binding()
}

/// What was written afterwards is in the store, by an archiver with the new keys.
fn is_archived(scene: &Scene, database: &Database) -> Result<()> {
    let from = json!({"storeName": scene.kubectl.namespace, "targetTime": store::moment()});
    let copy = database.restore("copy", &from)?;
    copy.wait_true("Restored")?;
    copy.start_client(&scene.image("client")?)?;
    copy.verify(1, 40)
}
