//! Writes continue after the leader's container is stopped, its pod is force-deleted or its node
//! fails. Types without failover are skipped.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::wait_for;

#[test]
fn another_member_takes_writes_when_the_leader_dies() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("leader-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::create_with_records(&fixture, "db", &profile, 50)?;
        if !database.has_failover()? {
            println!("{:<12} has no leader, or keeps it", profile.class);
            fixture.clean_up()?;
            continue;
        }
        let mut written = 50;
        for (what, fault) in FAULTS {
            let result = lose_leader(&fixture, &database, written, *fault);
            let seconds = result.with_context(|| format!("{what}\n{}", database.diagnostics()))?;
            written += 10;
            println!(
                "{:<12} {seconds:>6.1} s  until 10 writes were done after {what}",
                profile.class
            );
        }
        fixture.clean_up()?;
    }
    Ok(())
}

type Fault = fn(&Fixture, &Database, &str, &str) -> Result<()>;

const FAULTS: &[(&str, Fault)] = &[
    (
        "the leader's first process was ended",
        |_, database, leader, _| {
            let shell = ["sh", "-c", "kill -TERM 1"];
            let kill = [&["exec", leader, "-c", "engine", "--"][..], &shell].concat();
            database.kubectl.run(&kill).map(drop)
        },
    ),
    (
        "the leader's pod was deleted by force",
        |_, database, leader, _| {
            let delete = ["delete", "pod", leader, "--grace-period=0", "--force"];
            database.kubectl.run(&delete).map(drop)
        },
    ),
    ("the leader's node lost its power", |fixture, _, _, node| {
        fixture.kill_node(node)
    }),
];

/// Injects `fault` into the leader and checks that no acknowledged record is lost. Returns the
/// seconds from the fault until ten more records are written.
fn lose_leader(fixture: &Fixture, database: &Database, written: u32, fault: Fault) -> Result<f64> {
    let leader = database.leader()?.context("the database has no leader")?;
    let node = database.node_of(&leader)?;
    database.start_client_away_from(&fixture.image("client")?, &node)?;
    let start = Instant::now();
    fault(fixture, database, &leader, &node)?;
    database.write(written + 1, written + 10)?;
    let seconds = start.elapsed().as_secs_f64();
    database.verify(1, written + 10)?;
    fixture.restore_node(&node)?;
    database.wait_ready(database.profile.members)?;
    wait_for("a leader on record", Duration::from_mins(1), || {
        Ok(database.leader()?.map(drop))
    })?;
    ensure!(database.members()?.len() == database.profile.members as usize);
    database.verify(1, written + 10)?;
    Ok(seconds)
}
