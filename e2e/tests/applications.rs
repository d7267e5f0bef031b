//! Real frameworks and drivers, with default options and the binding's unchanged `uri`, keep working
//! across a leader change, a rolling restart and an in-place restore.
//!
//! `images/ENGINE/test/applications` builds an image with one executable per application in
//! `/applications`. Each reads the binding in `/bindings/db`, runs until it is killed, and prints a
//! line that starts with `ok` after every successful round trip.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, backlot, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::store;
use serde_json::{Value, json};

/// Time within which every application must resume once the database is ready.
const RESUME_TIMEOUT: Duration = Duration::from_mins(3);

#[test]
fn applications_resume_after_every_routine_operation() -> Result<()> {
    for mut profile in profiles()? {
        if profile.script("applications/Containerfile").is_none() {
            continue;
        }
        profile.storage = profile.storage_for_backups.take();
        let Some(fixture) = fixture(&format!("applications-{}", profile.class))? else {
            return Ok(());
        };
        let image = fixture.image(&format!("{}-applications", profile.class))?;
        let database = Database::new(&fixture.kubectl, "orders", &profile);
        database.create()?;
        if let Some(config) = profile.script("applications/config.json") {
            database.edit(&json!({"config": serde_json::from_str::<Value>(&config)?}))?;
        }
        database.wait_ready(profile.members)?;
        start(&database, &image)?;

        if profile.can_switch_over() {
            operate(&database, "switchover", &json!({}))?;
        }
        operate(&database, "restart", &json!({}))?;
        if profile.backup.is_some() {
            restore(&database, &image)?;
        }
        stop(&database)?;
        if let Some(grants) = profile.script("applications/grants.json") {
            run_as_account(&fixture, &database, &image, &serde_json::from_str(&grants)?)?;
        }
        fixture.clean_up()?;
    }
    Ok(())
}

/// Runs a DatabaseOperation, and waits until the applications work again.
fn operate(database: &Database, operation: &str, parameters: &Value) -> Result<()> {
    // This scenario does not test durations. Some engines need a minute for each member, and a
    // switchover waits until the state of new consumers is replicated.
    let mut spec = json!({operation: parameters});
    if operation != "restore" {
        spec["notAfter"] = json!(format!("{:.0}", jiff::Timestamp::now() + LIMIT));
    }
    database.order(operation, &spec)?;
    let kubectl = &database.kubectl;
    kubectl.wait_complete("databaseoperation", operation, LIMIT)?;
    database.wait_ready(database.profile.members)?;
    wait_for_progress(database, &format!("the {operation}"))
}

fn restore(database: &Database, image: &str) -> Result<()> {
    let (kubectl, name) = (&database.kubectl, &database.name);
    let store = store::create(kubectl)?;
    backlot(&["backup", name, "--store", &store, "-n", &kubectl.namespace])?;
    let parameters = json!({
        "from": {"storeName": store, "databaseName": name},
        "clusterUid": database.get()?["status"]["clusterUid"],
        "acknowledgeClientRestart": true,
    });
    let backup = database.profile.backup.as_ref();
    if backup.is_some_and(|it| it.restore_needs_client_restart) {
        database.order("restore", &json!({"restore": parameters}))?;
        kubectl.wait_complete("databaseoperation", "restore", LIMIT)?;
        database.wait_ready(database.profile.members)?;
        stop(database)?;
        start(database, image)?;
    } else {
        operate(database, "restore", &parameters)?;
    }
    store::remove(kubectl)
}

/// Starts the same applications with the binding of a DatabaseAccount.
fn run_as_account(
    fixture: &Fixture,
    database: &Database,
    image: &str,
    grants: &Value,
) -> Result<()> {
    let account = json!({
        "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseAccount", "metadata": {"name": "shop"},
        "spec": {"databaseName": database.name, "grants": grants},
    });
    let kubectl = &fixture.kubectl;
    kubectl.apply(&account.to_string())?;
    kubectl.wait_for_message("databaseaccount", "shop", "can connect", LIMIT)?;
    start(&database.with_binding("shop-account"), image)
}

/// Creates the client pod and starts every application once. None is restarted if it exits.
fn start(database: &Database, image: &str) -> Result<()> {
    database.start_client_with(&json!(image), &json!({}))?;
    let script = "for path in /applications/*; do
        HOME=/tmp setsid $path </dev/null >/tmp/${path##*/}.log 2>&1 &
    done";
    shell(database, script)?;
    wait_for_progress(database, &format!("starting with {}", database.binding()))
}

fn stop(database: &Database) -> Result<()> {
    let delete = ["delete", "pod", database.client_pod()];
    database.kubectl.run(&delete).map(drop)
}

fn shell(database: &Database, script: &str) -> Result<String> {
    let command = ["exec", database.client_pod(), "--", "sh", "-c", script];
    database.kubectl.run(&command)
}

/// Returns the number of successful round trips of each application.
fn successes(database: &Database) -> Result<BTreeMap<String, u64>> {
    let script =
        "cd /applications; for name in *; do echo $name $(grep -c ^ok /tmp/$name.log); done";
    let parse = |line: &str| {
        let (name, count) = line.split_once(' ').context("an application has no log")?;
        Ok((name.to_owned(), count.parse()?))
    };
    shell(database, script)?.lines().map(parse).collect()
}

/// Waits until every application has succeeded several more times.
fn wait_for_progress(database: &Database, after: &str) -> Result<()> {
    let before = wait_for("the logs", LIMIT, || successes(database).map(Some))?;
    let resumed = wait_for("progress of every application", RESUME_TIMEOUT, || {
        std::thread::sleep(Duration::from_secs(2));
        let mut stuck = successes(database)?;
        stuck.retain(|name, count| *count < before[name] + 3);
        ensure!(stuck.is_empty(), "stuck: {:?}", stuck.keys());
        Ok(Some(()))
    });
    resumed.with_context(|| {
        let logs = shell(database, "tail -n 15 /tmp/*.log").unwrap_or_default();
        format!("after {after}:\n{logs}\n{}", database.diagnostics())
    })?;
    println!("after {after}: {:?} work", before.keys());
    Ok(())
}
