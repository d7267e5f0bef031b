//! The demo: one operator runs several engines. Prints each step, a summary and commands for
//! further exploration.

mod current;
mod kind;
mod local;
mod target;

use std::time::Instant;

use anyhow::{Context as _, Result};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::profile::{DemoStep, Profile, checkout};
use backlot_e2e::store;
use serde_json::json;

use crate::bench::failover::lose_leaders_node;
use crate::install;
use target::{NAMESPACE, Provider, Target};

/// Number of types that the demo runs by default. Each adds an image to the first build.
const DEFAULT_TYPES: usize = 2;
/// Records that are written at first, and again after the changes.
const RECORDS: u32 = 100;

/// Arguments of `demo`.
#[derive(clap::Args, Debug)]
#[group(id = "demo")]
pub struct Arguments {
    /// The cluster to run on.
    #[arg(long, env = "CLUSTER", default_value = "local")]
    provider: Provider,
    #[command(flatten)]
    install: install::Arguments,
    #[command(flatten)]
    registry: current::Registry,
}

/// The completed steps and their durations, for the final summary.
pub struct Timeline {
    started: Instant,
    rows: Vec<(String, f64)>,
}

impl Timeline {
    pub fn new() -> Self {
        Self {
            started: Instant::now(),
            rows: vec![],
        }
    }

    pub fn print(&self) {
        println!("\n{:>8}  what was done", "seconds");
        for (what, took) in &self.rows {
            println!("{took:>8.1}  {what}");
        }
        println!("{:>8.1}  in all\n", self.started.elapsed().as_secs_f64());
    }

    pub fn step<T>(&mut self, what: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        println!("• {what} …");
        let start = Instant::now();
        let result = work().with_context(|| what.to_owned())?;
        let took = start.elapsed().as_secs_f64();
        println!("  done in {took:.1} s");
        self.rows.push((what.to_owned(), took));
        Ok(result)
    }
}

/// Prepares the chosen cluster and runs the demo on it.
///
/// # Errors
///
/// Fails if a demo step fails or its example cannot be read.
pub fn run(arguments: &Arguments) -> Result<()> {
    let install::Arguments { cluster, types } = &arguments.install;
    let mut profiles = types.profiles()?;
    if types.are_default() {
        profiles.retain(|profile| !profile.demo.is_empty());
        profiles.truncate(DEFAULT_TYPES);
    }
    let mut timeline = Timeline::new();
    let what = "build the images, prepare the cluster, install the Helm chart";
    let target = timeline.step(what, || match arguments.provider {
        Provider::Local => local::prepare(cluster, &profiles),
        Provider::Kind => kind::prepare(cluster, &profiles),
        Provider::Current => current::prepare(&arguments.registry, &profiles),
    })?;
    let kubectl = &target.kubectl;
    let mut databases = vec![];
    for profile in &profiles {
        let (name, manifest) = example(profile)?;
        println!("• kubectl apply -f examples/{}.yaml", profile.class);
        kubectl.apply(&manifest)?;
        databases.push(Database::new(kubectl, &name, profile));
    }
    for database in &databases {
        let what = format!(
            "{} ({}): {} members Ready",
            database.name, database.profile.class, database.profile.members
        );
        timeline.step(&what, || database.wait_ready(database.profile.members))?;
    }
    for database in &databases {
        let what = format!(
            "{}: write and read {RECORDS} records through the binding Secret",
            database.name
        );
        timeline.step(&what, || {
            database.start_client(&target.client_image)?;
            database.write(1, RECORDS)?;
            database.verify(1, RECORDS)
        })?;
    }
    for database in &databases {
        for step in &database.profile.demo {
            change(&mut timeline, arguments, database, *step)?;
        }
    }
    for database in &databases {
        let what = format!(
            "{}: every record is still there, and new writes succeed",
            database.name
        );
        timeline.step(&what, || {
            database.verify(1, RECORDS)?;
            database.write(RECORDS + 1, 2 * RECORDS)?;
            database.verify(1, 2 * RECORDS)
        })?;
    }
    for database in &databases {
        finish_restore(&mut timeline, &target, database)?;
    }
    print_end(&timeline, &target, &databases)
}

fn change(
    timeline: &mut Timeline,
    arguments: &Arguments,
    database: &Database,
    step: DemoStep,
) -> Result<()> {
    let profile = &database.profile;
    let name = &database.name;
    match step {
        DemoStep::Grow => timeline.step(
            &format!(
                "{name}: grow {} → {} members",
                profile.members, profile.grown
            ),
            || {
                database.edit(&json!({"members": profile.grown}))?;
                database.wait_ready(profile.grown)
            },
        ),
        DemoStep::Configure => {
            let changes = [
                (&profile.live, "while it runs"),
                (&profile.restart, "by a rolling restart, leader last"),
            ];
            for (setting, how) in changes {
                let Some((key, value)) = setting else {
                    continue;
                };
                timeline.step(&format!("{name}: set {key}={value} {how}"), || {
                    database.edit(&json!({"config": {key: value}}))?;
                    database.wait_ready(profile.members)
                })?;
            }
            Ok(())
        }
        DemoStep::LoseLeader if arguments.provider == Provider::Local => {
            lose_leader(timeline, &arguments.install.cluster, database)
        }
        // The demo's store is one ReadWriteOnce volume, which movers on different nodes cannot
        // share.
        DemoStep::Restore if arguments.provider == Provider::Current => {
            println!(
                "• {name}: skipping backup and restore, which need your own BackupStore (docs/how-to/backup/create-backup-store.md)"
            );
            Ok(())
        }
        DemoStep::Restore => start_restore(timeline, database),
        // Only the built-in cluster's nodes may be powered off.
        DemoStep::LoseLeader | DemoStep::Kill => kill_member(timeline, database),
    }
}

