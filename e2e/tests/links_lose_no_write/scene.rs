//! What the steps do to the sites, and look at there.

use anyhow::{Context as _, Result};
use backlot_dev_cluster::{cut, peer};
use backlot_e2e::cluster::xtask;
use backlot_e2e::fleet::SYSTEM;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::link::{LIMIT, Link, Side};
use backlot_e2e::refusal::expect_missing;
use serde_json::Value;

pub fn furnish(link: &Link<'_>) -> Result<()> {
    link.furnish(&xtask(&[
        "image",
        "load",
        "client",
        "--cluster",
        &link.site(Side::Source).cluster.name,
    ])?)
}

pub fn story(link: &Link<'_>) -> String {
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

pub fn half(link: &Link<'_>, side: Side) -> Result<Value> {
    link.end(side)
        .kubectl
        .get("localdatabaselink", &link.name)?
        .context("no half")
}

pub fn half_says(link: &Link<'_>, side: Side, words: &str) -> Result<()> {
    link.end(side)
        .kubectl
        .wait_says("localdatabaselink", &link.name, words, LIMIT)
}

/// Fails unless the mirror can be read, and has not this record.
pub fn lacks(link: &Link<'_>, mirror: Side, record: u32) -> Result<()> {
    wait_for("the first record", LIMIT, || {
        link.read_mirror(mirror, 1, 1).map(Some)
    })?;
    expect_missing(record, link.read_mirror(mirror, record, record))?;
    Ok(())
}

/// Does something while the source's site reaches neither the target nor the hub.
pub fn while_cut(link: &Link<'_>, act: impl FnOnce() -> Result<()>) -> Result<()> {
    cut(&link.hub().cluster, &link.site(Side::Source).cluster)?;
    apart(link, || {
        link.wait_says("SiteUnreachable").and_then(|()| act())
    })?;
    link.hub().gather(link.site(Side::Source))
}

/// Does something while the two sites reach the hub, but not each other.
pub fn apart(link: &Link<'_>, act: impl FnOnce() -> Result<()>) -> Result<()> {
    let [source, target] = Side::BOTH.map(|it| &link.site(it).cluster);
    cut(source, target)?;
    act()?;
    peer(source, target)
}

pub fn without_operator(
    link: &Link<'_>,
    side: Side,
    act: impl FnOnce() -> Result<()>,
) -> Result<()> {
    without(&link.site(side).kubectl(SYSTEM), "backlot-operator", act)
}

/// Does something while a Deployment has no pod.
pub fn without(kubectl: &Kubectl, name: &str, act: impl FnOnce() -> Result<()>) -> Result<()> {
    let before = kubectl.run(&["get", "deployment", name, "-o=jsonpath={.spec.replicas}"])?;
    let scale = |to| kubectl.run(&["scale", "deployment", name, "--replicas", to]);
    scale("0")?;
    let is_gone = || Ok((!kubectl.run(&["get", "pods"])?.contains(name)).then_some(()));
    let outcome = wait_for("its pods gone", LIMIT, is_gone).and_then(|()| act());
    scale(&before)?;
    outcome
}
