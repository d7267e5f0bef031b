//! What people order: another leader, without the loss of a write, and to go on without a majority that is lost
//! for good. For every type whose members' agents elect.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Scene, profiles, scene};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use serde_json::json;

#[test]
fn people_move_the_leader_and_give_up_a_lost_majority() -> Result<()> {
    for profile in profiles()? {
        let Some(scene) = scene(&format!("act-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::in_use(&scene, "db", &profile, 50)?;
        if database.has_elections()? {
            for (name, part) in PARTS {
                part(&scene, &database).with_context(|| format!("{name}\n{}", database.story()))?;
            }
        }
        scene.clean_up()?;
    }
    Ok(())
}

type Part = fn(&Scene, &Database) -> Result<()>;

const PARTS: &[(&str, Part)] = &[
    ("switchover", move_leader),
    (
        "switchover towards a member that has just died",
        move_leader_to_the_dead,
    ),
    ("recovery of a lost majority", recover_quorum),
    ("forced leader", force_leader),
];

/// A member that follows.
fn follower(database: &Database) -> Result<String> {
    let leader = database.leader()?.context("nobody leads")?;
    let mut members = database.members()?;
    members.retain(|member| *member != leader);
    members.pop().context("no followers")
}

fn move_leader(_: &Scene, database: &Database) -> Result<()> {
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

/// The best peer lost confirmed rows by this.
fn move_leader_to_the_dead(scene: &Scene, database: &Database) -> Result<()> {
    let to = follower(database)?;
    let node = database.node_of(&to)?;
    database.start_client_away_from(&scene.image("client")?, &node)?;
    database.start_writing(1001)?;
    scene.kill_node(&node)?;
    database.order("move-to-the-dead", &json!({"switchover": {"to": to}}))?;
    std::thread::sleep(Duration::from_secs(15));
    let written = database.stop_writing()?;
    let (first, last) = (written.first(), written.last());
    let (first, last) = first.zip(last).context("nothing was written")?;
    ensure!(last.0 - first.0 > 8000, "writes did not go on: {written:?}");
    database.verify(first.1, last.1)?;
    scene.restore_node(&node)?;
    database.wait_ready(database.profile.members)?;
    database.verify(first.1, last.1)
}

/// Two of three members are lost with their volumes.
fn recover_quorum(_: &Scene, database: &Database) -> Result<()> {
    let members = database.members()?;
    ensure!(members.len() == 3, "this needs three members");
    for member in &members[..2] {
        database.lose_volume(member)?;
    }
    database.order(
        "recover",
        &json!({"recoverQuorum": {"acceptDataLoss": true}}),
    )?;
    database.wait_complete("recover")?;
    database.write(1, 10)?;
    database.wait_ready(database.profile.members)?;
    database.verify(1, 50)
}

/// Two of three members lose their election state, and one of those two is chosen to lead.
fn force_leader(_: &Scene, database: &Database) -> Result<()> {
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
    database.write(1, 10)?;
    database.verify(1, 50)
}
