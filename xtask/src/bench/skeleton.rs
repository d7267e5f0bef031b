//! `cargo xtask bench skeleton`: objects, requests, memory and sizes, with real engines on the
//! local cluster.

use std::collections::BTreeMap;
use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::Kubectl;
use backlot_e2e::profile::Profile;
use clap::Args;
use serde_json::Value;

use super::operator_metrics::{gained, requests};
use crate::install::{self, kubectl, local_cluster};

/// Arguments of `bench skeleton`.
#[derive(Args, Clone, Debug)]
// The flattened `install::Arguments` already uses the default group name.
#[group(id = "skeleton")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
}

/// Namespace of the measured Databases.
const NAMESPACE: &str = "bench";
/// The Kubernetes resources that are counted as belonging to a Database.
const KINDS: &[&str] = &[
    "pods",
    "persistentvolumeclaims",
    "secrets",
    "services",
    "endpointslices",
    "poddisruptionbudgets",
    "configmaps",
    "serviceaccounts",
];

/// Installs the operator on a running local cluster, then measures the cost of creating a Database.
///
/// # Errors
///
/// Fails if the installation or a measurement fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    let cluster = local_cluster(&arguments.install.cluster)?;
    install::install(&cluster, &arguments.install.types)?;
    let operator = kubectl(&cluster, install::NAMESPACE);
    let kubectl = kubectl(&cluster, NAMESPACE);
    kubectl.make_namespace()?;
    for profile in arguments.install.types.profiles()? {
        creation(&operator, &kubectl, &profile)?;
    }
    memory()?;
    sizes()?;
    kubectl.remove_namespace()
}

/// Creates one Database and prints the duration, object count and API requests.
fn creation(operator: &Kubectl, kubectl: &Kubectl, profile: &Profile) -> Result<()> {
    let database = Database::new(kubectl, &format!("db-{}", profile.class), profile);
    let (before, others) = (requests(operator)?, objects(kubectl)?);
    let start = Instant::now();
    database.create()?;
    database.wait_ready(profile.members)?;
    let took = start.elapsed().as_secs_f64();
    // Late writes, such as the last status, belong to the creation.
    sleep(Duration::from_secs(5));
    let after = requests(operator)?;
    let now = objects(kubectl)?;
    let made: BTreeMap<_, _> = now
        .iter()
        .map(|(kind, count)| {
            (
                kind.clone(),
                count.saturating_sub(others.get(kind).copied().unwrap_or(0)),
            )
        })
        .filter(|(_, count)| *count > 0)
        .collect();
    let delta = |methods: &[&str]| -> u64 {
        methods
            .iter()
            .map(|method| gained(&after, &before, method))
            .sum()
    };
    println!(
        "{}: apply → {} of {} Ready {took:.1} s",
        profile.class, profile.members, profile.members
    );
    println!(
        "  objects {:?}, {} in all",
        made,
        made.values().sum::<usize>()
    );
    println!(
        "  operator's API writes {} (create {}, patch {}, status {}, delete {}), reads {}",
        delta(&["POST", "PATCH", "PUT", "DELETE"]),
        delta(&["POST"]),
        delta(&["PATCH"]),
        delta(&["PUT"]),
        delta(&["DELETE"]),
        delta(&["GET"]),
    );
    println!("  engine alone: {}", bare_start(kubectl, &database)?);
    Ok(())
}

/// Returns the shortest engine startup time in the members' agent logs.
fn bare_start(kubectl: &Kubectl, database: &Database) -> Result<String> {
    let mut shortest: Option<f64> = None;
    for member in database.members()? {
        let log = kubectl.run(&["logs", &member, "-c", "engine"])?;
        for line in log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        {
            if let Some(millis) = line["startMillis"]
                .as_str()
                .and_then(|millis| millis.parse::<f64>().ok())
            {
                shortest = Some(shortest.map_or(millis, |known: f64| known.min(millis)));
            }
        }
    }
    Ok(shortest.map_or("not logged".to_owned(), |millis| {
        format!("{:.1} s from its start until it answered", millis / 1000.0)
    }))
}

fn objects(kubectl: &Kubectl) -> Result<BTreeMap<String, usize>> {
    KINDS
        .iter()
        .map(|kind| {
            Ok((
                (*kind).to_owned(),
                kubectl.run(&["get", kind, "-o", "name"])?.lines().count(),
            ))
        })
        .collect()
}

/// Prints the resident memory of the operator and the agents. Reads the host's `/proc`, which
/// includes the processes of the local cluster's nodes.
fn memory() -> Result<()> {
    let mut found: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for entry in fs::read_dir("/proc")?.filter_map(Result::ok) {
        let Ok(command) = fs::read(entry.path().join("cmdline")) else {
            continue;
        };
        let words: Vec<_> = command
            .split(|byte| *byte == 0)
            .map(|word| String::from_utf8_lossy(word).into_owned())
            .collect();
        let program = words
            .first()
            .map(|word| word.rsplit('/').next().unwrap_or_default().to_owned())
            .unwrap_or_default();
        let name = match program.as_str() {
            "backlot-operator" => "operator".to_owned(),
            "backlot-agent" => format!("agent {}", words.get(1).cloned().unwrap_or_default()),
            _ => continue,
        };
        let status = fs::read_to_string(entry.path().join("status")).unwrap_or_default();
        let kib = status.lines().find_map(|line| {
            line.strip_prefix("VmRSS:")?
                .trim()
                .split(' ')
                .next()?
                .parse::<u64>()
                .ok()
        });
        found.entry(name).or_default().extend(kib);
    }
    for (name, mut kib) in found {
        kib.sort_unstable();
        let median = kib[kib.len() / 2];
        println!(
            "memory: {name}: {} processes, resident median {median} KiB, largest {} KiB",
            kib.len(),
            kib[kib.len() - 1]
        );
    }
    Ok(())
}

fn sizes() -> Result<()> {
    let names = ["backlot-operator", "backlot-agent"].map(str::to_owned);
    let files = crate::image::build_binaries(&names, |_| ())?;
    for (name, file) in names.iter().zip(files) {
        let bytes = fs::metadata(file)?.len();
        println!(
            "size: {name} {}.{} MB",
            bytes / 1_000_000,
            bytes % 1_000_000 / 100_000
        );
    }
    Ok(())
}
