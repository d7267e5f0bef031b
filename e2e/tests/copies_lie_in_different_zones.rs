//! Members are spread across zones and receive their zone before they first start. Zone-aware
//! engines place replicas in different zones.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::Database;
use serde_json::json;

#[test]
fn members_and_copies_of_data_lie_in_different_zones() -> Result<()> {
    let Some(fixture) = fixture("zones")? else {
        return Ok(());
    };
    for profile in profiles()? {
        let database = Database::create_with_records(
            &fixture,
            &format!("db-{}", profile.class),
            &profile,
            20,
        )?;
        members(&database).with_context(|| profile.class.clone())?;
        if let Some(script) = profile.script("copy-zones") {
            database.edit(&json!({"members": profile.grown}))?;
            database.wait_ready(profile.grown)?;
            copies(&database, &script).with_context(|| profile.class.clone())?;
        }
        database.delete()?;
    }
    fixture.clean_up()
}

/// Checks that the status records each member's zone and that all available zones are used.
fn members(database: &Database) -> Result<()> {
    let status = database.get()?["status"].clone();
    let groups = status["groups"].as_array().cloned().unwrap_or_default();
    let members = groups
        .iter()
        .flat_map(|group| group["members"].as_array().cloned().unwrap_or_default());
    let mut zones = BTreeMap::new();
    for member in members {
        let name = member["name"].as_str().context("a member has no name")?;
        let node = database.node_of(name)?;
        let node = database.kubectl.get("node", &node)?.unwrap_or_default();
        let zone = &node["metadata"]["labels"]["topology.kubernetes.io/zone"];
        ensure!(
            !zone.is_null() && member["zone"] == *zone,
            "{name} is in zone {zone}, but the status has {}",
            member["zone"]
        );
        zones.insert(name.to_owned(), zone.to_string());
    }
    let used: BTreeSet<_> = zones.values().collect();
    ensure!(used.len() == zones.len().min(3), "{zones:?}");
    Ok(())
}

/// Checks that the engine reports no two replicas of an object in the same zone.
fn copies(database: &Database, script: &str) -> Result<()> {
    let member = database.members()?.pop().context("no members")?;
    let inside = ["exec", &member, "-c", "engine", "--", "sh", "-c", script];
    let output = database.kubectl.run(&inside)?;
    ensure!(!output.trim().is_empty(), "the engine reported no replicas");
    for line in output.lines() {
        let zones: Vec<&str> = line.split_whitespace().collect();
        let different: BTreeSet<_> = zones.iter().collect();
        ensure!(
            zones.len() > 1 && different.len() == zones.len(),
            "copies of one object lie in the zones {line}"
        );
    }
    Ok(())
}
