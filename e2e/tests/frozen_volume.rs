//! A frozen volume shows in status, other members take over, and the member returns after the thaw.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::faults::with_frozen_volume;
use backlot_e2e::kubectl::wait_for;

/// The default hang timeout, plus time for the operator to update the status.
const LIMIT: Duration = Duration::from_secs(30 + 10);

#[test]
fn a_frozen_volume_is_reported_and_causes_a_failover() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("frozen-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::create_with_records(&fixture, "db", &profile, 20)?;
        freeze(&database).with_context(|| database.diagnostics())?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn freeze(database: &Database) -> Result<()> {
    let leader = database.leader()?;
    let member = leader
        .clone()
        .or(database.members()?.pop())
        .context("no member")?;
    // This write leaves a process of the engine blocked in the kernel.
    database.start_writing(1000)?;
    with_frozen_volume(database, &member, || {
        let frozen = Instant::now();
        wait_for("VolumeStalled in status", LIMIT, || {
            let degraded = database.condition("Degraded")?;
            Ok(degraded.filter(|(status, _, message)| {
                status == "True" && message.contains("VolumeStalled")
            }))
        })?;
        ensure!(
            database
                .condition("Ready")?
                .is_some_and(|it| it.0 == "False")
        );
        println!("reported after {:.0?}", frozen.elapsed());
        if leader.is_some() {
            wait_for(
                "another leader",
                LIMIT.saturating_sub(frozen.elapsed()),
                || Ok(database.leader()?.filter(|leader| *leader != member)),
            )?;
            println!("failed over after {:.0?}", frozen.elapsed());
        }
        database.write(21, 30)
    })?;
    let written = database.stop_writing()?;
    database.wait_ready(database.profile.members)?;
    database.verify(1000, written.last().context("nothing was written")?.1)?;
    database.verify(1, 30)
}
