//! A partitioned leader that its clients can still reach acknowledges no write after another member
//! becomes leader. This includes open sessions that do not wait for replication (compare
//! `cloudnative-pg` issue 11280).

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT, now_milliseconds};
use backlot_e2e::kubectl::wait_for;

/// Duration of the partition, which is much longer than an election.
const CUT: Duration = Duration::from_secs(20);
/// Maximum delay in milliseconds between an acknowledgement and the client's log entry.
const NOTED: u64 = 500;

#[test]
fn a_leader_that_is_cut_off_commits_nothing_more_for_its_open_sessions() -> Result<()> {
    for profile in profiles()? {
        let Some(session) = profile.script("session") else {
            continue;
        };
        let Some(fixture) = fixture(&format!("cut-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::create_with_records(&fixture, "db", &profile, 50)?;
        cut_off(&fixture, &database, &session).with_context(|| database.diagnostics())?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn cut_off(fixture: &Fixture, database: &Database, session: &str) -> Result<()> {
    let leader = database.leader()?.context("the database has no leader")?;
    let (node, image) = (database.node_of(&leader)?, fixture.image("client")?);
    let beside = database.with_client("beside");
    beside.start_client_on(&image, &node)?;
    beside.start_session(session)?;
    database.start_client_away_from(&image, &node)?;
    database.start_writing(51)?;
    for client in [database, &beside] {
        wait_for("confirmed writes", Duration::from_mins(1), || {
            Ok((client.written()?.len() > 5).then_some(()))
        })?;
    }

    fixture.partition(&node)?;
    let cut = now_milliseconds()?;
    sleep(CUT);
    let elsewhere = database.stop_writing();
    fixture.heal(&node)?;
    let elsewhere = elsewhere?;
    let in_session = wait_for("the node", LIMIT, || beside.written().map(Some))?;

    let next = elsewhere.iter().find(|(time, _)| *time > cut + NOTED);
    let next = next.context("no other member took writes")?.0;
    let last = in_session.last().context("the session wrote nothing")?.0;
    ensure!(
        last > cut,
        "the session did not outlive the cut, so it proves nothing"
    );
    // Another member may lead as soon as the lease expires, long before clients abandon the old
    // leader.
    let lease = database.get()?["status"]["groups"][0]["leaseMilliseconds"].as_u64();
    let lease = lease.context("status has no lease")?;
    ensure!(
        last <= cut + lease + NOTED,
        "{leader} confirmed a write {} ms after the cut; its lease is {lease} ms",
        last - cut
    );
    ensure!(
        last < next,
        "{leader} confirmed a write {} ms after another member had",
        last - next
    );
    println!(
        "{:<12} the session's last write came {} ms after the cut, another leader's first {} ms",
        database.profile.class,
        last - cut,
        next - cut
    );
    database.wait_ready(database.profile.members)?;
    database.verify(1, elsewhere.last().map_or(50, |(_, record)| *record))
}
