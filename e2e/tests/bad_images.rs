//! An image that violates the standard or has faulty verbs is reported with the cause. The Database
//! recovers after a correction.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::profile::{Profile, Refused};
use serde_json::{Value, json};

#[test]
fn an_image_that_breaks_the_standard_is_refused_by_its_class() -> Result<()> {
    let Some(fixture) = fixture("bad-image")? else {
        return Ok(());
    };
    let unknown = format!("localhost/backlot/nowhere@sha256:{}", "0".repeat(64));
    for (image, reason, expected) in [
        (
            fixture.image("fake-no-manifest")?,
            "ImageRefused",
            "/db/manifest.yaml",
        ),
        (
            fixture.image("fake-bad-manifest")?,
            "ImageRefused",
            "the image's manifest violates the standard: ",
        ),
        (
            fixture.image("fake-other-standard")?,
            "ImageRefused",
            "`9.0`, but this operator supports 0.1",
        ),
        (unknown, "Inspecting", "nowhere"),
    ] {
        let class = make_class(&fixture, &image)?;
        let what = format!("{image} refused");
        let found = wait_for(&what, Duration::from_mins(2), || {
            let object = fixture
                .kubectl
                .get("databaseclass", &class)?
                .context("no class")?;
            let condition = object["status"]["conditions"][0].clone();
            Ok(
                (condition["reason"] == reason && text(&condition["message"]).contains(expected))
                    .then_some(condition),
            )
        });
        let outcome = found.and_then(|_| refused_database(&fixture, &class, reason));
        fixture.kubectl.run(&["delete", "databaseclass", &class])?;
        outcome.context(what)?;
    }
    fixture.clean_up()
}

#[test]
fn faulty_verbs_are_reported_and_a_corrected_spec_recovers() -> Result<()> {
    let Some(fixture) = fixture("bad-verbs")? else {
        return Ok(());
    };
    let class = make_class(&fixture, &fixture.image("fake")?)?;
    let outcome = misbehave(&fixture, &class);
    if outcome.is_ok() {
        fixture.clean_up()?;
    }
    fixture.kubectl.run(&["delete", "databaseclass", &class])?;
    outcome
}

fn misbehave(fixture: &Fixture, class: &str) -> Result<()> {
    let profile = profile(class);
    let ways = [
        ("hang", "DeadlineExceeded"),
        ("crash", "signal 6"),
        ("garbage", "GarbageResult"),
        ("huge", "1048576 bytes"),
    ];
    let databases = ways.map(|(way, _)| Database::new(&fixture.kubectl, way, &profile));
    for database in &databases {
        let mut manifest = database.manifest(1);
        manifest["spec"]["config"] = json!({"misbehave": format!("found:{}", database.name)});
        fixture.kubectl.apply(&manifest.to_string())?;
    }
    for (database, (way, expected)) in databases.iter().zip(ways) {
        wait_for(&format!("the report of found:{way}"), LIMIT, || {
            let ready = database.condition("Ready")?;
            Ok(ready.filter(|(_, reason, message)| {
                reason == "BootstrapFailed" && message.contains(expected)
            }))
        })
        .with_context(|| database.diagnostics())?;
    }
    for database in &databases {
        database.edit(&json!({"config": {"misbehave": null}}))?;
        database.wait_ready(1)?;
    }
    let [first, ..] = &databases;
    let before = container(fixture, first)?;
    for way in ["health:hang", "health:garbage", "role:huge", "role:crash"] {
        first.edit(&json!({"config": {"misbehave": way}}))?;
        wait_for(
            &format!("the report of {way}"),
            Duration::from_mins(3),
            || {
                Ok(first
                    .condition("Ready")?
                    .filter(|(status, _, _)| status == "False"))
            },
        )
        .with_context(|| first.diagnostics())?;
        first.edit(&json!({"config": {"misbehave": null}}))?;
        first.wait_ready(1)?;
    }
    ensure!(
        container(fixture, first)? == before,
        "a verb that misbehaved restarted the container"
    );
    Ok(())
}

fn make_class(fixture: &Fixture, image: &str) -> Result<String> {
    // Classes are cluster-scoped, so the name includes the test's namespace.
    let name = image
        .rsplit('/')
        .next()
        .and_then(|name| name.split('@').next())
        .context("an image has a name")?;
    let class = format!("{name}-{}", fixture.kubectl.namespace);
    let object = json!({
        "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseClass", "metadata": {"name": class},
        "spec": {"versions": [{"version": "1", "image": image}]},
    });
    fixture.kubectl.apply(&object.to_string())?;
    Ok(class)
}

/// Checks that a Database of an unusable class reports the reason and gets no pods.
fn refused_database(fixture: &Fixture, class: &str, reason: &str) -> Result<()> {
    let database = Database::new(&fixture.kubectl, "db", &profile(class));
    database.create()?;
    let reason = if reason == "Inspecting" {
        "ImageNotInspected"
    } else {
        reason
    };
    wait_for(
        "the refusal in the Database status",
        Duration::from_mins(1),
        || {
            Ok(database
                .condition("Ready")?
                .filter(|(status, why, _)| status == "False" && why == reason))
        },
    )?;
    ensure!(
        fixture
            .kubectl
            .list("pods", "backlot.dev/database=db")?
            .is_empty(),
        "a pod was made"
    );
    fixture.kubectl.run(&["delete", "database", "db"]).map(drop)
}

fn container(fixture: &Fixture, database: &Database) -> Result<String> {
    let pod = fixture
        .kubectl
        .get("pod", &format!("{}-0", database.name))?
        .context("no pod")?;
    Ok(text(&pod["status"]["containerStatuses"][0]["containerID"]))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn profile(class: &str) -> Profile {
    Profile {
        storage: None,
        storage_for_backups: None,
        damage: None,
        mask: None,
        upgrade: None,
        shell: None,
        grants: None,
        unrelated_grant: None,
        objects: vec![],
        capabilities: backlot_e2e::profile::Capabilities::default(),
        backup: None,
        full_stops_writes: false,
        lost_needs_a_person: false,
        class: class.to_owned(),
        memory: "64Mi".to_owned(),
        members: 1,
        grown: 1,
        shrunk: 1,
        refused: Refused {
            key: String::new(),
            value: String::new(),
            message: String::new(),
        },
        demo: vec![],
        stress: [].into(),
        live: None,
        restart: None,
    }
}
