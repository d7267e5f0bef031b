//! The lifecycle of a Database, from creation to the adoption of retained volumes. The same test
//! runs for all types.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::profile::Profile;
use backlot_standard::log_event::LogEvent;
use serde_json::{Value, json};

#[test]
fn every_type_completes_its_lifecycle() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("life-{}", profile.class))? else {
            return Ok(());
        };
        live(&fixture, &profile).with_context(|| profile.class.clone())?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn live(fixture: &Fixture, profile: &Profile) -> Result<()> {
    let database = Database::new(&fixture.kubectl, "db", profile);
    let step = |what: &str, work: &dyn Fn() -> Result<()>| -> Result<()> {
        let start = Instant::now();
        work().with_context(|| format!("{what}\n{}", database.diagnostics()))?;
        println!(
            "{:<12} {:>6.1} s  {what}",
            profile.class,
            start.elapsed().as_secs_f64()
        );
        Ok(())
    };
    step("create", &|| {
        database.create()?;
        database.wait_ready(profile.members)
    })?;
    step("write and read through the binding", &|| {
        database.start_client(&fixture.image("client")?)?;
        database.write(1, 50)?;
        database.verify(1, 50)
    })?;
    step("grow", &|| {
        database.edit(&json!({"members": profile.grown}))?;
        database.wait_ready(profile.grown)?;
        database.write(51, 100)?;
        database.verify(1, 100)
    })?;
    if let Some((key, value)) = &profile.live {
        step("live setting: no engine restarts", &|| {
            let before = starts(&database)?;
            database.edit(&json!({"config": {key: value}}))?;
            database.wait_ready(profile.grown)?;
            ensure!(starts(&database)? == before, "an engine was started again");
            database.verify(1, 100)
        })?;
    }
    if let Some((key, value)) = &profile.restart {
        step(
            "setting that needs a restart: every engine is started again",
            &|| restart_all(&database, key, value),
        )?;
    }
    step(
        "a member's pod is lost and comes back with its data",
        &|| lose_pod(&database),
    )?;
    step(
        "the leader's pod is lost: another one takes writes",
        &|| lose_leader(&database),
    )?;
    step(
        "a member is lost with its volume: a new one takes its place, or a person decides",
        &|| lose_volume(&database),
    )?;
    step("shrink", &|| {
        database.edit(&json!({"members": profile.shrunk}))?;
        database.wait_ready(profile.shrunk)?;
        database.verify(1, 110)?;
        database.write(111, 120)
    })?;
    step(
        "delete with Retain keeps volumes, and the same name takes them back",
        &|| take_back(fixture, &database),
    )
}

fn restart_all(database: &Database, key: &str, value: &str) -> Result<()> {
    let before = starts(database)?;
    database.edit(&json!({"config": {key: value}}))?;
    database.wait_ready(database.profile.grown)?;
    let is_restarted = starts(database)?
        .iter()
        .zip(&before)
        .all(|(now, before)| now > before);
    ensure!(is_restarted, "not every engine was started again");
    database.verify(1, 100)
}

fn take_back(fixture: &Fixture, database: &Database) -> Result<()> {
    let members = database.profile.shrunk;
    let mut manifest = database.manifest(members);
    manifest["spec"] = database.get()?["spec"].clone();
    database.delete()?;
    let claims = fixture.kubectl.list("pvc", "backlot.dev/database=db")?;
    ensure!(!claims.is_empty(), "no claim was retained");
    fixture.kubectl.apply(&manifest.to_string())?;
    database.wait_ready(members)?;
    database.verify(1, 120)
}

/// Counts the engine starts of each member. The agent restarts the engine within the container.
fn starts(database: &Database) -> Result<Vec<usize>> {
    let log = |member: &String| database.kubectl.run(&["logs", member, "-c", "engine"]);
    database
        .members()?
        .iter()
        .map(|member| {
            Ok(log(member)?
                .matches(&LogEvent::EngineStarted.pattern())
                .count())
        })
        .collect()
}

