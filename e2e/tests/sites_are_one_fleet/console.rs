//! Browser tests of the console. The scripts are in `e2e/browser`.

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::packages;
use backlot_e2e::browser;
use backlot_e2e::fleet::SYSTEM;
use serde_json::json;

use crate::fixture::{Fleet, check_applied};

pub fn journeys_work(fleet: &Fleet) -> Result<()> {
    let (hub, profile) = (&fleet.east, &fleet.profile);
    let (key, value) = profile.restart.as_ref().context("no setting")?;
    fleet.databases[0].edit(&json!({"changes": {"approval": "Manual"}}))?;
    let account = format!("--serviceaccount={SYSTEM}:backlot-site");
    let role = format!("--clusterrole={SYSTEM}-backlot-site-logs");
    let billing = fleet.west.kubectl("billing");
    billing.run(&["create", "rolebinding", "hub-logs", &role, &account])?;
    let given = json!({"console": hub.console()?, "dba": hub.dba()?, "developer": hub.token("shop", "developer")?,
        "class": profile.class, "memory": profile.memory, "setting": [key, value]});
    browser::run("hub.js", &given)?;
    check_applied(hub, "orders -n shop", key, Some(value))?;
    check_applied(&fleet.west, "cart -n shop", key, Some(value))?;
    let cart = fleet
        .west
        .kubectl("shop")
        .run(&["get", "db/cart", "-o", "yaml"])?;
    ensure!(!cart.contains("forbid-adoption"), "the annotation remains");
    check_applied(&fleet.west, "ledger -n billing", key, None)
}

pub fn oidc_sign_in_works(fleet: &Fleet) -> Result<()> {
    let (hub, folder) = (&fleet.east, tempfile::tempdir()?);
    let proxy = packages::from_conda_forge("oauth2-proxy", "7.15.1")?;
    browser::run(
        "oidc.js",
        &json!({"console": hub.console()?, "proxy": proxy, "folder": folder.path(), "authentication": hub.cluster.authentication()}),
    )
}
