//! TLS is turned on for a Database that serves, is renewed, gets another authority, and outlives its certificate.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{profiles, scene};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::faults::shell;
use backlot_e2e::knocker::Knocker;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::load::Load;
use backlot_e2e::refusal::Refusal;
use serde_json::{Value, json};

#[test]
fn tls_comes_and_changes_without_a_restart_or_a_failed_write() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| it.script("once").is_some()) {
        let Some(scene) = scene(&format!("tls-{}", profile.class))? else {
            return Ok(());
        };
        let load = Load::new(&scene, profile, &json!({"tls": {"mode": "Disabled"}}))?;
        let (database, containers) = (&load.database, load.containers()?);
        let knocker = Knocker::new(database)?;
        let edit = |tls: Value| {
            database.edit(&json!({"tls": tls}))?;
            database.wait_ready(load.members)?;
            database.refresh_binding()
        };
        knocker.unharmed("Optional", || edit(json!({"mode": "Optional"})))?;
        knocker.once("/bindings/db clear")?;
        knocker.unharmed("Required", || edit(json!({"mode": "Required"})))?;
        knocker.expect_refusal(Refusal::Plaintext, "/bindings/db clear")?;
        knocker.keep()?;
        knocker.unharmed("another authority", || {
            edit(json!({"rotation": {"requestId": "1", "overlap": "20s"}}))?;
            says(database, "a new authority")?;
            database.refresh_binding()?;
            says(database, "refused$")
        })?;
        knocker.expect_refusal(Refusal::Certificate, "/tmp/kept")?;
        knocker.unharmed("two renewals", || {
            renewed(database, || edit(json!({"duration": "1m"})))?;
            renewed(database, || Ok(()))
        })?;
        ensure!(load.containers()? == containers, "a member was restarted");
        expires(&load, &knocker).with_context(|| database.story())?;
        edit(json!({"mode": "Disabled"}))?;
        knocker.once("/bindings/db clear")?;
        database.verify(1, 20)?;
        scene.clean_up()?;
    }
    Ok(())
}

/// Waits for these words in the condition `Encrypted`; `$` is its end.
fn says(database: &Database, words: &str) -> Result<()> {
    wait_for(words, LIMIT, || {
        Ok((database.wait_true("Encrypted")? + "$")
            .contains(words)
            .then_some(()))
    })
}

/// Until members were seen to serve another certificate than before `act`.
fn renewed(database: &Database, act: impl FnOnce() -> Result<()>) -> Result<()> {
    let end = || anyhow::Ok(database.get()?["status"]["tls"]["notAfter"].clone());
    let before = end()?;
    act()?;
    wait_for("another certificate", LIMIT, || {
        Ok((end()? != before).then_some(()))
    })
}

/// Nobody renews it, and then the leader is lost: the others elect one, and it finds that one when it is back.
fn expires(load: &Load, knocker: &Knocker<'_>) -> Result<()> {
    let (database, operator) = (&load.database, Kubectl::new("backlot-system"));
    let leader = database
        .leader()?
        .map_or_else(|| anyhow::Ok(database.members()?.remove(0)), Ok)?;
    let replicas = operator
        .get("deployment", "backlot-operator")?
        .context("no operator")?["spec"]["replicas"]
        .clone();
    let scale = |to: &Value| {
        operator.run(&[
            "scale",
            "deployment/backlot-operator",
            &format!("--replicas={to}"),
        ])
    };
    scale(&json!(0))?;
    let without = || {
        sleep(Duration::from_secs(75));
        knocker.expect_refusal(Refusal::Certificate, "/bindings/db")?;
        let before = load.containers()?;
        // The command may end with the container.
        drop(shell(database, &leader, "kill 1"));
        wait_for("every member serves again", Duration::from_mins(3), || {
            let seen: Value = serde_json::from_str(&load.order("top", &["-o", "json"])?)?;
            let members = seen.as_object().context("no members")?.values();
            let well = members
                .filter(|it| it["status"]["health"]["ready"] == true)
                .count();
            Ok((load.containers()? != before && well == load.members as usize).then_some(()))
        })
    };
    let outcome = without();
    scale(&replicas)?;
    outcome?;
    wait_for("clients are served again", LIMIT, || {
        knocker.once("/bindings/db").map(Some)
    })
}
