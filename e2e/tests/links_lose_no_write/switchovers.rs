//! Writes go to the other side when that has all, or when a person says so; and never else.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{cut_port, open_node_ports};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::link::Side::{Source, Target};
use backlot_e2e::link::{LIMIT, Link};
use serde_json::{Value, json};

use crate::scene::{half, lacks, while_cut, without_operator};

pub fn two_lose_nothing(link: &Link<'_>) -> Result<()> {
    let writes = link.under_writes(|| {
        for side in [Target, Source] {
            link.switch_to(side)?;
            link.wait_for_write(side)?;
        }
        Ok(())
    })?;
    println!("{} records, gaps of {:.1?}", writes.count, writes.gaps);
    ensure!(writes.gaps.len() == 2, "both took writes at once");
    link.flows_from(Source)
}

/// Only the data's way is cut, and the hub hears both. Whether it begins depends on how soon the mirror notices.
pub fn lagging_is_not_promoted(link: &Link<'_>) -> Result<()> {
    let (cluster, door) = (
        &link.site(Source).cluster,
        half(link, Source)?["status"]["addresses"][0].take(),
    );
    let (_, port) = door
        .as_str()
        .and_then(|it| it.split_once(':'))
        .context("no door")?;
    cut_port(cluster, port.parse()?)?;
    link.write(Source)?;
    link.edit(&json!({"writer": Target, "switchoverTimeoutSeconds": 15}))?;
    link.wait_says("Connecting:")?;
    println!("{}", link.status()?["summary"]);
    link.writes_alone(Source)?;
    lacks(link, Target, link.last())?;
    link.edit(&json!({"writer": Source, "switchoverTimeoutSeconds": null}))?;
    open_node_ports(cluster)?;
    link.flows_from(Source)
}

/// This test answers in the place of the target's operator: to one switchover not at all, to the next with the token of the first.
pub fn old_token_moves_nothing(link: &Link<'_>) -> Result<()> {
    let answer = |reached: &Value| {
        let epoch = link.status()?["decision"]["epoch"].take();
        let status = json!({"epoch": epoch, "reached": reached, "lastHeartbeatTime": jiff::Timestamp::now().to_string()});
        let patch = json!({"status": status}).to_string();
        link.end(Target).kubectl.run(&[
            "patch",
            "localdatabaselink",
            &link.name,
            "--subresource=status",
            "--type=merge",
            "-p",
            &patch,
        ])
    };
    let fence = || {
        link.edit(&json!({"writer": Target}))?;
        wait_for("a token", LIMIT, || {
            Ok(half(link, Target)?["spec"].get("token").cloned())
        })
    };
    let give_up = || {
        link.edit(&json!({"writer": Source}))?;
        link.write(Source)
    };
    link.flows_from(Source)?;
    without_operator(link, Target, || {
        let old = fence()?;
        give_up()?;
        answer(&Value::Null)?;
        ensure!(fence()? != old, "more data has the same token");
        answer(&old)?;
        sleep(Duration::from_secs(5));
        let status = link.status()?;
        ensure!(status["decision"]["writer"] == json!(Source), "{status}");
        give_up()
    })?;
    link.flows_from(Source)
}

pub fn forced_ends_with_one_writer(link: &Link<'_>) -> Result<()> {
    let risk_is = |status| {
        let condition = format!("--for=condition=SplitBrainRisk={status}");
        link.kubectl()
            .run(&[
                "wait",
                "databaselink",
                &link.name,
                &condition,
                "--timeout=3m",
            ])
            .map(drop)
    };
    let stray = link.unused();
    while_cut(link, || {
        link.edit(&json!({"writer": Target, "forceFailover": {"confirmationToken": "yes", "acceptDataLoss": true}}))?;
        link.wait_says("set spec.forceFailover")?;
        link.writes_alone(Source)?;
        link.confirm("forceFailover")?;
        link.write(Target)?;
        link.end(Source).write(stray, stray)?;
        risk_is("True")
    })?;
    risk_is("False")?;
    link.writes_alone(Target)?;
    link.wait_says("set spec.reseed")?;
    link.confirm("reseed")?;
    link.flows_from(Target)?;
    lacks(link, Source, stray)?;
    link.switch_to(Source)
}
