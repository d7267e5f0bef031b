//! A leader that answers health checks but serves no client is replaced within the hang timeout.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::faults::shell;
use backlot_e2e::kubectl::wait_for;

const DEFAULT_HANG_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn a_stuck_leader_is_reported_and_replaced() -> Result<()> {
    for profile in profiles()? {
        let Some(script) = profile.script("block") else {
            continue;
        };
        let Some(fixture) = fixture(&format!("stuck-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::create_with_records(&fixture, "db", &profile, 20)?;
        block_leader(&database, &script).with_context(|| database.diagnostics())?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn block_leader(database: &Database, script: &str) -> Result<()> {
    let former = database.leader()?.context("no leader")?;
    drop(shell(database, &former, &format!("seconds=25; {script}")));
    sleep(DEFAULT_HANG_TIMEOUT);
    ensure!(
        database.leader()?.as_ref() == Some(&former),
        "a block of 25 seconds caused a failover"
    );
    database.wait_ready(database.profile.members)?;

    let blocked = Instant::now();
    // The script's own client times out. The status shows whether the script took effect.
    drop(shell(database, &former, script));
    wait_for("Available=False", DEFAULT_HANG_TIMEOUT, || {
        let available = database.condition("Available")?;
        Ok(available.filter(|(status, ..)| status == "False"))
    })?;
    println!("reported after {:.0?}", blocked.elapsed());
    let remaining = DEFAULT_HANG_TIMEOUT.saturating_sub(blocked.elapsed());
    wait_for("another leader", remaining, || {
        Ok(database.leader()?.filter(|leader| *leader != former))
    })?;
    println!("failed over after {:.0?}", blocked.elapsed());
    database.write(21, 30)?;
    database.wait_ready(database.profile.members)?;
    database.verify(1, 30)
}
