//! `cargo xtask bench mixed`: many real databases of several types lose a node while applications
//! write, in the minute in which all their backups are due.
//!
//! The benchmark fails if an acknowledged record is lost, or if a Database or its backup does not
//! recover without help.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::Fixture;
use backlot_e2e::database::{Database, LIMIT, now_milliseconds};
use backlot_e2e::kubectl::{Kubectl, wait_for};
use clap::{Args, value_parser};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::idle;
use super::statistics::median;
use crate::install::{self, client_image, local_cluster};
use crate::parallel;

/// Arguments of `bench mixed`.
#[derive(Args, Clone, Debug)]
#[group(id = "mixed")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
    /// Number of databases. The types take turns.
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u16).range(1..))]
    databases: u16,
    /// Number of databases with three members. The others have one. Two cores carry about 60 members.
    #[arg(long, default_value_t = 15)]
    replicated: u16,
    /// Seconds between two writes of an application. Each write starts a client process.
    #[arg(long, default_value_t = 5)]
    write_interval: u64,
    /// Seconds for which the node stays down.
    #[arg(long, default_value_t = 90)]
    outage: u64,
}

/// Duration of the measurement before the applications start, in seconds.
const IDLE_SECONDS: u32 = 60;

/// Installs the operator on a running local cluster, then runs the benchmark.
///
/// # Errors
///
/// Fails if a step fails, a record is lost, or a Database or a backup does not recover.
pub fn run(arguments: &Arguments) -> Result<()> {
    let cluster = local_cluster(&arguments.install.cluster)?;
    install::install(&cluster, &arguments.install.types)?;
    let fixture = idle::prepare(&cluster, "mixed")?;
    let kubectl = &fixture.kubectl;
    let (profiles, start) = (arguments.install.types.profiles()?, Instant::now());
    let mut databases = vec![];
    for (number, profile) in (0..arguments.databases).zip(profiles.iter().cycle()) {
        let mut profile = profile.clone();
        if number >= arguments.replicated {
            profile.members = 1;
        }
        let mut database =
            idle::create(&fixture, &format!("{}-{number}", profile.class), &profile)?;
        database.pause = Duration::from_secs(arguments.write_interval);
        databases.push(database);
        // Engines need far more CPU time to start than to run.
        if databases.len() % profiles.len() == 0 {
            idle::wait_until_protected(kubectl)?;
        }
    }
    idle::wait_until_protected(kubectl)?;
    println!("Ready and backed up after {} s", start.elapsed().as_secs());
    idle::measure(&cluster, &databases, IDLE_SECONDS)?;

    let (node, leaders) = node_with_most_leaders(&databases)?;
    let image = client_image()?;
    parallel::map(&databases, |it| it.start_client_away_from(&image, &node))?;
    parallel::map(&databases, |it| it.write(1, 1))?;
    parallel::map(&databases, |it| it.start_writing(2))?;
    let due = schedule_backups(&databases)?;
    sleep(
        due.duration_since(Timestamp::now())
            .try_into()
            .unwrap_or_default(),
    );

    println!("\nKilling {node}, which has {leaders} leaders");
    let killed_at = now_milliseconds()?;
    let outage = Duration::from_secs(arguments.outage);
    let restored = interrupt(&fixture, &node, outage)?;
    idle::wait_until_protected(kubectl)?;
    println!(
        "All Databases were healthy {} s after the node returned",
        restored.elapsed().as_secs()
    );
    let failures = wait_for_backups(kubectl, &databases, due)?;
    println!(
        "All backups were complete {} s after they were due; {failures} attempts failed",
        Timestamp::now().duration_since(due).as_secs()
    );
    verify(&databases, killed_at)?;
    idle::clean_up(&fixture)
}

fn node_with_most_leaders(databases: &[Database]) -> Result<(String, usize)> {
    let mut leaders = BTreeMap::<_, usize>::new();
    for database in databases {
        if let Some(leader) = database.leader()? {
            *leaders.entry(database.node_of(&leader)?).or_default() += 1;
        }
    }
    let most = leaders.into_iter().max_by_key(|(_, count)| *count);
    most.context("no Database has a leader")
}

/// Schedules all backups for the start of one of the next minutes, and returns that time.
fn schedule_backups(databases: &[Database]) -> Result<Timestamp> {
    let soon = Timestamp::now() + SignedDuration::from_secs(90);
    let due = Timestamp::from_second(soon.as_second() / 60 * 60)?;
    let spec = json!({"backup": {"schedule": due.strftime("%-M %-H * * *").to_string()}});
    parallel::map(databases, |it| it.edit(&spec))?;
    Ok(due)
}

/// Cuts the power of a node for `outage`. Returns the time at which it was started again.
fn interrupt(fixture: &Fixture, node: &str, outage: Duration) -> Result<Instant> {
    fixture.kill_node(node)?;
    sleep(outage);
    let restored = Instant::now();
    fixture.restore_node(node)?;
    Ok(restored)
}

/// Waits until each Database has a complete backup that was created at or after `due`. Returns the
/// number of failed backups.
fn wait_for_backups(kubectl: &Kubectl, databases: &[Database], due: Timestamp) -> Result<usize> {
    wait_for("the scheduled backups", LIMIT, || {
        sleep(Duration::from_secs(5));
        let mut backups = kubectl.list("databasebackups", "")?;
        backups.retain(|it| {
            let created = it["metadata"]["creationTimestamp"].as_str();
            created.and_then(|it| it.parse().ok()) >= Some(due)
        });
        for Database { name, .. } in databases {
            let mut own = backups
                .iter()
                .filter(|it| it["spec"]["databaseName"] == *name);
            ensure!(
                own.any(|it| idle::has(it, "Complete", "True")),
                "{name} has none yet"
            );
        }
        let failed = backups.iter().filter(|it| idle::has(it, "Failed", "True"));
        Ok(Some(failed.count()))
    })
}

/// Stops the applications, reads back every acknowledged record, and prints the longest time
/// between two acknowledged writes since `killed_at`.
fn verify(databases: &[Database], killed_at: u64) -> Result<()> {
    let healthy_at = now_milliseconds()?;
    let results = parallel::map(databases, |database| {
        wait_for(&format!("a write to {}", database.name), LIMIT, || {
            Ok(database.written()?.pop().filter(|it| it.0 > healthy_at))
        })?;
        let written = database.stop_writing()?;
        let records = written.last().map_or(1, |it| it.1);
        database.verify(1, records)?;
        let gaps = written.windows(2).filter(|two| two[1].0 > killed_at);
        let gap = gaps.map(|two| two[1].0.saturating_sub(two[0].0)).max();
        Ok((
            records,
            Duration::from_millis(gap.unwrap_or(0)).as_secs_f64(),
        ))
    })?;
    let mut by_class = BTreeMap::<_, Vec<_>>::new();
    for (database, result) in databases.iter().zip(results) {
        by_class
            .entry(&database.profile.class)
            .or_default()
            .push(result);
    }
    println!(
        "\n| Type | Databases | Records acknowledged and read back | Longest time between two \
         writes: median, maximum, s |\n|---|---|---|---|"
    );
    for (class, results) in by_class {
        let gaps = || results.iter().map(|it| it.1);
        println!(
            "| {class} | {} | {} | {:.0}, {:.0} |",
            results.len(),
            results.iter().map(|it| it.0).sum::<u32>(),
            median(gaps()),
            gaps().fold(0.0, f64::max),
        );
    }
    Ok(())
}
