//! A member whose engine cannot start with its data is rebuilt automatically.

use anyhow::{Context as _, Result};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::faults::restart_by;
use backlot_e2e::kubectl::wait_for;

#[test]
fn a_corrupt_member_is_rebuilt() -> Result<()> {
    for profile in profiles()? {
        let Some(damage) = &profile.damage else {
            continue;
        };
        let Some(fixture) = fixture(&format!("corrupt-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::create_with_records(&fixture, "db", &profile, 50)?;
        corrupt(&database, damage).with_context(|| database.diagnostics())?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn corrupt(database: &Database, damage: &str) -> Result<()> {
    let last = database.members()?.pop();
    let member = database.leader()?.or(last).context("no members")?;
    restart_by(
        database,
        &member,
        &format!("{damage} && kill -KILL $engine"),
    )?;
    // Where the agents hold elections, the member may get new data under its old name.
    if !database.has_elections()? {
        wait_for("the member's replacement", LIMIT, || {
            Ok((!database.members()?.contains(&member)).then_some(()))
        })?;
    }
    database.wait_ready(database.profile.members)?;
    database.write(51, 60)?;
    database.verify(1, 60)
}
