//! `cargo xtask bench failover`: how long an application cannot write when the leader changes.
//!
//! An engine with a `test/stress.py` is measured with a stock driver on a persistent connection
//! through the Service, on loaded data and under its `benchmark` workload. For other engines the
//! application opens a connection for every write.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::application::{self, Application, wait_for_write};
use backlot_e2e::cluster::Fixture;
use backlot_e2e::database::{Database, now_milliseconds};
use backlot_e2e::profile::Profile;
use clap::Args;
use serde_json::json;

use super::witness::{self, Observations};
use crate::disruption::{BUSY, Disruption, FAILOVERS, NODE_LOSS, Target};
use crate::install::{self, client_image, kubectl, local_cluster};

/// Arguments of `bench failover`.
#[derive(Args, Clone, Debug)]
#[group(id = "failover")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
    /// Number of times that each fault is injected.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Only faults whose name ends with this; may be given more than once.
    #[arg(long = "fault", default_value = "")]
    faults: Vec<String>,
    /// Data to load first, in MiB.
    #[arg(long, default_value_t = 1024)]
    mebibytes: u32,
    /// Do not probe for a second writable member. The probes compete with the failover for CPU
    /// time.
    #[arg(long)]
    timing_only: bool,
}

const NAMESPACE: &str = "failover";

/// Measurements of one fault.
pub struct Round {
    /// Longest time between two confirmed writes.
    pub gap: Duration,
    /// Time from the fault until all members are Ready. The first five seconds are not observed.
    recovery_time: Duration,
    /// Whether the leader changed. If not, the original leader recovered in time.
    has_moved: bool,
    seen: Observations,
    /// The last record that was confirmed.
    pub last_record: u32,
}

/// Installs the operator on a running local cluster, then runs the failover benchmark.
///
/// # Errors
///
/// Fails if a step fails or an acknowledged record is lost.
pub fn run(arguments: &Arguments) -> Result<()> {
    let cluster = local_cluster(&arguments.install.cluster)?;
    install::install(&cluster, &arguments.install.types)?;
    let kubectl = kubectl(&cluster, NAMESPACE);
    // Records from a failed run could hide lost ones.
    kubectl.remove_namespace()?;
    kubectl.make_namespace()?;
    println!(
        "| Type | Event | Rounds | With another leader | Seconds without writes: least, p50, p99, most \
         | Most writable at once (questions without an answer) | Seconds in which status names a wrong leader: p50, most | Until all is well: p50, most |\n\
         |---|---|---|---|---|---|---|---|"
    );
    let fixture = Fixture {
        kubectl,
        cluster: cluster.name,
    };
    for profile in arguments.install.types.profiles()? {
        measure(arguments, &fixture, &profile)?;
    }
    fixture.clean_up()
}

fn measure(arguments: &Arguments, fixture: &Fixture, profile: &Profile) -> Result<()> {
    let database = Database::new(&fixture.kubectl, &format!("db-{}", profile.class), profile);
    let mut manifest = database.manifest(profile.members);
    let is_loaded = profile.script(application::MODULE).is_some();
    manifest["spec"]["storage"]["size"] = json!(format!("{}Mi", 2048 + 4 * arguments.mebibytes));
    if is_loaded {
        // Enough for an engine that keeps all data in memory.
        manifest["spec"]["resources"]["limits"]["memory"] =
            json!(format!("{}Mi", 512 + 3 * arguments.mebibytes));
    }
    fixture.kubectl.apply(&manifest.to_string())?;
    database.wait_ready(profile.members)?;
    if !database.has_failover()? {
        println!("{}: has no leader, or keeps it", profile.class);
        return database.delete();
    }
    database.start_client(&client_image()?)?;
    database.write(1, 1)?;
    if is_loaded {
        Application::install(&database)?.load(arguments.mebibytes)?;
    }
    let mut next = 2;
    for fault in FAILOVERS.iter().chain([&BUSY]) {
        let name = fault.name;
        if !(fault.applies)(profile) || !arguments.faults.iter().any(|part| name.ends_with(part)) {
            continue;
        }
        let mut rounds = vec![];
        for _ in 0..arguments.rounds {
            let round = measure_round(
                fixture,
                &database,
                fault,
                next,
                is_loaded,
                arguments.timing_only,
            )
            .with_context(|| format!("{name}\n{}", database.diagnostics()))?;
            next = round.last_record + 1;
            rounds.push(round);
        }
        println!("| {} | {name} | {} |", profile.class, row(&rounds));
        ensure!(
            // Engines with their own elections may briefly keep a stale leader, whose writes cannot
            // reach a majority.
            !database.has_elections()? || rounds.iter().all(|round| round.seen.writable <= 1),
            "{name}: two members were writable at once"
        );
    }
    database.verify(1, next - 1)?;
    println!(
        "{}: {} records were confirmed, none is lost",
        profile.class,
        next - 1
    );
    database.delete()
}

