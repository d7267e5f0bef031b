//! A developer and a DBA work with a real engine in Chromium and with the CLI. A user without the
//! necessary permissions tries the same.
//!
//! The journeys are in `e2e/browser/console.js`. This test checks their effect on the data.

mod cli;
mod journeys;
mod team;

use std::time::Instant;

use anyhow::{Context as _, Result};
use backlot_e2e::cluster::{fixture, profiles};

use team::Team;

type Step = fn(&Team) -> Result<()>;

const STEPS: [(&str, Step); 10] = [
    ("create and connect", journeys::create_and_connect),
    ("inspect and operate", journeys::inspect_and_operate),
    ("clone and restore", journeys::clone_and_restore),
    (
        "users without permissions",
        journeys::users_without_permissions,
    ),
    ("CLI: create", cli::create),
    ("CLI: restore", cli::restore),
    ("CLI: report", cli::report),
    ("import", journeys::import),
    ("upgrade", journeys::upgrade),
    ("the operator is down", journeys::operator_is_down),
];

#[test]
fn every_journey_works_in_the_console_and_the_cli() -> Result<()> {
    for profile in profiles()?.into_iter().filter(|it| it.backup.is_some()) {
        let Some(fixture) = fixture("console")? else {
            return Ok(());
        };
        let team = Team::new(fixture, &profile)?;
        for (what, step) in STEPS {
            let started = Instant::now();
            step(&team).with_context(|| format!("{what}\n{}", team.orders.diagnostics()))?;
            println!("{what}: {} s", started.elapsed().as_secs());
        }
        team.clean_up()?;
    }
    Ok(())
}
