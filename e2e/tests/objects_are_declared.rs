//! DatabaseObjects are created in the engine, report drift, and are dropped only with
//! `deletionPolicy: Delete`.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::LIMIT;
use backlot_e2e::load::Load;
use backlot_e2e::profile::ObjectCase;
use serde_json::json;

#[test]
fn object_is_created_reports_drift_and_follows_its_deletion_policy() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| !it.objects.is_empty()) {
        let Some(fixture) = fixture(&format!("objects-{}", profile.class))? else {
            return Ok(());
        };
        let load = Load::new(&fixture, profile, &json!({}))?;
        for declared in &profile.objects {
            test_lifecycle(&load, declared).with_context(|| declared.spec.to_string())?;
            if declared.spec["type"] == "database" {
                grants_follow(&load, declared)?;
            }
        }
        load.database.verify(1, 20)?;
        fixture.clean_up()?;
    }
    Ok(())
}

/// Checks that a DatabaseAccount is Ready only while the logical database named in its grant
/// exists.
fn grants_follow(load: &Load, declared: &ObjectCase) -> Result<()> {
    let (kubectl, database) = (&load.database.kubectl, &load.database.name);
    let make = |kind: &str, spec| {
        let object = json!({"apiVersion": "backlot.dev/v1beta1", "kind": kind, "metadata": {"name": "it"}, "spec": spec});
        kubectl.apply(&object.to_string())
    };
    let name = &declared.spec["name"];
    let grant = json!({"kind": "database", "name": name, "access": "Write"});
    make(
        "DatabaseAccount",
        json!({"databaseName": database, "grants": [grant]}),
    )?;
    for _ in 0..2 {
        make(
            "DatabaseObject",
            json!({"databaseName": database, "type": "database", "name": name, "deletionPolicy": "Delete"}),
        )?;
        kubectl.wait_for_message(
            "databaseaccount",
            "it",
            "can connect to the database",
            LIMIT / 10,
        )?;
        kubectl.run(&["delete", "databaseobject", "it", "--timeout=120s"])?;
        kubectl.wait_for_message("databaseaccount", "it", "there is no", LIMIT / 10)?;
    }
    Ok(())
}

fn test_lifecycle(load: &Load, declared: &ObjectCase) -> Result<()> {
    let (kubectl, name) = (&load.database.kubectl, &*load.database.name);
    let shell = |input: &str| load.shell(input);
    let is_there = || anyhow::Ok(shell(&declared.seen[0])?.contains(&declared.seen[1]));
    let wait_for_object =
        |words| kubectl.wait_for_message("databaseobject", "it", words, LIMIT / 10);
    let declare = |policy: &str| {
        let mut spec = declared.spec.clone();
        (spec["databaseName"], spec["deletionPolicy"]) = (json!(name), json!(policy));
        let object = json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseObject", "metadata": {"name": "it"}, "spec": spec});
        kubectl.apply(&object.to_string())?;
        wait_for_object("matches the spec")
    };
    let delete = || kubectl.run(&["delete", "databaseobject", "it", "--timeout=120s"]);

    declare("Retain")?;
    ensure!(is_there()?, "the object does not exist in the engine");
    shell(&declared.by_hand[0])?;
    // Any edit triggers an immediate drift check.
    kubectl.run(&["label", "databaseobject", "it", "looked=again"])?;
    wait_for_object(&declared.by_hand[1])?;
    kubectl.patch("databaseobject", "it", &json!({"spec": {"requestId": "1"}}))?;
    wait_for_object("matches the spec")?;
    delete()?;
    ensure!(
        is_there()?,
        "the object was dropped despite Retain, or its drift was not corrected"
    );
    declare("Delete")?;
    delete()?;
    ensure!(!is_there()?, "the object was not dropped");
    Ok(())
}
