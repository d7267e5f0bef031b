//! `cargo xtask bench hub`: measures the released hub in a pod, with many Databases at several
//! sites.
//!
//! One machine cannot run that many engines. The Databases are therefore copies of a real object,
//! without an operator. All sites are the same API server, each with its own connection.

use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{Options, down, up};
use backlot_e2e::browser;
use backlot_e2e::fleet::{HUB, SYSTEM, Site, hub_process};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::profile::Profile;
use clap::{Args, value_parser};
use serde_json::{Value, json};

use crate::install::{Types, install, local_cluster};

/// Arguments of `bench hub`.
#[derive(Args, Clone, Debug)]
#[group(id = "hub")]
pub struct Arguments {
    /// Number of sites.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=50))]
    sites: u32,
    /// Number of Databases per site, ten per namespace.
    #[arg(long, default_value_t = 370, value_parser = value_parser!(u32).range(1..=5000))]
    databases: u32,
}

/// Runs the hub benchmark on a temporary local cluster.
///
/// # Errors
///
/// Fails if the cluster setup or a measurement fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    let hub = Site {
        name: "site-1",
        cluster: local_cluster("bench-hub")?,
    };
    down(&hub.cluster)?;
    up(&hub.cluster, Options::default())?;
    let outcome = set_up(&hub, arguments.databases).and_then(|()| measure(&hub, arguments));
    down(&hub.cluster)?;
    outcome
}

fn set_up(site: &Site, databases: u32) -> Result<()> {
    let profile = Profile::all()?
        .into_iter()
        .find(Profile::is_quick)
        .context("no type")?;
    install(&site.cluster, &Types::of(std::slice::from_ref(&profile)))?;
    let model = site.create("model", "orders", &profile, profile.members)?;
    model.wait_ready(profile.members)?;
    let copy = model.get()?;
    let classes: Vec<_> = Profile::all()?.into_iter().map(|it| it.class).collect();
    model.delete()?;
    site.helm(&json!({"replicas": 0}))?;
    // The hub would report every Database as unknown if it found the stopped operator.
    site.helm(&json!({"hub": {"operatorNamespaces": ["none"]}}))?;
    // Without the status subresource, a create request can set the status.
    model.kubectl.run(&[
        "patch",
        "crd/databases.backlot.dev",
        "--type=json",
        "-p",
        r#"[{"op": "remove", "path": "/spec/versions/0/subresources"}]"#,
    ])?;
    for team in 0..databases.div_ceil(10) {
        let kubectl = site.kubectl(&format!("team-{team}"));
        kubectl.make_namespace()?;
        let copies = (team * 10..databases)
            .take(10)
            .map(|number| vary(copy.clone(), number, &classes).to_string());
        kubectl.run_with(&["create", "-f", "-"], &copies.collect::<String>())?;
    }
    site.become_hub()
}

