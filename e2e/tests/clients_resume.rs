//! Stock clients with persistent connections resume after every leader change.
//!
//! They connect through the Database's Service, and through a Service `late` that the test moves
//! only when the former leader has long been a follower, as a slow kube-proxy or an absent operator
//! would.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::cache;
use backlot_dev_cluster::process::run_attached;
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::faults::restart_by;
use backlot_e2e::kubectl::wait_for;
use serde_json::json;

const PACKAGES: [&str; 3] = ["bullmq@5.58.0", "ioredis@5.7.0", "pg@8.16.3"];
const ROUTE_DELAY: Duration = Duration::from_secs(15);

#[test]
fn stock_clients_resume_however_late_the_route_moves() -> Result<()> {
    for profile in profiles()? {
        let Some(clients) = profile.script("clients.js") else {
            continue;
        };
        let Some(fixture) = fixture(&format!("resume-{}", profile.class))? else {
            return Ok(());
        };
        let image = fixture.image("node-client")?;
        let database = Database::new(&fixture.kubectl, "db", &profile);
        database.create()?;
        database.wait_ready(profile.members)?;
        move_late_service(&database)?;
        database.start_client(&image)?;
        install_packages(&database)?;
        let start = "cat >/tmp/clients.js; setsid node /tmp/clients.js >/tmp/errors 2>&1 &";
        let exec = ["exec", "-i", database.client_pod(), "--", "sh", "-c", start];
        let script = [include_str!("clients_resume.js"), &clients].concat();
        database.kubectl.run_with(&exec, &script)?;
        wait_for_progress(&database)?;

        resume_after(&database, "a switchover", |_| {
            database.order("switch", &json!({"switchover": {}}))?;
            database.wait_complete("switch")
        })?;
        resume_after(&database, "a crash", |leader| {
            restart_by(&database, leader, "kill -KILL $engine")
        })?;
        if let Some(block) = profile.script("block") {
            resume_after(&database, "a blocked leader", |leader| {
                restart_by(&database, leader, &block)
            })?;
        }
        resume_after_node_loss(&fixture, &database)?;
        fixture.clean_up()?;
    }
    Ok(())
}

/// Copies the client libraries into the application's pod, which cannot reach a registry.
fn install_packages(database: &Database) -> Result<()> {
    let folder = cache()?.join(format!("tools/clients-{}", database.profile.class));
    let mut npm = Command::new("npm");
    npm.args(["install", "--silent", "--ignore-scripts", "--prefix"]);
    run_attached(npm.arg(&folder).args(PACKAGES))?;
    let source = folder.join("node_modules").display().to_string();
    let target = format!("{}:/tmp/node_modules", database.client_pod());
    database.kubectl.run(&["cp", &source, &target]).map(drop)
}

fn resume_after(database: &Database, what: &str, fault: impl Fn(&str) -> Result<()>) -> Result<()> {
    let former = database.leader()?.context("no leader")?;
    fault(&former)?;
    database.wait_ready(database.profile.members)?;
    std::thread::sleep(ROUTE_DELAY);
    let leader = move_late_service(database)?;
    let moved = Instant::now();
    wait_for_progress(database)
        .with_context(|| format!("after {what}\n{}", database.diagnostics()))?;
    let took = moved.elapsed();
    println!("{what} ({former} to {leader}): all clients worked {took:.1?} after the route moved");
    Ok(())
}

/// Checks that clients reconnect after the leader's node loses power. A lost node does not close
/// its TCP connections, so the test depends on the connection reaper to end them.
fn resume_after_node_loss(fixture: &Fixture, database: &Database) -> Result<()> {
    let leader_node = || database.node_of(&wait_for("a leader", LIMIT, || database.leader())?);
    if !database.has_client_away_from(&leader_node()?) {
        resume_after(database, "leaving the clients' node", |_| {
            database.order("leave", &json!({"switchover": {}}))?;
            database.wait_complete("leave")
        })?;
    }
    let node = leader_node()?;
    fixture.kill_node(&node)?;
    let lost = Instant::now();
    // The reaper knows only the Database's own Service.
    let resumed = wait_for_progress_of(database, |name| !name.starts_with("late"));
    let took = lost.elapsed();
    fixture.restore_node(&node)?;
    resumed.context("after a node loss")?;
    println!("a node loss: all clients worked after {took:.1?}");
    database.wait_ready(database.profile.members).map(drop)
}

/// Creates or updates an extra Service named `late` that selects the current leader's pod. Returns
/// the leader's name.
fn move_late_service(database: &Database) -> Result<String> {
    let kubectl = &database.kubectl;
    let leader = wait_for("a leader", LIMIT, || database.leader())?;
    let pod = kubectl.get("pod", &leader)?.context("no pod")?;
    let own = kubectl.get("service", "db")?.context("no Service")?;
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "late"},
        "spec": {"selector": pod["metadata"]["labels"], "ports": own["spec"]["ports"], "publishNotReadyAddresses": true},
    });
    kubectl.apply(&service.to_string())?;
    Ok(leader)
}

/// Waits until every client has succeeded several more times.
fn wait_for_progress(database: &Database) -> Result<()> {
    wait_for_progress_of(database, |_| true)
}

fn wait_for_progress_of(database: &Database, includes: fn(&str) -> bool) -> Result<()> {
    let read = || -> Result<BTreeMap<String, u64>> {
        let cat = ["exec", database.client_pod(), "--", "cat", "/tmp/progress"];
        Ok(serde_json::from_str(&database.kubectl.run(&cat)?)?)
    };
    let before = wait_for("the clients' start", LIMIT, || read().map(Some))?;
    ensure!(!before.is_empty(), "the script starts no client");
    wait_for("progress of every client", Duration::from_mins(1), || {
        let mut stuck = read()?;
        stuck.retain(|name, count| includes(name) && *count < before[name] + 3);
        ensure!(stuck.is_empty(), "stuck: {:?}", stuck.keys());
        Ok(Some(()))
    })
}
