//! Rollouts over both sites, read back from pods and engines.

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{cut, peer};
use backlot_e2e::database::Database;
use backlot_e2e::fleet::{HUB, PATCHED};
use serde_json::json;

use crate::scene::{Fleet, comes_to_say, fails_with, in_force, says};

fn order(fleet: &Fleet, words: &str) -> Result<String> {
    fleet
        .east
        .backlot(&format!("fleet rollout {words} --timeout 8m"))
}

fn runs(database: &Database, image: &str) -> Result<bool> {
    let pods = database
        .kubectl
        .list("pods", &format!("backlot.dev/database={}", database.name))?;
    ensure!(!pods.is_empty(), "{} has no pods", database.name);
    Ok(pods
        .iter()
        .all(|pod| pod["spec"]["containers"][0]["image"] == image))
}

/// The canary's new pod finds no node.
pub fn canary_halts_all(fleet: &Fleet) -> Result<()> {
    let (class, canary) = (&fleet.profile.class, &fleet.databases[2]);
    let generations =
        || fleet.kubectl("get fdb -A -l !tier -o jsonpath={.items[*].metadata.generation}");
    let (before, old) = (generations()?, canary.get()?["status"]["image"].take());
    fleet.east.roll_out(
        "mistyped",
        &json!({"selector": {"className": class}, "change": {"config": {"no_such": "1"}}}),
    )?;
    fails_with(order(fleet, "mistyped wait"), "unknown setting")?;

    fleet.east.offer_patch(&fleet.profile)?;
    fleet.west.offer_patch(&fleet.profile)?;
    canary
        .kubectl
        .run(&["cordon", "node-1", "node-2", "node-3"])?;
    let spec = json!({"selector": {"className": class}, "change": {"version": PATCHED}, "soak": "0s", "timeout": "20s",
        "canaries": {"labelSelector": {"matchLabels": {"tier": "gold"}}}});
    fleet.east.roll_out("unlucky", &spec)?;
    fails_with(order(fleet, "unlucky wait"), "Halted: west/shop/orders")?;
    println!("{}", order(fleet, "unlucky")?);
    fleet.east.kubectl(HUB).patch(
        "databaserollout",
        "unlucky",
        &json!({"spec": {"timeout": "5m"}}),
    )?;
    order(fleet, "unlucky rollback")?;
    comes_to_say("RollingBack", || order(fleet, "unlucky"))?;
    canary
        .kubectl
        .run(&["uncordon", "node-1", "node-2", "node-3"])?;
    says(
        &order(fleet, "unlucky wait")?,
        "RolledBack: 1 done, 3 unchanged",
    );
    ensure!(
        runs(canary, old.as_str().context("no image")?)?,
        "the canary is not back"
    );
    assert_eq!(generations()?, before, "others were edited");
    Ok(())
}

pub fn image_goes_out_in_waves(fleet: &Fleet) -> Result<()> {
    let image = fleet.east.offer_patch(&fleet.profile)?;
    says(&fleet.east.backlot("fleet --behind")?, "4 of 4");
    fleet.databases[0].start_writing(21)?;
    let spec = json!({"selector": {"className": fleet.profile.class}, "change": {"image": image}, "soak": "3s", "maxConcurrent": {"perSite": 1}});
    fleet.east.roll_out("patch", &spec)?;
    println!("{}", order(fleet, "patch wait")?);
    assert_eq!(
        fleet.kubectl("get dbrollout patch -o jsonpath={.status.wave}")?,
        "3"
    );
    for database in &fleet.databases {
        ensure!(runs(database, &image)?, "{} is not patched", database.name);
    }
    says(&fleet.east.backlot("fleet --behind")?, "0 of 4");
    let (_, last) = *fleet.databases[0]
        .stop_writing()?
        .last()
        .context("nothing was written")?;
    fleet.databases[0].verify(1, last)
}

pub fn site_is_away(fleet: &Fleet) -> Result<()> {
    let (east, west) = (&fleet.east, &fleet.west);
    let (key, value) = fleet.profile.live.as_ref().context("no setting")?;
    cut(&east.cluster, &west.cluster)?;
    east.wait_for_site("west", "Unreachable")?;
    let table = fleet.kubectl("get fdb -A --field-selector=status.health=Unreachable")?;
    println!("{table}");
    says(&table, "Warning: site west is away");
    says(&table, "ledger.west");
    east.roll_out("setting", &json!({"selector": {"className": fleet.profile.class}, "change": {"config": {key: value}}, "soak": "3s"}))?;
    comes_to_say("1/2", || order(fleet, "setting"))?;
    fleet.kubectl("delete pods --all")?;
    // West heals a member by itself meanwhile.
    fleet.databases[3]
        .kubectl
        .run(&["delete", "pod", "ledger-0"])?;
    comes_to_say("not known, and missing here", || {
        fleet.kubectl("get fdb -A")
    })?;
    comes_to_say("2/2 done   Blocked: site west is away", || {
        order(fleet, "setting")
    })?;
    fleet.databases[3].wait_ready(1)?;
    in_force(west, "ledger -n billing", key, None)?;
    peer(&east.cluster, &west.cluster)?;
    for (value, end) in [
        (Some(&**value), "RolledOut: 4 done"),
        (None, "RolledBack: 4 done"),
    ] {
        says(&order(fleet, "setting wait")?, end);
        for site in [east, west] {
            in_force(site, "orders -n shop", key, value)?;
            in_force(site, "ledger -n billing", key, value)?;
        }
        order(fleet, "setting rollback")?;
    }
    Ok(())
}
