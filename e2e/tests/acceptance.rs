//! The scenarios of docs/project/test-coverage.md. All selected types run each scenario together, under write
//! load.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT, now_milliseconds};
use backlot_e2e::faults::{fill, shell};
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::load::Load;
use backlot_standard::changes::Forbidden;
use serde_json::{Value, json};

/// Environment variable with comma-separated words. Only scenarios whose name contains one of them
/// run.
const ONLY: &str = "BACKLOT_E2E_SCENARIOS";
const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

type Scenario = fn(&Fixture, &mut [Load]) -> Result<()>;

const SCENARIOS: [(&str, Scenario); 7] = [
    ("volume to full", volume_to_full),
    ("node dies during a resize", node_dies_during_a_resize),
    ("all nodes rebooted", all_nodes_rebooted),
    ("cordon and delete", cordon_and_delete),
    ("rolling reboot", rolling_reboot),
    (
        "scale, upgrade and reconfigure, operator killed",
        everything_at_once,
    ),
    ("1 GiB more a hundred times", grow_volumes_repeatedly),
];

#[test]
fn scenarios_preserve_durability() -> Result<()> {
    let Some(fixture) = fixture("accept")? else {
        return Ok(());
    };
    let only = std::env::var(ONLY).unwrap_or_default();
    let mut chosen = SCENARIOS.to_vec();
    chosen.retain(|(name, _)| only.split(',').any(|word| name.contains(word)));
    ensure!(!chosen.is_empty(), "{ONLY} names no scenario");
    let mut loads = vec![];
    for profile in profiles()? {
        let class = fixture.class_with_two_versions(&profile)?;
        loads.push(Load::new(
            &fixture,
            &profile,
            &json!({"className": class, "version": "old"}),
        )?);
    }
    for (name, scenario) in &chosen {
        let started = Instant::now();
        each(&mut loads, |load| load.begin().map(drop))?;
        scenario(&fixture, &mut loads).context(*name)?;
        each(&mut loads, |load| load.end(name, started)).context(*name)?;
    }
    fixture.clean_up()
}

/// Runs `action` on all databases concurrently.
fn each(loads: &mut [Load], action: impl Fn(&mut Load) -> Result<()> + Sync) -> Result<()> {
    let action = &|load: &mut Load| action(load).with_context(|| load.database.diagnostics());
    scope(|threads| {
        let all: Vec<_> = loads
            .iter_mut()
            .map(|load| threads.spawn(move || action(load)))
            .collect();
        all.into_iter()
            .try_for_each(|it| it.join().map_err(|_| anyhow!("a thread panicked"))?)
    })
}

fn wait_for_volume_size(load: &Load, size: &str) -> Result<()> {
    wait_for(&format!("volumes of {size}"), LIMIT, || {
        let sizes = load
            .list("pvc")?
            .into_iter()
            .map(|claim| claim["status"]["capacity"]["storage"].clone());
        let sizes: Vec<Value> = sizes.collect();
        ensure!(
            sizes.iter().all(|it| it == size),
            "the volumes have sizes {sizes:?}"
        );
        Ok(Some(()))
    })
}

/// Fills one volume and kills its engine. All volumes must grow by exactly one increment.
fn volume_to_full(_: &Fixture, loads: &mut [Load]) -> Result<()> {
    each(loads, |load| {
        let database = &load.database;
        let member = database.members()?.pop().context("no member")?;
        let ballast = fill(database, &member)?;
        database
            .edit(&json!({"storage": {"autoGrow": {"increment": "512Mi", "maxSize": "4Gi"}}}))?;
        wait_for_volume_size(load, "1Gi")?;
        database.wait_ready(load.members)?;
        wait_for_volume_size(load, "1Gi")?;
        shell(database, &member, &format!("rm {ballast}"))?;
        database.edit(&json!({"storage": {"autoGrow": null, "size": "1Gi"}}))
    })
}

/// Powers the nodes off long enough for Kubernetes and the Databases to notice, then restarts them.
fn reboot(fixture: &Fixture, nodes: &[&str]) -> Result<()> {
    nodes.iter().try_for_each(|node| fixture.kill_node(node))?;
    sleep(Duration::from_secs(25));
    nodes
        .iter()
        .try_for_each(|node| fixture.restore_node(node))?;
    // The status is stale until the operator runs again.
    let operator = Kubectl::new("backlot-system");
    operator.run(&[
        "wait",
        "nodes",
        "--all",
        "--for=condition=Ready",
        "--timeout=120s",
    ])?;
    operator
        .run(&[
            "rollout",
            "status",
            "deployment/backlot-operator",
            "--timeout=180s",
        ])
        .map(drop)
}