fn lose_leader(timeline: &mut Timeline, cluster: &str, database: &Database) -> Result<()> {
    let name = &database.name;
    let mut gap = 0.0;
    let what = format!("{name}: cut the power of its leader's node while records are written");
    timeline.step(&what, || {
        gap = lose_leaders_node(cluster, database, RECORDS + 1)?
            .gap
            .as_secs_f64();
        println!("  another member took writes after {gap:.1} s, and no record is lost");
        Ok(())
    })?;
    if let Some((what, _)) = timeline.rows.last_mut() {
        *what = format!("{what}; {gap:.1} s without a write");
    }
    Ok(())
}

/// Enables backups, drops the test data and starts a point-in-time restore. The restore waits up to
/// a minute for the log archive, so [`finish_restore`] verifies it later.
fn start_restore(timeline: &mut Timeline, database: &Database) -> Result<()> {
    let (name, vault) = (&database.name, store::make(&database.kubectl)?);
    timeline.step(&format!("{name}: back it up, and store its log"), || {
        database.edit(&json!({"backup": {"storeName": vault, "logArchive": true}}))?;
        database.wait_true("Protected")?;
        database.wait_ready(database.profile.members)
    })?;
    let what = format!("{name}: drop its table, and restore the second before as {name}-before");
    timeline.step(&what, || {
        let moment = store::moment();
        database.client(&["drop"])?;
        let from = json!({"storeName": vault, "targetTime": moment});
        database.restore(&format!("{name}-before"), &from)?;
        // Later demo steps need the records.
        database.write(1, RECORDS)
    })
}

/// Verifies the restored copy of a database, if the demo created one.
fn finish_restore(timeline: &mut Timeline, target: &Target, database: &Database) -> Result<()> {
    let name = format!("{}-before", database.name);
    if target.kubectl.get("database", &name)?.is_none() {
        return Ok(());
    }
    let copy = Database::new(&target.kubectl, &name, &database.profile);
    timeline.step(
        &format!("{name}: restored, with every dropped record"),
        || {
            println!("  {}", copy.wait_true("Restored")?);
            copy.start_client(&target.client_image)?;
            copy.verify(1, RECORDS)
        },
    )
}

fn kill_member(timeline: &mut Timeline, database: &Database) -> Result<()> {
    let (name, profile) = (&database.name, &database.profile);
    let members = database.members()?;
    let victim = members.last().context("no members")?.clone();
    timeline.step(
        &format!("{name}: kill the pod of {victim}; it comes back with its data"),
        || {
            let uid = |kubectl: &Kubectl| -> Result<String> {
                Ok(
                    kubectl.get("pod", &victim)?.unwrap_or_default()["metadata"]["uid"]
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                )
            };
            let before = uid(&database.kubectl)?;
            database
                .kubectl
                .run(&["delete", "pod", &victim, "--grace-period=0", "--force"])?;
            wait_for("the new pod", backlot_e2e::database::LIMIT, || {
                let now = uid(&database.kubectl)?;
                Ok((!now.is_empty() && now != before).then_some(()))
            })?;
            database.wait_ready(profile.members)
        },
    )
}

/// Returns the Database name and the YAML text of a type's example.
///
/// # Errors
///
/// Fails if the example cannot be read, is not valid YAML or has no `metadata.name`.
pub fn example(profile: &Profile) -> Result<(String, String)> {
    let path = checkout()
        .join("examples")
        .join(format!("{}.yaml", profile.class));
    let text =
        std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    let value: serde_json::Value = serde_norway::from_str(&text)?;
    let name = value["metadata"]["name"]
        .as_str()
        .context("the example has no name")?
        .to_owned();
    Ok((name, text))
}

fn print_end(timeline: &Timeline, target: &Target, databases: &[Database]) -> Result<()> {
    timeline.print();
    println!("{}", target.kubectl.run(&["get", "databases"])?);
    let first = databases
        .first()
        .map_or("NAME", |database| database.name.as_str());
    println!("The databases still run. To look around:");
    println!("  {}", target.connect_command);
    println!("  kubectl -n {NAMESPACE} get db,pods,pvc");
    println!("  kubectl -n {NAMESPACE} describe db {first}");
    println!("  kubectl explain db.spec");
    println!("  kubectl get databaseclasses");
    println!("To open the console in a browser:");
    println!("  cargo run --quiet --bin backlot -- ui");
    println!("Remove everything: {}", target.removal);
    Ok(())
}
