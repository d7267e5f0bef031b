//! Enables TLS on a running Database, renews its certificate, rotates its CA and lets the
//! certificate expire.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::faults::shell;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::load::Load;
use backlot_e2e::probe::WriteProbe;
use backlot_e2e::refusal::Refusal;
use serde_json::{Value, json};

#[test]
fn tls_changes_cause_no_restart_or_failed_write() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| it.script("once").is_some()) {
        let Some(fixture) = fixture(&format!("tls-{}", profile.class))? else {
            return Ok(());
        };
        let load = Load::new(&fixture, profile, &json!({"tls": {"mode": "Disabled"}}))?;
        let (database, containers) = (&load.database, load.containers()?);
        let probe = WriteProbe::new(database)?;
        let edit = |tls: Value| {
            database.edit(&json!({"tls": tls}))?;
            database.wait_ready(load.members)?;
            database.refresh_binding()
        };
        probe.without_failed_writes("Optional", || edit(json!({"mode": "Optional"})))?;
        probe.once("/bindings/db clear")?;
        probe.without_failed_writes("Required", || edit(json!({"mode": "Required"})))?;
        probe.expect_refusal(Refusal::Plaintext, "/bindings/db clear")?;
        probe.keep()?;
        probe.without_failed_writes("CA rotation", || {
            edit(json!({"rotation": {"requestId": "1", "overlap": "20s"}}))?;
            wait_for_tls_message(database, "a new CA")?;
            database.refresh_binding()?;
            wait_for_tls_message(database, "connections are rejected$")
        })?;
        probe.expect_refusal(Refusal::Certificate, "/tmp/kept")?;
        probe.without_failed_writes("two renewals", || {
            renewed(database, || edit(json!({"duration": "1m"})))?;
            renewed(database, || Ok(()))
        })?;
        ensure!(load.containers()? == containers, "a member was restarted");
        expires(&load, &probe).with_context(|| database.diagnostics())?;
        edit(json!({"mode": "Disabled"}))?;
        probe.once("/bindings/db clear")?;
        database.verify(1, 20)?;
        fixture.clean_up()?;
    }
    Ok(())
}

/// Waits until the message of `Encrypted` contains `words`. A `$` matches the end of the message.
fn wait_for_tls_message(database: &Database, words: &str) -> Result<()> {
    wait_for(words, LIMIT, || {
        Ok((database.wait_true("Encrypted")? + "$")
            .contains(words)
            .then_some(()))
    })
}

/// Runs `action` and waits until the members serve a new certificate.
fn renewed(database: &Database, action: impl FnOnce() -> Result<()>) -> Result<()> {
    let end = || anyhow::Ok(database.get()?["status"]["tls"]["notAfter"].clone());
    let before = end()?;
    action()?;
    wait_for("another certificate", LIMIT, || {
        Ok((end()? != before).then_some(()))
    })
}

/// Lets the certificate expire while the operator is stopped, then kills the leader. The other
/// members must elect a leader, and the former leader must rejoin.
fn expires(load: &Load, probe: &WriteProbe<'_>) -> Result<()> {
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
        probe.expect_refusal(Refusal::Certificate, "/bindings/db")?;
        let before = load.containers()?;
        // The command may end with the container.
        drop(shell(database, &leader, "kill 1"));
        wait_for("every member serves again", Duration::from_mins(3), || {
            let seen: Value = serde_json::from_str(&load.order("top", &["-o", "json"])?)?;
            let members = seen.as_object().context("no members")?.values();
            let ready = members
                .filter(|it| it["status"]["health"]["ready"] == true)
                .count();
            Ok((load.containers()? != before && ready == load.members as usize).then_some(()))
        })
    };
    let outcome = without();
    scale(&replicas)?;
    outcome?;
    wait_for("clients are served again", LIMIT, || {
        probe.once("/bindings/db").map(Some)
    })
}
