//! Invalid input is refused with the field, the value and a remedy. Running members are unaffected,
//! and reverting the edit clears the error.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use serde_json::{Value, json};

/// Timeout for a refusal to appear in the status.
const TIMEOUT: Duration = Duration::from_mins(1);

#[test]
fn a_bad_edit_is_refused_and_reverting_recovers() -> Result<()> {
    let Some(fixture) = fixture("bad-edit")? else {
        return Ok(());
    };
    for profile in profiles()? {
        let database = Database::new(&fixture.kubectl, &format!("db-{}", profile.class), &profile);
        database.create()?;
        database.wait_ready(profile.members)?;
        let (key, value) = (profile.refused.key.clone(), profile.refused.value.clone());
        refused(
            &database,
            &json!({"config": {key.clone(): value}}),
            "InvalidSetting",
            &profile.refused.message,
        )?;
        lose_pod(&fixture, &database)?;
        let before = pods(&fixture, &database)?;
        database.edit(&json!({"config": {key: null}}))?;
        database.wait_ready(profile.members)?;
        refused(
            &database,
            &json!({"version": "99"}),
            "VersionNotFound",
            "has no version 99",
        )?;
        database.edit(&json!({"version": null}))?;
        refused(
            &database,
            &json!({"resources": {"limits": {"memory": "1Mi"}}}),
            "MemoryTooSmall",
            "needs at least",
        )?;
        database.edit(&json!({"resources": {"limits": {"memory": profile.memory}}}))?;
        refused(
            &database,
            &json!({"changes": {"maintenanceWindow": {"schedule": "0 25 * * *", "duration": "1h"}}}),
            "InvalidChangePolicy",
            "0 25 * * *",
        )?;
        database.edit(&json!({"changes": null}))?;
        database.wait_ready(profile.members)?;
        ensure!(
            pods(&fixture, &database)? == before,
            "a refused edit changed a pod of {}",
            profile.class
        );
    }
    fixture.clean_up()
}

#[test]
fn api_server_rejects_invalid_specs() -> Result<()> {
    let Some(fixture) = fixture("bad-object")? else {
        return Ok(());
    };
    let profile = profiles()?.into_iter().next().context("no types")?;
    let create = |name: &str, change: &dyn Fn(&mut Value)| -> Result<String> {
        let mut manifest = Database::new(&fixture.kubectl, name, &profile).manifest(1);
        change(&mut manifest);
        let error = fixture
            .kubectl
            .apply(&manifest.to_string())
            .err()
            .with_context(|| format!("{name} was accepted"))?;
        Ok(error.to_string())
    };
    let rejection = create("a-name-that-is-much-too-long-for-a-db", &|_| {})?;
    ensure!(rejection.contains("at most 32 characters"), "{rejection}");
    let rejection = create("zero", &|manifest| manifest["spec"]["members"] = json!(0))?;
    ensure!(rejection.contains("spec.members"), "{rejection}");
    let rejection = create("size", &|manifest| {
        manifest["spec"]["storage"]["size"] = json!("much");
    })?;
    ensure!(rejection.contains("spec.storage.size"), "{rejection}");
    let rejection = create("formats", &|manifest| {
        manifest["spec"]["tls"] = json!({"duration": "banana"});
        manifest["spec"]["backup"] = json!({"storeName": "vault", "schedule": "nonsense"});
    })?;
    ensure!(rejection.contains("spec.tls.duration"), "{rejection}");
    ensure!(rejection.contains("spec.backup.schedule"), "{rejection}");
    let rejection = create("policy", &|manifest| {
        manifest["spec"]["deletionPolicy"] = json!("Forget");
    })?;
    ensure!(rejection.contains("deletionPolicy"), "{rejection}");
    let database = Database::new(&fixture.kubectl, "unknown", &profile);
    let mut manifest = database.manifest(1);
    manifest["spec"]["className"] = json!("no-such-class");
    fixture.kubectl.apply(&manifest.to_string())?;
    wait_for_refusal(
        &database,
        "ClassNotFound",
        "there is no DatabaseClass no-such-class",
    )?;
    let rejection = database
        .edit(&json!({"className": profile.class}))
        .err()
        .context("spec.className was changed")?
        .to_string();
    ensure!(
        rejection.contains("spec.className is immutable"),
        "{rejection}"
    );
    fixture.kubectl.run(&["delete", "database", "unknown"])?;
    null_does_not_block_later_writes(&fixture)?;
    fixture.clean_up()
}

/// A Helm template produces `null` for an empty value. If Kubernetes stored it, the rule that makes
/// the spec immutable would reject every write.
fn null_does_not_block_later_writes(fixture: &Fixture) -> Result<()> {
    let backup = json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseBackup",
        "metadata": {"name": "templated"}, "spec": {"databaseName": "unknown", "storeName": null}});
    let kubectl = &fixture.kubectl;
    kubectl.run_with(&["create", "-f", "-"], &backup.to_string())?;
    kubectl.run(&["label", "databasebackup", "templated", "team=shop"])?;
    Ok(())
}

#[test]
fn paused_database_is_not_changed() -> Result<()> {
    let Some(fixture) = fixture("paused")? else {
        return Ok(());
    };
    let profile = profiles()?.into_iter().next().context("no types")?;
    let database = Database::new(&fixture.kubectl, "db", &profile);
    database.create()?;
    database.wait_ready(profile.members)?;
    database.edit(&json!({"paused": true, "members": profile.grown}))?;
    wait_for("Paused", TIMEOUT, || {
        Ok(database
            .condition("Progressing")?
            .filter(|(_, reason, _)| reason == "Paused"))
    })?;
    let members = database.members()?.len();
    ensure!(
        members == profile.members as usize,
        "{members} members while paused"
    );
    database.edit(&json!({"paused": false}))?;
    database.wait_ready(profile.grown)?;
    fixture.clean_up()
}

/// Deletes a member's pod while the operator rejects the Database's spec, and checks that the
/// member becomes ready again.
fn lose_pod(fixture: &Fixture, database: &Database) -> Result<()> {
    let member = database.members()?.pop().context("no members")?;
    fixture
        .kubectl
        .run(&["delete", "pod", &member, "--wait=true"])?;
    let all = database.profile.members;
    wait_for(&format!("{member} back"), LIMIT, || {
        let pod = fixture.kubectl.get("pod", &member)?.unwrap_or_default();
        let is_back = pod["status"]["containerStatuses"][0]["ready"] == true;
        Ok((is_back && database.get()?["status"]["readyMembers"] == all).then_some(()))
    })
    .with_context(|| database.diagnostics())
}

fn refused(database: &Database, edit: &Value, reason: &str, message: &str) -> Result<()> {
    database.edit(edit)?;
    wait_for_refusal(database, reason, message)
}

fn wait_for_refusal(database: &Database, reason: &str, message: &str) -> Result<()> {
    wait_for(
        &format!("{} refused with {reason}", database.name),
        TIMEOUT,
        || {
            let ready = database.condition("Ready")?;
            Ok(ready.filter(|(status, why, text)| {
                status == "False" && why == reason && text.contains(message)
            }))
        },
    )
    .map(drop)
}

fn pods(fixture: &Fixture, database: &Database) -> Result<Vec<String>> {
    let pods = fixture
        .kubectl
        .list("pods", &format!("backlot.dev/database={}", database.name))?;
    Ok(pods
        .iter()
        .map(|pod| {
            format!(
                "{} {}",
                pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["containerID"]
            )
        })
        .collect())
}