/// Formats the table cells for one fault.
fn row(rounds: &[Round]) -> String {
    let of = |time: fn(&Round) -> Duration, percents: &[usize]| {
        percentiles(rounds.iter().map(time).collect(), percents)
    };
    let writable = rounds.iter().map(|round| round.seen.writable).max();
    let moved = rounds.iter().filter(|round| round.has_moved).count();
    let probes: usize = rounds.iter().map(|round| round.seen.probes).sum();
    let unanswered: usize = rounds.iter().map(|round| round.seen.unanswered).sum();
    let mut cells = [
        rounds.len().to_string(),
        moved.to_string(),
        of(|round| round.gap, &[0, 50, 99, 100]),
        format!("{} ({unanswered} of {probes})", writable.unwrap_or(0)),
        of(|round| round.seen.stale_status, &[50, 100]),
        of(|round| round.recovery_time, &[50, 100]),
    ];
    if probes == 0 {
        cells[3..5].fill("not probed".to_owned());
    }
    cells.join(" | ")
}

/// Formats nearest-rank percentiles in seconds. With fewer than 100 samples, p99 is the maximum.
pub(super) fn percentiles(mut times: Vec<Duration>, percents: &[usize]) -> String {
    times.sort();
    let at = |percent: &usize| (times.len() * percent).div_ceil(100).saturating_sub(1);
    let seconds = |at: usize| format!("{:.2}", times[at].as_secs_f64());
    let all: Vec<_> = percents.iter().map(at).map(seconds).collect();
    all.join(", ")
}

/// Cuts the power of the leader's node on this local cluster while records are written, and starts
/// it again.
///
/// # Errors
///
/// Fails if a step fails or an acknowledged record is lost.
pub fn lose_leaders_node(cluster: &str, database: &Database, first: u32) -> Result<Round> {
    let fixture = Fixture {
        kubectl: database.kubectl.clone(),
        cluster: cluster.to_owned(),
    };
    measure_round(&fixture, database, &NODE_LOSS, first, false, false)
}

/// Injects `fault` once while a client writes, and measures the write downtime and recovery time.
/// Fails if an acknowledged record is lost.
fn measure_round(
    fixture: &Fixture,
    database: &Database,
    fault: &Disruption,
    first: u32,
    is_loaded: bool,
    timing_only: bool,
) -> Result<Round> {
    let target = Target::leader(fixture, database, &client_image()?)?;
    if is_loaded {
        Application::install(database)?.start(first, &["benchmark"])?;
    } else {
        database.start_writing(first)?;
        wait_for_write(database)?;
    }
    sleep(Duration::from_secs(3));
    let start = now_milliseconds()?;
    let recover = || {
        (fault.run)(&target)?;
        // Status may not show the fault yet.
        sleep(Duration::from_secs(5));
        database.wait_ready(database.profile.members)?;
        Ok(Duration::from_millis(now_milliseconds()? - start))
    };
    let (recovery_time, seen) = if timing_only {
        (recover()?, Observations::default())
    } else {
        witness::during(database, recover)?
    };
    // A gap that has not ended would not be counted.
    wait_for_write(database)?;
    let written = database.stop_writing()?;
    let pairs = written.windows(2).filter(|pair| pair[1].0 > start);
    let longest = pairs.map(|pair| pair[1].0 - pair[0].0).max().unwrap_or(0);
    let last = written.last().map_or(first, |(_, record)| *record);
    database.verify(first, last)?;
    Ok(Round {
        gap: Duration::from_millis(longest),
        recovery_time,
        has_moved: database.leader()? != Some(target.member),
        seen,
        last_record: last,
    })
}
