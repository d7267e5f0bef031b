//! An operator upgrade under load restarts no member, interrupts no client, manages existing members and can be rolled back.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, now_milliseconds};
use backlot_e2e::kubectl::Kubectl;
use serde_json::{Value, json};

#[test]
fn another_build_of_the_operator_restarts_nothing() -> Result<()> {
    let Some(fixture) = fixture("other-operator")? else {
        return Ok(());
    };
    let profile = profiles()?.into_iter().next().context("no types")?;
    let database = Database::create_with_records(&fixture, "db", &profile, 20)?;
    let (own, other) = (fixture.image("operator")?, fixture.image("operator-other")?);
    ensure!(own != other, "both builds have the digest of {own}");
    let outcome = with_both(&fixture, &database, &own, &other);
    // Other tests on this cluster need the original build.
    run(&own)?;
    outcome?;
    fixture.clean_up()
}

fn with_both(fixture: &Fixture, database: &Database, own: &str, other: &str) -> Result<()> {
    let (members, grown) = (database.profile.members, database.profile.grown);
    let before = pods(database)?;
    let mut last = under_load(database, 21, || {
        run(other)?;
        settle(database, members)
    })?;
    ensure!(pods(database)? == before, "the other build changed a pod");
    database.edit(&json!({"members": grown}))?;
    database.wait_ready(grown)?;
    database.write(last + 1, last + 20)?;
    let images = agent_images(fixture)?;
    ensure!(
        images.contains(&own.to_owned()) && images.contains(&other.to_owned()),
        "agents are of {images:?}"
    );
    let mixed = pods(database)?;
    ensure!(
        before.iter().all(|pod| mixed.contains(pod)),
        "growing changed a pod that was there"
    );
    last = under_load(database, last + 21, || {
        run(own)?;
        settle(database, grown)
    })?;
    ensure!(pods(database)? == mixed, "the rollback changed a pod");
    database.verify(1, last)
}

/// Runs `change` while a client writes records from `first` on, and returns the last record. Fails
/// if the leader changes, or if writes pause for as long as an election takes.
fn under_load(database: &Database, first: u32, change: impl FnOnce() -> Result<()>) -> Result<u32> {
    const MAX_PAUSE_MILLISECONDS: u64 = 5000;
    let leader = database.leader()?;
    database.start_writing(first)?;
    change()?;
    let now = now_milliseconds()?;
    let written = database.stop_writing()?;
    let (_, last) = *written.last().context("nothing was written")?;
    let times: Vec<_> = written.iter().map(|(time, _)| *time).chain([now]).collect();
    let pause = times
        .windows(2)
        .map(|it| it[1].saturating_sub(it[0]))
        .max()
        .unwrap_or_default();
    println!(
        "{} writes, with at most {pause} ms between two",
        written.len()
    );
    ensure!(
        pause < MAX_PAUSE_MILLISECONDS,
        "writes paused for {pause} ms"
    );
    ensure!(database.leader()? == leader, "the leader changed");
    Ok(last)
}

/// Updates the operator's Deployment to `image` and waits for the rollout.
fn run(image: &str) -> Result<()> {
    let operator = Kubectl::new("backlot-system");
    let deployment = operator
        .get("deployment", "backlot-operator")?
        .context("no operator")?;
    let before = deployment["spec"]["template"]["spec"]["containers"][0]["image"]
        .as_str()
        .unwrap_or_default();
    // The image appears twice: as the operator image and as the agent image for new members.
    let template = deployment["spec"]["template"]
        .to_string()
        .replace(before, image);
    let template: Value = serde_json::from_str(&template)?;
    operator.patch(
        "deployment",
        "backlot-operator",
        &json!({"spec": {"template": template}}),
    )?;
    operator
        .run(&[
            "rollout",
            "status",
            "deployment/backlot-operator",
            "--timeout=180s",
        ])
        .map(drop)
}

/// Gives the new operator time for several reconciles, then waits until the Database is ready.
fn settle(database: &Database, members: u32) -> Result<()> {
    std::thread::sleep(Duration::from_secs(20));
    database.wait_ready(members)
}

/// Returns the UID and container ID of each pod.
fn pods(database: &Database) -> Result<Vec<String>> {
    let pods = database
        .kubectl
        .list("pods", &format!("backlot.dev/database={}", database.name))?;
    let describe = |pod: &Value| {
        format!(
            "{} {}",
            pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["containerID"]
        )
    };
    Ok(pods.iter().map(describe).collect())
}

/// Images from which the members' agents were copied.
fn agent_images(fixture: &Fixture) -> Result<Vec<String>> {
    let pods = fixture.kubectl.list("pods", "backlot.dev/database=db")?;
    let image = |pod: &Value| {
        Some(
            pod["spec"]["initContainers"][0]["image"]
                .as_str()?
                .to_owned(),
        )
    };
    Ok(pods.iter().filter_map(image).collect())
}
