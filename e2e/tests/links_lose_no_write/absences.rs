//! Temporary outages of components that a link depends on.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use backlot_e2e::fleet::HUB;
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::link::Side::{Source, Target};
use backlot_e2e::link::{LIMIT, Link, shell};
use serde_json::{Value, json};

use crate::fixture::{
    expect_missing_at_mirror, local_link, wait_for_local_message, while_sites_partitioned,
    while_source_isolated, without, without_operator,
};

/// How long to wait before checking that a forbidden action did not happen.
const GRACE: Duration = Duration::from_secs(8);

/// Stops the hub for `HUB_AWAY_SECONDS` (default 45). Then restarts a member of the target, which
/// must reconnect to its peer.
pub fn data_flows_without_the_hub(link: &Link<'_>) -> Result<()> {
    without(&link.hub().kubectl(HUB), HUB, || {
        let (started, mirror) = (Instant::now(), link.end(Target));
        link.verify_arrival(Source)?;
        let seconds = std::env::var("HUB_AWAY_SECONDS").map_or(Ok(45), |it| it.parse())?;
        sleep(Duration::from_secs(seconds).saturating_sub(started.elapsed()));
        let member = mirror.leader()?.or(mirror.members()?.pop());
        mirror
            .kubectl
            .run(&["delete", "pod", &member.context("no member")?])?;
        link.verify_replication(Source)
    })?;
    link.hub().connect_site(link.site(Source))?;
    link.wait_for_replication(Source)
}

pub fn data_stops_with_the_grant(link: &Link<'_>) -> Result<()> {
    link.end(Source)
        .kubectl
        .run(&["delete", "linkgrant", &link.name])?;
    link.wait_for_message("NotGranted")?;
    wait_for("confirmation from all members", LIMIT, || {
        Ok((local_link(link, Source)?["status"]["confirmed"] == true).then_some(()))
    })?;
    link.write(Source)?;
    sleep(GRACE);
    expect_missing_at_mirror(link, Target, link.last())?;
    link.verify_single_writer(Source)?;
    link.grant(Source)?;
    link.wait_for_replication(Source)
}

/// Checks that an interrupted replication link does not fill the source's volume when `test/flood`
/// writes more log than fits. The replica must then report that it has diverged, and recover after
/// a reseed.
pub fn dead_link_spares_the_volume(link: &Link<'_>) -> Result<()> {
    let Some(flood) = link.end(Source).profile.script("flood") else {
        println!("not tried: the type has no test/flood");
        return Ok(());
    };
    while_sites_partitioned(link, || {
        link.wait_for_message("Connecting:")?;
        shell(
            link.end(Source),
            &format!("set -- /bindings/db 2200\n{flood}"),
        )?;
        link.write(Source)
    })?;
    link.wait_for_message("Diverged:")?;
    link.edit(&json!({"reseed": link.confirmation()?}))?;
    link.wait_for_replication(Source)
}

/// Simulates an operator outage of one year. The operator renews the keys immediately, so this does
/// not test that the peer rejects an expired key.
pub fn expired_keys_are_renewed(link: &Link<'_>) -> Result<()> {
    let present = record(link)?;
    let mut old = present.clone();
    old["keys"]["period"] = json!(present["keys"]["period"].as_i64().context("no period")? - 12);
    old["view"]["trusted"] = json!([]);
    store(link, &old)?;
    wait_for("the renewed keys", LIMIT, || {
        let now = record(link)?;
        Ok((now["keys"] == present["keys"] && now["view"] == present["view"]).then_some(()))
    })?;
    link.wait_for_replication(Source)
}

/// Checks that outdated link state cannot make a replica writable. While the source is a
/// partitioned replica, restores its LocalDatabaseLink and then its Secret from when it was the
/// primary.
pub fn stale_link_state_keeps_the_fence(link: &Link<'_>) -> Result<()> {
    let (kubectl, name) = (&link.end(Source).kubectl, &link.name);
    let (mut old_local_link, old_record) = (local_link(link, Source)?, record(link)?);
    old_local_link["metadata"] =
        json!({"name": name, "finalizers": old_local_link["metadata"]["finalizers"]});
    link.switch_to(Target)?;
    while_source_isolated(link, || {
        link.write(Target)?;
        without_operator(link, Source, || {
            kubectl.patch(
                "localdatabaselink",
                name,
                &json!({"metadata": {"finalizers": null}}),
            )?;
            kubectl.run(&["delete", "localdatabaselink", name])?;
            kubectl.apply(&old_local_link.to_string()).map(drop)
        })?;
        wait_for_local_message(link, Source, "cannot replace the stored configuration")?;
        link.verify_single_writer(Target)
            .context("with an old LocalDatabaseLink")?;
        store(link, &old_record)?;
        sleep(GRACE);
        link.verify_single_writer(Target)
            .context("with an old Secret")
    })?;
    link.wait_for_replication(Target)?;
    link.switch_to(Source)
}

/// Reads the link record from the source's cluster Secret.
fn record(link: &Link<'_>) -> Result<Value> {
    let entry = r#"--template={{index .data "link.json" | base64decode}}"#;
    let text = link.end(Source).kubectl.run(&[
        "get",
        "secret",
        &format!("{}-cluster", link.name),
        entry,
    ])?;
    Ok(serde_json::from_str(&text)?)
}

fn store(link: &Link<'_>, record: &Value) -> Result<()> {
    let patch = json!({"stringData": {"link.json": record.to_string()}});
    link.end(Source)
        .kubectl
        .patch("secret", &format!("{}-cluster", link.name), &patch)
}