/// Waits until the status that each agent reports satisfies `holds`.
fn wait_for_member_status(load: &Load, what: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
    wait_for(what, LIMIT, || {
        // Each poll runs an exec in every member.
        sleep(Duration::from_secs(3));
        let seen: Value = serde_json::from_str(&load.order("top", &["-o", "json"])?)?;
        let members = seen.as_object().context("no members")?.values();
        Ok(
            (members.filter(|it| holds(&it["status"])).count() == load.members as usize)
                .then_some(()),
        )
    })
}

/// Waits until every agent reports readiness, and then until the Database does.
fn wait_until_healthy(load: &Load) -> Result<()> {
    load.resume()?;
    wait_for_member_status(load, "every member serves", |it| {
        it["health"]["ready"] == true
    })?;
    load.database.wait_ready(load.members)
}

fn node_dies_during_a_resize(fixture: &Fixture, loads: &mut [Load]) -> Result<()> {
    each(loads, |load| {
        let memory = format!("{}Mi", load.memory(64)?);
        load.database.edit(
            &json!({"resources": {"limits": {"memory": memory}}, "storage": {"size": "1280Mi"}}),
        )?;
        load.wait_for_reason(&["VolumeExpanding", "Updating", "Resizing"])
    })?;
    reboot(fixture, &NODES[1..2])?;
    each(loads, |load| {
        wait_until_healthy(load)?;
        wait_for_volume_size(load, "1280Mi")?;
        load.has_memory(load.memory(64)?)
    })
}

fn all_nodes_rebooted(fixture: &Fixture, loads: &mut [Load]) -> Result<()> {
    sleep(Duration::from_secs(5));
    let cut = now_milliseconds()?;
    reboot(fixture, &NODES)?;
    each(loads, |load| {
        wait_until_healthy(load)?;
        let database = &load.database;
        if !database
            .wait_true("Available")?
            .contains("durability Async")
        {
            return Ok(());
        }
        // Async durability may lose the latest writes. The nodes stop one at a time, within a few
        // seconds.
        let last = database
            .written()?
            .into_iter()
            .filter(|(time, _)| *time < cut + 20_000);
        for (_, record) in last.rev().take(2) {
            let number = record.to_string();
            if database.client(&["verify", &number, &number]).is_err() {
                println!(
                    "{}: record {record}, of the last second, was lost",
                    database.name
                );
                database.write(record, record)?;
            }
        }
        Ok(())
    })
}

/// Cordons a node and deletes each Database's pod on it. The replacement pod must stay pending
/// while the other members accept writes.
fn cordon_and_delete(fixture: &Fixture, loads: &mut [Load]) -> Result<()> {
    fixture.kubectl.run(&["cordon", NODES[0]])?;
    let outcome = each(loads, |load| {
        let (database, members) = (&load.database, load.database.members()?);
        let member = members
            .iter()
            .find(|it| database.node_of(it).is_ok_and(|node| node == NODES[0]));
        database
            .kubectl
            .run(&["delete", "pod", member.context("no member is there")?])?;
        wait_for("the pod waits", LIMIT, || {
            Ok(database
                .condition("Degraded")?
                .filter(|it| it.1 == "PodNotStarting"))
        })?;
        let before = database.written()?.len();
        wait_for("a write", Duration::from_mins(2), || {
            Ok((database.written()?.len() > before).then_some(()))
        })
    });
    fixture.kubectl.run(&["uncordon", NODES[0]])?;
    outcome
}

fn rolling_reboot(fixture: &Fixture, loads: &mut [Load]) -> Result<()> {
    for node in NODES {
        reboot(fixture, &[node])?;
        each(loads, |load| wait_until_healthy(load))?;
    }
    Ok(())
}

