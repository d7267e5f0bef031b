//! The writer changes only if the other side has all data or a user forces a failover.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{cut_port, open_node_ports};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::link::Side::{Source, Target};
use backlot_e2e::link::{LIMIT, Link, shell};
use serde_json::{Value, json};

use crate::fixture::{
    expect_missing_at_mirror, local_link, while_source_isolated, without_operator,
};

pub fn two_switchovers_lose_no_write(link: &Link<'_>) -> Result<()> {
    let writes = link.under_writes(|| {
        for side in [Target, Source] {
            link.switch_to(side)?;
            link.wait_for_write(side)?;
        }
        Ok(())
    })?;
    println!("{} records, gaps of {:.1?}", writes.count, writes.gaps);
    ensure!(
        writes.gaps.len() == 2,
        "both sides accepted writes at the same time"
    );
    link.wait_for_replication(Source)
}

/// Checks that consumers receive from the new writer what they had not read from the old one.
pub fn backlog_is_kept(link: &Link<'_>) -> Result<()> {
    let Some(script) = link.end(Source).profile.script("applications/backlog.sh") else {
        return Ok(());
    };
    for (side, step) in [(Source, "create"), (Target, "verify")] {
        // Only the database's own image has the engine's command-line clients.
        let tools = link.end(side).with_client("tools");
        tools.start_client_with(&tools.get()?["status"]["image"], &json!({}))?;
        shell(&tools, &format!("set -- {step}\n{script}"))?;
        link.switch_to(side.other())?;
        link.wait_for_replication(side.other())?;
    }
    Ok(())
}

/// Checks that a switchover waits until the writer has no data that the link does not replicate.
pub fn unreplicated_data_blocks(link: &Link<'_>) -> Result<()> {
    let source = link.end(Source);
    let Some(script) = source.profile.script("unreplicated") else {
        return Ok(());
    };
    let run = |step, kind: &str| shell(source, &format!("set -- {step} kept {kind}\n{script}"));
    let config: Value = serde_json::from_str(&run("config", "")?)?;
    source.edit(&json!({"config": config}))?;
    source.wait_ready(source.profile.members)?;
    for kind in run("kinds", "")?.split_whitespace() {
        run("create", kind)?;
        wait_for("a report of unreplicated data", LIMIT, || {
            Ok(local_link(link, Source)?["status"]
                .get("unreplicatedData")
                .cloned())
        })?;
        link.edit(&json!({"writer": Target}))?;
        link.wait_for_message("UnreplicatedData:")?;
        println!("{}", link.status()?["summary"]);
        link.verify_single_writer(Source)?;
        run("verify", kind)?;
        run("drop", kind)?;
        for side in [Target, Source] {
            link.switch_to(side)?;
            link.wait_for_replication(side)?;
        }
    }
    Ok(())
}

/// Checks that a switchover does not promote a replica that lacks recent writes. Only replication
/// traffic is blocked, so the hub still reaches both sites.
pub fn lagging_is_not_promoted(link: &Link<'_>) -> Result<()> {
    let (cluster, endpoint) = (
        &link.site(Source).cluster,
        local_link(link, Source)?["status"]["addresses"][0].take(),
    );
    let (_, port) = endpoint
        .as_str()
        .and_then(|it| it.split_once(':'))
        .context("the link endpoint has no address")?;
    cut_port(cluster, port.parse()?)?;
    link.write(Source)?;
    link.edit(&json!({"writer": Target, "switchoverTimeoutSeconds": 15}))?;
    link.wait_for_message("Connecting:")?;
    println!("{}", link.status()?["summary"]);
    link.verify_single_writer(Source)?;
    expect_missing_at_mirror(link, Target, link.last())?;
    link.edit(&json!({"writer": Source, "switchoverTimeoutSeconds": null}))?;
    open_node_ports(cluster)?;
    link.wait_for_replication(Source)
}

/// Checks that a switchover ignores a replication position (token) from an earlier switchover. The
/// test impersonates the target's operator to report that position.
pub fn stale_token_is_ignored(link: &Link<'_>) -> Result<()> {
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
            Ok(local_link(link, Target)?["spec"].get("token").cloned())
        })
    };
    let give_up = || {
        link.edit(&json!({"writer": Source}))?;
        link.write(Source)
    };
    link.wait_for_replication(Source)?;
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
    link.wait_for_replication(Source)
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
    while_source_isolated(link, || {
        link.edit(&json!({"writer": Target, "forceFailover": {"confirmationToken": "yes", "acceptDataLoss": true}}))?;
        link.wait_for_message("set spec.forceFailover")?;
        link.verify_single_writer(Source)?;
        link.confirm("forceFailover")?;
        link.write(Target)?;
        link.end(Source).write(stray, stray)?;
        risk_is("True")
    })?;
    risk_is("False")?;
    link.verify_single_writer(Target)?;
    link.wait_for_message("set spec.reseed")?;
    link.confirm("reseed")?;
    link.wait_for_replication(Target)?;
    expect_missing_at_mirror(link, Source, stray)?;
    link.switch_to(Source)
}
