//! Tests switchover without data loss and recovery from a permanent loss of quorum, for every type
//! whose agents elect the leader.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use serde_json::json;

#[test]
fn switchover_and_quorum_recovery_work() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("act-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::create_with_records(&fixture, "db", &profile, 50)?;
        if database.has_elections()? {
            for (name, part) in PARTS {
                part(&fixture, &database)
                    .with_context(|| format!("{name}\n{}", database.diagnostics()))?;
            }
        }
        fixture.clean_up()?;
    }
    Ok(())
}

type Part = fn(&Fixture, &Database) -> Result<()>;

const PARTS: &[(&str, Part)] = &[
    ("switchover", move_leader),
    (
        "switchover towards a member that has just died",
        switch_over_to_failed_member,
    ),
    ("recovery of a lost majority", recover_quorum),
    ("forced leader", force_leader),
];

/// Returns a member that is not the leader.
fn follower(database: &Database) -> Result<String> {
    let leader = database.leader()?.context("the database has no leader")?;
    let mut members = database.members()?;
    members.retain(|member| *member != leader);
    members.pop().context("no followers")
}

fn move_leader(_: &Fixture, database: &Database) -> Result<()> {
    let to = follower(database)?;
    database.start_writing(51)?;
    database.order("move", &json!({"switchover": {"to": to}}))?;
    database.wait_complete("move")?;
    std::thread::sleep(Duration::from_secs(2));
    let written = database.stop_writing()?;
    let gap = written.windows(2).map(|pair| pair[1].0 - pair[0].0).max();
    println!(
        "{:<12} {:>6} ms without a confirmed write by a switchover",
        database.profile.class,
        gap.unwrap_or(0)
    );
    let last = written.last().context("nothing was written")?.1;
    database.verify(1, last)?;
    wait_for("the leader on record", LIMIT, || {
        Ok((database.leader()?.as_deref() == Some(&to)).then_some(()))
    })?;
    database.wait_ready(database.profile.members)
}

/// Checks that a switchover to a member on a failed node loses no acknowledged write.
fn switch_over_to_failed_member(fixture: &Fixture, database: &Database) -> Result<()> {
    let to = follower(database)?;
    let node = database.node_of(&to)?;
    database.start_client_away_from(&fixture.image("client")?, &node)?;
    database.start_writing(1001)?;
    fixture.kill_node(&node)?;
    database.order("move-to-the-dead", &json!({"switchover": {"to": to}}))?;
    std::thread::sleep(Duration::from_secs(15));
    let written = database.stop_writing()?;
    let (first, last) = (written.first(), written.last());
    let (first, last) = first.zip(last).context("nothing was written")?;
    ensure!(last.0 - first.0 > 8000, "writes did not go on: {written:?}");
    database.verify(first.1, last.1)?;
    fixture.restore_node(&node)?;
    database.wait_ready(database.profile.members)?;
    database.verify(first.1, last.1)
}

/// Deletes two of three members with their volumes, and checks that a `recoverQuorum` operation
/// restores service with the existing records.
fn recover_quorum(_: &Fixture, database: &Database) -> Result<()> {
    let members = database.members()?;
    ensure!(
        members == ["db-0", "db-1", "db-2"],
        "the members are {members:?}"
    );
    // One command deletes both pods. A few seconds between the losses are enough for the operator to
    // remove the first member, and the quorum then survives the second loss.
    let lost = "backlot.dev/ordinal in (0,1)";
    let kubectl = &database.kubectl;
    kubectl.run(&["delete", "pvc", "-l", lost, "--wait=false"])?;
    kubectl.run(&["delete", "pod", "-l", lost, "--grace-period=0", "--force"])?;
    database.order(
        "recover",
        &json!({"recoverQuorum": {"acceptDataLoss": true}}),
    )?;
    database.wait_complete("recover")?;
    database.write(51, 60)?;
    database.wait_ready(database.profile.members)?;
    database.verify(1, 50)
}

/// Erases the election state of two of three members, then uses `recoverQuorum` to make one of
/// those two the leader.
fn force_leader(_: &Fixture, database: &Database) -> Result<()> {
    let members = database.members()?;
    for member in &members[..2] {
        backlot_e2e::faults::shell(database, member, "rm /*/.backlot/election")?;
    }
    database
        .kubectl
        .run(&["delete", "pod", &members[0], &members[1]])?;
    wait_for("the loss of the leader", LIMIT, || {
        Ok(database.leader()?.is_none().then_some(()))
    })?;
    let status = &database.get()?["status"];
    let force = json!({"recoverQuorum": {
        "acceptDataLoss": true, "member": members[0],
        "clusterUid": status["clusterUid"], "epoch": status["groups"][0]["epoch"],
    }});
    database.order("force", &force)?;
    database.wait_complete("force")?;
    let leader = wait_for("a leader in status", LIMIT, || database.leader())?;
    ensure!(leader == members[0]);
    database.write(51, 60)?;
    database.verify(1, 50)
}