fn lose_pod(database: &Database) -> Result<()> {
    let victim = last(database)?;
    let uid = || -> Result<String> {
        Ok(
            database.kubectl.get("pod", &victim)?.unwrap_or_default()["metadata"]["uid"]
                .to_string(),
        )
    };
    let before = uid()?;
    database
        .kubectl
        .run(&["delete", "pod", &victim, "--grace-period=0", "--force"])?;
    wait_for("the new pod", LIMIT, || {
        let now = uid()?;
        Ok((now != "null" && now != before).then_some(()))
    })?;
    database.wait_ready(database.profile.grown)?;
    database.verify(1, 100)
}

/// Deletes the leader's pod if the database type has automatic failover, then checks that writes
/// succeed and no record is lost.
fn lose_leader(database: &Database) -> Result<()> {
    if database.has_failover()? {
        let leader = database.leader()?.context("the database has no leader")?;
        let delete = ["delete", "pod", &leader, "--grace-period=0", "--force"];
        database.kubectl.run(&delete)?;
    }
    database.write(101, 110)?;
    database.wait_ready(database.profile.grown)?;
    database.verify(1, 110)
}

/// Simulates the loss of the last member's machine and disk.
fn lose_volume(database: &Database) -> Result<()> {
    let profile = &database.profile;
    if profile.lost_needs_a_person {
        let rebuild = |victim: &str| {
            database.order("rebuild", &json!({"rebuild": {"member": victim}}))?;
            (database.kubectl).wait_complete("databaseoperation", "rebuild", LIMIT)?;
            database.wait_ready(profile.grown)
        };
        let scale_down = |_: &str| {
            database.edit(&json!({"members": profile.members}))?;
            database.wait_ready(profile.members)
        };
        lose_volume_and_repair(database, rebuild)?;
        return lose_volume_and_repair(database, scale_down);
    }
    let victim = last(database)?;
    let before = volumes_on_record(database)?;
    let lost = before.get(&victim).context("no volume")?;
    database.lose_volume(&victim)?;
    wait_for("another volume in its place", LIMIT, || {
        let known = volumes_on_record(database)?;
        let is_there = known.values().any(|volume| volume == lost);
        let is_replaced = known.len() == before.len() && !is_there;
        Ok(is_replaced.then_some(()))
    })?;
    database.wait_ready(profile.grown)?;
    database.verify(1, 110)
}

/// Loses a volume that the operator must not replace automatically, and calls `repair` with the
/// name of its member.
fn lose_volume_and_repair(database: &Database, repair: impl Fn(&str) -> Result<()>) -> Result<()> {
    let victim = last(database)?;
    let lost = volumes_on_record(database)?.remove(&victim);
    let lost = lost.context("no volume")?;
    let claims = database.lose_volume(&victim)?;
    wait_for("the reason VolumeLost", LIMIT, || {
        let degraded = database.condition("Degraded")?;
        let condition = degraded.filter(|(_, reason, _)| reason == "VolumeLost");
        Ok(condition.map(drop))
    })?;
    for claim in &claims {
        let is_empty_one = database.kubectl.get("pvc", claim)?.is_some();
        ensure!(!is_empty_one, "{victim} got an empty volume");
    }
    repair(&victim)?;
    let is_recorded = volumes_on_record(database)?.values().any(|it| *it == lost);
    ensure!(
        !is_recorded,
        "the lost volume of {victim} is still recorded"
    );
    database.verify(1, 110)
}

/// Returns the volume incarnation of each member from the status.
fn volumes_on_record(database: &Database) -> Result<BTreeMap<String, String>> {
    let groups = database.get()?["status"]["groups"].clone();
    let groups = groups.as_array().cloned().unwrap_or_default();
    let members = groups
        .iter()
        .flat_map(|group| group["members"].as_array().cloned().unwrap_or_default());
    let volume = |member: Value| {
        let text = |key: &str| member[key].as_str().map(str::to_owned);
        Some((text("name")?, text("incarnation")?))
    };
    Ok(members.filter_map(volume).collect())
}

fn last(database: &Database) -> Result<String> {
    database.members()?.pop().context("no members")
}
