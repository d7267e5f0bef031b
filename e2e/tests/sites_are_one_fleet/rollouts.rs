//! Rollouts over both sites, read back from pods and engines.

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{cut, peer};
use backlot_e2e::database::Database;
use backlot_e2e::fleet::{HUB, PATCHED};
use serde_json::json;

use crate::fixture::{Fleet, assert_contains, check_applied, fails_with, wait_for_output};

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

/// Checks that a DatabaseRollout halts when the new pod of its canary Database is unschedulable.
pub fn canary_halts_all(fleet: &Fleet) -> Result<()> {
    let (class, canary) = (&fleet.profile.class, &fleet.databases[2]);
    let generations =
        || fleet.kubectl("get fdb -A -l !tier -o jsonpath={.items[*].metadata.generation}");
    let (before, old) = (generations()?, canary.get()?["status"]["image"].take());
    let invalid = &fleet.profile.refused;
    fleet.east.roll_out(
        "mistyped",
        &json!({"selector": {"className": class}, "change": {"config": {&invalid.key: invalid.value}}}),
    )?;
    fails_with(order(fleet, "mistyped wait"), &invalid.message)?;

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
    wait_for_output("RollingBack", || order(fleet, "unlucky"))?;
    canary
        .kubectl
        .run(&["uncordon", "node-1", "node-2", "node-3"])?;
    assert_contains(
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
    assert_contains(&fleet.east.backlot("fleet --behind")?, "4 of 4");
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
    assert_contains(&fleet.east.backlot("fleet --behind")?, "0 of 4");
    let (_, last) = *fleet.databases[0]
        .stop_writing()?
        .last()
        .context("nothing was written")?;
    fleet.databases[0].verify(1, last)
}

pub fn rollout_waits_for_unreachable_site(fleet: &Fleet) -> Result<()> {
    let (east, west) = (&fleet.east, &fleet.west);
    let (key, value) = fleet.profile.live.as_ref().context("no setting")?;
    cut(&east.cluster, &west.cluster)?;
    east.wait_for_site("west", "Unreachable")?;
    let table = fleet.kubectl("get fdb -A --field-selector=status.health=Unreachable")?;
    println!("{table}");
    assert_contains(&table, "Warning: site west is unreachable");
    assert_contains(&table, "ledger.west");
    east.roll_out("setting", &json!({"selector": {"className": fleet.profile.class}, "change": {"config": {key: value}}, "soak": "3s"}))?;
    wait_for_output("1/2", || order(fleet, "setting"))?;
    fleet.kubectl("delete pods --all")?;
    // The disconnected site must recover a member without the hub.
    fleet.databases[3]
        .kubectl
        .run(&["delete", "pod", "ledger-0"])?;
    wait_for_output("unknown and not listed", || fleet.kubectl("get fdb -A"))?;
    wait_for_output("2/2 done   Blocked: site west is unreachable", || {
        order(fleet, "setting")
    })?;
    fleet.databases[3].wait_ready(1)?;
    check_applied(west, "ledger -n billing", key, None)?;
    peer(&east.cluster, &west.cluster)?;
    for (value, end) in [
        (Some(&**value), "RolledOut: 4 done"),
        (None, "RolledBack: 4 done"),
    ] {
        assert_contains(&order(fleet, "setting wait")?, end);
        for site in [east, west] {
            check_applied(site, "orders -n shop", key, value)?;
            check_applied(site, "ledger -n billing", key, value)?;
        }
        order(fleet, "setting rollback")?;
    }
    Ok(())
}
