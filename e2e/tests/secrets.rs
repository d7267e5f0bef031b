//! No password appears in arguments, environment variables, logs, events, status or the audit log.
//! The audit log records who edited a Database and who read its keys.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::Layout;
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::wait_for;
use serde_json::Value;

#[test]
fn no_password_leaves_its_secret() -> Result<()> {
    let Some(fixture) = fixture("canary")? else {
        return Ok(());
    };
    for profile in profiles()? {
        let database =
            Database::create_with_records(&fixture, &format!("db-{}", profile.class), &profile, 5)?;
        let canaries = canaries(&database)?;
        ensure!(
            !canaries.is_empty(),
            "{} has no generated secret",
            profile.class
        );
        let audit = ("the audit log".to_owned(), audit(&fixture, &database)?);
        for (place, text) in places(&database)?.into_iter().chain([audit]) {
            for (name, canary) in &canaries {
                ensure!(
                    !text.contains(canary.as_str()),
                    "{name} of {} appears in {place}",
                    profile.class
                );
            }
        }
    }
    fixture.clean_up()
}

/// Edits the Database and reads its Secret as `alice`. Returns the audit log once it contains both
/// requests.
fn audit(fixture: &Fixture, database: &Database) -> Result<String> {
    let (name, secret) = (&*database.name, format!("{}-cluster", database.name));
    let alice = |arguments: &[&str]| {
        database
            .kubectl
            .run(&[&["--as=alice", "--as-group=system:masters"], arguments].concat())
    };
    alice(&[
        "patch",
        "database",
        name,
        "--type=merge",
        "-p",
        r#"{"spec": {"deletionPolicy": "Delete"}}"#,
    ])?;
    alice(&["get", "secret", &secret, "-o", "yaml"])?;
    let file = Layout::new(&fixture.cluster)?.logs().join("audit.log");
    wait_for("the audit log has both", Duration::from_secs(30), || {
        let log = std::fs::read_to_string(&file)?;
        let events = log
            .lines()
            .filter_map(|it| serde_json::from_str::<Value>(it).ok());
        let hers = |it: &Value| {
            it["impersonatedUser"]["username"] == "alice"
                && it["objectRef"]["namespace"] == fixture.kubectl.namespace
        };
        let hers: Vec<_> = events.filter(hers).collect();
        let edited = hers.iter().any(|it| {
            it["objectRef"]["name"] == name
                && it["requestObject"]["spec"]["deletionPolicy"] == "Delete"
        });
        let read = hers
            .iter()
            .any(|it| it["objectRef"]["name"] == secret && it["level"] == "Metadata");
        Ok((edited && read).then_some(log))
    })
}

/// Generated passwords by name, decoded.
fn canaries(database: &Database) -> Result<Vec<(String, String)>> {
    let secret = database
        .kubectl
        .get("secret", &format!("{}-cluster", database.name))?
        .context("no Secret")?;
    let data = secret["data"].as_object().cloned().unwrap_or_default();
    data.into_iter()
        .filter(|(key, _)| key.starts_with("secret."))
        .map(|(key, _)| {
            let template = format!("go-template={{{{index .data \"{key}\" | base64decode}}}}");
            let value = database.kubectl.run(&[
                "get",
                "secret",
                &format!("{}-cluster", database.name),
                "-o",
                &template,
            ])?;
            Ok((key, value))
        })
        .collect()
}

fn places(database: &Database) -> Result<Vec<(String, String)>> {
    let mut places = vec![
        ("the Database".to_owned(), database.get()?.to_string()),
        (
            "events".to_owned(),
            database.kubectl.run(&["get", "events", "-o", "json"])?,
        ),
    ];
    for member in database.members()? {
        let pod = database.kubectl.get("pod", &member)?.context("no pod")?;
        places.push((format!("the pod {member}"), pod.to_string()));
        places.push((
            format!("the log of {member}"),
            database.kubectl.run(&["logs", &member, "-c", "engine"])?,
        ));
        let processes =
            "cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null | tr '\\0' '\\n'; true";
        let text = database
            .kubectl
            .run(&["exec", &member, "-c", "engine", "--", "sh", "-c", processes])?;
        places.push((format!("processes of {member}"), text));
    }
    Ok(places)
}