/// Gives a copy of a healthy Database its own name and class. Every tenth copy is unhealthy.
fn vary(mut database: Value, number: u32, classes: &[String]) -> Value {
    const NAMES: [&str; 7] = [
        "orders", "ledger", "sessions", "search", "events", "users", "jobs",
    ];
    const PROBLEMS: [[&str; 4]; 5] = [
        [
            "Degraded",
            "True",
            "MembersNotReady",
            "member 2: PodNotStarting: 0/3 nodes are available",
        ],
        [
            "Degraded",
            "True",
            "VolumeNearlyFull",
            "volume data of member 1 is 95% full",
        ],
        [
            "Protected",
            "False",
            "BackupFailed",
            "the store rejected the credentials",
        ],
        [
            "UpToDate",
            "False",
            "Deprecated",
            "the version is deprecated",
        ],
        [
            "Available",
            "False",
            "NoQuorum",
            "1 of 3 voting members is reachable",
        ],
    ];
    let index = number as usize;
    database["metadata"] = json!({"name": format!("{}-{number}", NAMES[index % NAMES.len()])});
    database["spec"]["className"] = json!(classes[index % classes.len()]);
    let mut changes = vec![[
        "Protected",
        "True",
        "BackedUp",
        "the latest backup is current",
    ]];
    if number % 10 == 3 {
        let problem @ [_, _, reason, message] = PROBLEMS[index / 10 % PROBLEMS.len()];
        database["status"]["summary"] = json!(format!("{reason}: {message}"));
        changes.push(problem);
    }
    let now = database["status"]["conditions"][0]["lastTransitionTime"].clone();
    database["status"]["backup"] = json!({"lastBackupTime": now});
    if let Some(conditions) = database["status"]["conditions"].as_array_mut() {
        for [kind, status, reason, message] in changes {
            conditions.retain(|it| it["type"] != kind);
            conditions.push(json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": now}));
        }
    }
    database
}

fn measure(hub: &Site, Arguments { sites, databases }: &Arguments) -> Result<()> {
    let (kubectl, all) = (hub.kubectl(HUB), (sites * databases) as usize);
    let mut kubeconfig = hub.kubeconfig(json!({"token": hub.token(SYSTEM, "backlot-site")?}))?;
    kubeconfig["clusters"][0]["cluster"]["server"] = json!("https://kubernetes.default.svc");
    let list = || {
        anyhow::Ok(
            kubectl
                .run(&["get", "fleetdatabases", "-A", "--no-headers"])?
                .lines()
                .count(),
        )
    };
    println!("\n{sites} sites of {databases} databases");
    let started = Instant::now();
    for site in 2..=*sites {
        hub.add_site(
            &format!("site-{site}"),
            &json!({"kubeconfig": kubeconfig.to_string()}),
        )?;
    }
    wait_for("all in the view", Duration::from_mins(10), || {
        Ok((list()? == all).then_some(()))
    })?;
    row(
        started.elapsed().as_millis(),
        "ms from adding the other sites until all are listed",
    );
    let before = Reading::take(hub)?;
    row(before.requests, "requests to sites until then");
    sleep(Duration::from_mins(1));
    let rested = Reading::take(hub)?;
    row(
        rested.requests - before.requests,
        "requests to sites in a minute at rest",
    );
    row(rested.writes, "writes to sites");
    row(
        rested.cpu_millis - before.cpu_millis,
        "ms of CPU in that minute",
    );
    row(rested.memory_kib >> 10, "MiB of memory");
    let started = Instant::now();
    list()?;
    row(
        started.elapsed().as_millis(),
        "ms for kubectl get fleetdatabases -A",
    );
    let started = Instant::now();
    kubectl.run(&["get", "databases", "-A"])?;
    row(
        started.elapsed().as_millis(),
        "ms for kubectl get databases -A at one site",
    );
    browser::run(
        "load.js",
        &json!({"console": hub.console()?, "dba": hub.dba()?}),
    )?;
    let whole = || {
        kubectl
            .command(&["get", "fleetdatabases", "-A", "--sort-by=.spec.site"])
            .stdout(Stdio::null())
            .spawn()
    };
    for reader in std::array::from_fn::<_, 16, _>(|_| whole()) {
        ensure!(reader?.wait()?.success(), "a list has failed");
    }
    row(
        Reading::take(hub)?.peak_kib >> 10,
        "MiB of memory at most, with 16 whole lists at once",
    );
    Ok(())
}

fn row(number: impl std::fmt::Display, what: &str) {
    println!("{number:>8}  {what}");
}

/// The hub's resource usage since its start.
struct Reading {
    requests: u64,
    writes: u64,
    cpu_millis: u64,
    memory_kib: u64,
    peak_kib: u64,
}

impl Reading {
    fn take(hub: &Site) -> Result<Self> {
        let pod = hub.leading_hub_pod()?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let path = format!(
            "/api/v1/namespaces/{HUB}/pods/{}:8080/proxy/metrics",
            text(&pod["metadata"]["name"])
        );
        let metrics = hub.kubectl(HUB).run(&["get", "--raw", &path])?;
        let counted = |part: &str| {
            let lines = metrics
                .lines()
                .filter(|it| it.starts_with("backlot_hub_site_requests") && it.contains(part));
            lines
                .filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok())
                .sum()
        };
        let read = |pid: &str, file: &str| {
            std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
        };
        let pid = &hub_process(&pod)?;
        let (status, stat) = (read(pid, "status"), read(pid, "stat"));
        let kib = |name| {
            status
                .split_once(name)?
                .1
                .split_whitespace()
                .next()?
                .parse()
                .ok()
        };
        let ticks = stat
            .split(' ')
            .skip(13)
            .take(2)
            .map(str::parse::<u64>)
            .sum::<Result<u64, _>>()?;
        Ok(Self {
            requests: counted(""),
            writes: counted("") - counted("GET"),
            cpu_millis: ticks * 10,
            memory_kib: kib("VmRSS:").context("no memory")?,
            peak_kib: kib("VmHWM:").context("no memory")?,
        })
    }
}
