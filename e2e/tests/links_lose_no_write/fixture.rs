//! Setup, fault injection and assertions that the link tests share.

use anyhow::{Context as _, Result};
use backlot_dev_cluster::{cut, peer};
use backlot_e2e::cluster::xtask;
use backlot_e2e::fleet::SYSTEM;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::link::{LIMIT, Link, Side};
use backlot_e2e::refusal::expect_missing;
use serde_json::Value;

pub fn set_up(link: &Link<'_>) -> Result<()> {
    link.set_up(&xtask(&[
        "image",
        "load",
        "client",
        "--cluster",
        &link.site(Side::Source).cluster.name,
    ])?)
}

pub fn diagnostics(link: &Link<'_>) -> String {
    let look = |side| {
        link.end(side)
            .kubectl
            .run(&["get", "localdatabaselinks,databases,pods"])
    };
    [
        link.kubectl().run(&["get", "databaselinks"]),
        look(Side::Source),
        look(Side::Target),
    ]
    .map(Result::unwrap_or_default)
    .join("\n")
}

pub fn local_link(link: &Link<'_>, side: Side) -> Result<Value> {
    link.end(side)
        .kubectl
        .get("localdatabaselink", &link.name)?
        .context("the LocalDatabaseLink does not exist")
}

pub fn wait_for_local_message(link: &Link<'_>, side: Side, words: &str) -> Result<()> {
    link.end(side)
        .kubectl
        .wait_for_message("localdatabaselink", &link.name, words, LIMIT)
}

/// Checks that the mirror is readable and does not contain `record`.
pub fn expect_missing_at_mirror(link: &Link<'_>, mirror: Side, record: u32) -> Result<()> {
    wait_for("the first record", LIMIT, || {
        link.read_mirror(mirror, 1, 1).map(Some)
    })?;
    expect_missing(record, link.read_mirror(mirror, record, record))?;
    Ok(())
}

/// Runs `action` while the source site can reach neither the target nor the hub.
pub fn while_source_isolated(link: &Link<'_>, action: impl FnOnce() -> Result<()>) -> Result<()> {
    cut(&link.hub().cluster, &link.site(Side::Source).cluster)?;
    while_sites_partitioned(link, || {
        link.wait_for_message("SiteUnreachable")
            .and_then(|()| action())
    })?;
    link.hub().connect_site(link.site(Side::Source))
}

/// Runs `action` while both sites can reach the hub but not each other.
pub fn while_sites_partitioned(link: &Link<'_>, action: impl FnOnce() -> Result<()>) -> Result<()> {
    let [source, target] = Side::BOTH.map(|it| &link.site(it).cluster);
    cut(source, target)?;
    action()?;
    peer(source, target)
}

pub fn without_operator(
    link: &Link<'_>,
    side: Side,
    action: impl FnOnce() -> Result<()>,
) -> Result<()> {
    without(&link.site(side).kubectl(SYSTEM), "backlot-operator", action)
}

/// Runs `action` while a Deployment is scaled to zero.
pub fn without(kubectl: &Kubectl, name: &str, action: impl FnOnce() -> Result<()>) -> Result<()> {
    let before = kubectl.run(&["get", "deployment", name, "-o=jsonpath={.spec.replicas}"])?;
    let scale = |to| kubectl.run(&["scale", "deployment", name, "--replicas", to]);
    scale("0")?;
    let is_gone = || Ok((!kubectl.run(&["get", "pods"])?.contains(name)).then_some(()));
    let outcome = wait_for("its pods gone", LIMIT, is_gone).and_then(|()| action());
    scale(&before)?;
    outcome
}
