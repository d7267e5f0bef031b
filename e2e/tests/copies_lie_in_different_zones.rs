//! Members are spread over the zones, are told theirs before they first start, and engines that place copies of
//! data by zones do.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{profiles, scene};
use backlot_e2e::database::Database;
use serde_json::json;

#[test]
fn members_and_copies_of_data_lie_in_different_zones() -> Result<()> {
    let Some(scene) = scene("zones")? else {
        return Ok(());
    };
    for profile in profiles()? {
        let database = Database::in_use(&scene, &format!("db-{}", profile.class), &profile, 20)?;
        members(&database).with_context(|| profile.class.clone())?;
        if let Some(script) = profile.script("copy-zones") {
            database.edit(&json!({"members": profile.grown}))?;
            database.wait_ready(profile.grown)?;
            copies(&database, &script).with_context(|| profile.class.clone())?;
        }
        database.delete()?;
    }
    scene.clean_up()
}

/// Each member has the zone of its node on record, and as many are used as there are.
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
            "{name} lies in zone {zone}, and is told {}",
            member["zone"]
        );
        zones.insert(name.to_owned(), zone.to_string());
    }
    let used: BTreeSet<_> = zones.values().collect();
    ensure!(used.len() == zones.len().min(3), "{zones:?}");
    Ok(())
}

/// No two copies of an object are in one zone, by the engine's own word.
fn copies(database: &Database, script: &str) -> Result<()> {
    let member = database.members()?.pop().context("no members")?;
    let inside = ["exec", &member, "-c", "engine", "--", "sh", "-c", script];
    let said = database.kubectl.run(&inside)?;
    ensure!(!said.trim().is_empty(), "no copies are told");
    for line in said.lines() {
        let zones: Vec<&str> = line.split_whitespace().collect();
        let different: BTreeSet<_> = zones.iter().collect();
        ensure!(
            zones.len() > 1 && different.len() == zones.len(),
            "copies of one object lie in the zones {line}"
        );
    }
    Ok(())
}