/// Changes the version, member count and settings in one edit, and kills the operator during the
/// rolling update. Reverts the member count if the image forbids new members during an upgrade.
fn everything_at_once(_: &Fixture, loads: &mut [Load]) -> Result<()> {
    let is_forbidden = |load: &Load| {
        load.database
            .profile
            .capabilities
            .upgrade
            .forbids
            .contains(&Forbidden::Membership)
    };
    each(loads, |load| {
        let profile = load.database.profile.clone();
        let settings = profile.live.iter().chain(&profile.restart);
        let config: serde_json::Map<_, _> = settings
            .map(|(key, value)| (key.clone(), json!(value)))
            .collect();
        load.database
            .edit(&json!({"version": "new", "members": profile.grown, "config": config}))?;
        if is_forbidden(load) {
            load.wait_for_reason(&["BlockedByUpgrade"])?;
            load.database.edit(&json!({"members": load.members}))?;
        }
        Ok(())
    })?;
    // Kill the operator once per Database, when its rolling update has started.
    let (operator, mut killed_at) = (Kubectl::new("backlot-system"), vec![]);
    wait_for("every upgrade has begun", LIMIT, || {
        for load in loads.iter() {
            if killed_at.contains(&load.database.name) {
                continue;
            }
            let status = load.database.get()?["status"].take();
            if status["groups"].to_string().contains("\"Update\"") {
                operator.run(&[
                    "delete",
                    "pods",
                    "-l",
                    "app.kubernetes.io/name=backlot-operator",
                    "--force",
                    "--grace-period=0",
                ])?;
                killed_at.push(load.database.name.clone());
            } else if let Some(hash) = status["pendingPlan"]["hash"].as_str() {
                // An upgrade that passes its point of no return with a member starts only after an
                // approval.
                load.approve_without_waiting(hash)?;
            }
        }
        Ok((killed_at.len() == loads.len()).then_some(()))
    })
    .with_context(|| {
        loads
            .iter()
            .map(|it| it.database.diagnostics())
            .collect::<String>()
    })?;
    each(loads, |load| {
        load.approve_all()?;
        load.members = load.database.profile.grown;
        load.database.edit(&json!({"members": load.members}))?;
        load.order("wait", &[])?;
        load.database.wait_true("UpToDate")?;
        let profile = &load.database.profile;
        let settings = profile.live.iter().chain(&profile.restart);
        wait_for_member_status(load, "settings are in force", |it| {
            settings
                .clone()
                .all(|(key, value)| it["config"]["applied"][key] == *value)
        })
    })
}

/// Increases the size every second without waiting for the volumes. No member may restart.
fn grow_volumes_repeatedly(_: &Fixture, loads: &mut [Load]) -> Result<()> {
    each(loads, |load| {
        let before = load.containers()?;
        for gib in 2..=101 {
            load.database
                .edit(&json!({"storage": {"size": format!("{gib}Gi")}}))?;
            sleep(Duration::from_secs(1));
        }
        wait_for_volume_size(load, "101Gi")?;
        ensure!(load.containers()? == before, "a member was restarted");
        Ok(())
    })
}

/// Uses only types that are small enough to run twenty databases on one machine.
#[test]
fn twenty_databases_are_changed_at_once() -> Result<()> {
    let mut types = profiles()?;
    types.retain(backlot_e2e::profile::Profile::is_quick);
    if types.is_empty() {
        println!("skipped: none of the types is small enough");
        return Ok(());
    }
    let Some(fixture) = fixture("twenty")? else {
        return Ok(());
    };
    let mut all = vec![];
    for (number, profile) in (0..20).zip(types.iter().cycle()) {
        let (database, members) = (
            Database::new(&fixture.kubectl, &format!("db{number}"), profile),
            if number < 3 { 3 } else { 1 },
        );
        fixture
            .kubectl
            .apply(&database.manifest(members).to_string())?;
        all.push((database, members));
    }
    let client = fixture.image("client")?;
    for (database, members) in &all {
        database.wait_ready(*members)?;
        database.start_client(&client)?;
        database.write(1, 10)?;
    }
    let started = Instant::now();
    for (database, _) in &all {
        database.edit(
            &json!({"podMetadata": {"labels": {"wave": "2"}}, "storage": {"size": "640Mi"}}),
        )?;
    }
    all.iter()
        .try_for_each(|(database, members)| database.wait_ready(*members))?;
    println!(
        "twenty databases were changed in {} s",
        started.elapsed().as_secs()
    );
    let members: u32 = all.iter().map(|(_, members)| members).sum();
    ensure!(fixture.kubectl.list("pods", "wave=2")?.len() == members as usize);
    all.iter()
        .try_for_each(|(database, _)| database.verify(1, 10))?;
    fixture.clean_up()
}
