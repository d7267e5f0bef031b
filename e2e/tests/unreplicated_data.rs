//! Evictions, storage migrations and rolling updates keep a leader that has unreplicated data, until
//! the data is replicated or the user accepts its loss (ADR 61).

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use serde_json::{Value, json};

/// Long enough for a new health report to reach the status.
const HEALTH_CHECK_DELAY: Duration = Duration::from_secs(25);

#[test]
fn planned_leader_changes_wait_for_unreplicated_data() -> Result<()> {
    for profile in profiles()? {
        let Some(script) = profile.script("unreplicated") else {
            continue;
        };
        let Some(fixture) = fixture(&format!("unreplicated-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::create_with_records(&fixture, "db", &profile, 10)?;
        scenario(&database, &script).with_context(|| database.diagnostics())?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn scenario(database: &Database, script: &str) -> Result<()> {
    let (kubectl, members) = (&database.kubectl, database.profile.members);
    let run = |step: &str, name: &str| run_step(database, script, &[step, name]);
    let config: Value = serde_json::from_str(&run("config", "")?)?;
    database.edit(&json!({"config": config}))?;
    database.wait_ready(members)?;

    each_kind_is_protected(database, script)?;

    run("create", "kept")?;
    let migration = json!({"storage": {"storageClassName": "network"}});
    edit_until_blocked(database, &migration)?;
    run("replicate", "kept")?;
    database.wait_ready(members)?;
    run("verify", "kept")?;

    run("create", "lost")?;
    let update = json!({"podMetadata": {"labels": {"release": "2"}}});
    edit_until_blocked(database, &update)?;
    run("verify", "lost")?;
    database.order("accept", &json!({"restart": {"acceptDataLoss": true}}))?;
    kubectl.wait_complete("databaseoperation", "accept", LIMIT)?;
    database.wait_ready(members)?;
    wait_for_eviction_verdict(database, true)?;
    run("verify", "kept")?;

    // A single member must report the risk before its replacement exists.
    run("create", "single")?;
    database.edit(&json!({"members": 1}))?;
    database.wait_ready(1)?;
    sleep(HEALTH_CHECK_DELAY);
    let warnings = database.get()?["status"]["warnings"].to_string();
    ensure!(warnings.contains("LeaderChange"), "no risk in {warnings}");
    database.order("move", &json!({"rebuild": {"member": database.leader()?}}))?;
    wait_until_blocked(database)?;
    run("replicate", "single")?;
    kubectl.wait_complete("databaseoperation", "move", LIMIT)?;
    database.wait_ready(1)?;
    run("verify", "single")?;
    opting_out_releases_a_wait(database, script)?;
    database.verify(1, 10)
}

fn run_step(database: &Database, script: &str, arguments: &[&str]) -> Result<String> {
    let command = ["exec", database.client_pod(), "--", "sh", "-c", script, "-"];
    database.kubectl.run(&[&command, arguments].concat())
}

fn each_kind_is_protected(database: &Database, script: &str) -> Result<()> {
    for kind in run_step(database, script, &["kinds"])?.split_whitespace() {
        run_step(database, script, &["create", "alone", kind])?;
        wait_for_eviction_verdict(database, false)?;
        run_step(database, script, &["drop", "alone", kind])?;
        wait_for_eviction_verdict(database, true)?;
    }
    Ok(())
}

fn opting_out_releases_a_wait(database: &Database, script: &str) -> Result<()> {
    let kinds = run_step(database, script, &["kinds"])?;
    let kind = kinds.split_whitespace().next().context("no kinds")?;
    run_step(database, script, &["create", "cache", kind])?;
    sleep(HEALTH_CHECK_DELAY);
    database.order(
        "opt-out",
        &json!({"rebuild": {"member": database.leader()?}}),
    )?;
    wait_until_blocked(database)?;
    let config: Value = serde_json::from_str(&run_step(database, script, &["opt-out"])?)?;
    database.edit(&json!({"config": config}))?;
    (database.kubectl).wait_complete("databaseoperation", "opt-out", LIMIT)?;
    database.wait_ready(1)?;
    Ok(())
}

/// Checks that neither an eviction nor the edit `spec` replaces the leader.
fn edit_until_blocked(database: &Database, spec: &Value) -> Result<()> {
    let leader = database.leader()?;
    wait_for_eviction_verdict(database, false)?;
    database.edit(spec)?;
    wait_until_blocked(database)?;
    ensure!(database.leader()? == leader, "the leader changed");
    Ok(())
}

fn wait_until_blocked(database: &Database) -> Result<()> {
    wait_for("the reason UnreplicatedData", LIMIT, || {
        let ready = database.condition("Ready")?;
        Ok(ready.filter(|(_, reason, _)| reason == "UnreplicatedData"))
    })?;
    Ok(())
}

/// Waits until a dry run of the leader's eviction is allowed, or is denied by the disruption budget.
fn wait_for_eviction_verdict(database: &Database, is_allowed: bool) -> Result<()> {
    let kubectl = &database.kubectl;
    let leader = database.leader()?.context("no leader")?;
    let namespace = &kubectl.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/pods/{leader}/eviction?dryRun=All");
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": leader}});
    wait_for("the disruption budget", LIMIT, || {
        match kubectl.run_with(&["create", "--raw", &path, "-f", "-"], &body.to_string()) {
            Err(error) if !format!("{error:#}").contains("disruption budget") => Err(error),
            result => Ok((result.is_ok() == is_allowed).then_some(())),
        }
    })
}
