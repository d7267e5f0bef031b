//! What is declared is in the engine, a change by hand is shown, and nothing is dropped without consent.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{profiles, scene};
use backlot_e2e::database::LIMIT;
use backlot_e2e::load::Load;
use backlot_e2e::profile::Declared;
use serde_json::json;

#[test]
fn an_object_is_made_shows_drift_and_goes_only_with_consent() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| !it.objects.is_empty()) {
        let Some(scene) = scene(&format!("objects-{}", profile.class))? else {
            return Ok(());
        };
        let load = Load::new(&scene, profile, &json!({}))?;
        for declared in &profile.objects {
            life(&load, declared).with_context(|| declared.spec.to_string())?;
            if declared.spec["type"] == "database" {
                grants_follow(&load, declared)?;
            }
        }
        load.database.verify(1, 20)?;
        scene.clean_up()?;
    }
    Ok(())
}

/// An Account is Ready just while the database is there that it has a grant for.
fn grants_follow(load: &Load, declared: &Declared) -> Result<()> {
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
        kubectl.wait_says("databaseaccount", "it", "can connect", LIMIT / 10)?;
        kubectl.run(&["delete", "databaseobject", "it", "--timeout=120s"])?;
        kubectl.wait_says("databaseaccount", "it", "there is no", LIMIT / 10)?;
    }
    Ok(())
}

fn life(load: &Load, declared: &Declared) -> Result<()> {
    let (kubectl, name) = (&load.database.kubectl, &*load.database.name);
    let shell = |input: &str| match load.database.profile.script("shell") {
        Some(script) => kubectl.run(&[
            "exec",
            load.database.client_pod(),
            "--",
            "sh",
            "-c",
            &script,
            "shell",
            input,
        ]),
        None => load.backlot("connect", &[name], input),
    };
    let is_there = || anyhow::Ok(shell(&declared.seen[0])?.contains(&declared.seen[1]));
    let says = |words| kubectl.wait_says("databaseobject", "it", words, LIMIT / 10);
    let declare = |policy: &str| {
        let mut spec = declared.spec.clone();
        (spec["databaseName"], spec["deletionPolicy"]) = (json!(name), json!(policy));
        let object = json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseObject", "metadata": {"name": "it"}, "spec": spec});
        kubectl.apply(&object.to_string())?;
        says("is as declared")
    };
    let delete = || kubectl.run(&["delete", "databaseobject", "it", "--timeout=120s"]);

    declare("Retain")?;
    ensure!(is_there()?, "it is not in the engine");
    shell(&declared.by_hand[0])?;
    // Any edit has it looked at now.
    kubectl.run(&["label", "databaseobject", "it", "looked=again"])?;
    says(&declared.by_hand[1])?;
    kubectl.patch("databaseobject", "it", &json!({"spec": {"requestId": "1"}}))?;
    says("is as declared")?;
    delete()?;
    ensure!(
        is_there()?,
        "it was dropped without consent, or not set back"
    );
    declare("Delete")?;
    delete()?;
    ensure!(!is_there()?, "it was not dropped");
    Ok(())
}
