//! A leader at its CPU limit stays the leader, and the lease can be changed meanwhile.
//!
//! The load lasts ten minutes. `BACKLOT_E2E_LOAD_SECONDS` shortens it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::{Database, now_milliseconds};
use backlot_e2e::kubectl::wait_for;
use serde_json::json;

#[test]
fn a_busy_leader_is_not_replaced() -> Result<()> {
    for profile in profiles()? {
        let Some(load) = profile.script("saturate") else {
            continue;
        };
        let Some(fixture) = fixture(&format!("busy-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::new(&fixture.kubectl, "db", &profile);
        let mut manifest = database.manifest(profile.members);
        manifest["spec"]["resources"] = json!({"limits": {"cpu": "250m", "memory": "600Mi"}});
        fixture.kubectl.apply(&manifest.to_string())?;
        database.wait_ready(profile.members)?;
        database.start_client(&fixture.image("client")?)?;
        saturate(&database, &load).with_context(|| database.diagnostics())?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn saturate(database: &Database, load: &str) -> Result<()> {
    let seconds = std::env::var("BACKLOT_E2E_LOAD_SECONDS").map_or(Ok(600), |it| it.parse())?;
    let group = || anyhow::Ok(database.get()?["status"]["groups"][0].take());
    let (leader, term) = (database.leader()?, group()?["epoch"].take());
    let check_leader = || {
        ensure!(
            database.leader()? == leader && group()?["epoch"] == term,
            "the leader changed"
        );
        let available = database.condition("Available")?;
        ensure!(
            available.as_ref().is_some_and(|it| it.0 == "True"),
            "Available is {available:?}"
        );
        Ok(())
    };
    database.start_session(load)?;
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(seconds) {
        sleep(Duration::from_secs(5));
        check_leader()?;
    }
    for lease in [20, 12] {
        database.edit(&json!({"failover": {"leaseSeconds": lease}}))?;
        wait_for("the new lease", Duration::from_mins(1), || {
            Ok((group()?["leaseMilliseconds"] == lease * 1000).then_some(()))
        })?;
        sleep(Duration::from_secs(5));
        check_leader()?;
    }
    let answers = database.written()?;
    let last = answers.last().context("no query was answered")?.0;
    ensure!(last + 60_000 > now_milliseconds()?, "the load ended early");
    println!("{} queries in {:.0?}", answers.len(), started.elapsed());
    Ok(())
}
