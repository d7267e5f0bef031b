//! `cargo xtask bench link`: measures a mirror between two local clusters.
//!
//! A client at each site attempts writes 20 ms apart, each on a new connection. A measured gap
//! therefore includes the duration of one write.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::{cut, round_trip};
use backlot_e2e::database::now_milliseconds;
use backlot_e2e::fleet::Site;
use backlot_e2e::link::Link;
use backlot_e2e::link::Side::{Source, Target};
use backlot_e2e::profile::Profile;
use clap::Args;

use super::failover::percentiles;
use crate::install::{self, client_image};

/// Arguments of `bench link`.
#[derive(Args, Clone, Debug)]
#[group(id = "link")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
    /// Number of switchovers in each direction.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=20))]
    rounds: u8,
    /// Reuse the clusters of an earlier run and install nothing.
    #[arg(long)]
    reuse: bool,
}

/// Duration of the lag measurement.
const LOAD: Duration = Duration::from_secs(30);
/// Records per batch during the lag measurement.
const BATCH: u32 = 2000;

/// Runs the replication link benchmark on the local clusters `NAME` and `NAME-west`. Starts both
/// and leaves them running.
///
/// # Errors
///
/// Fails if a step fails or an acknowledged record is lost.
pub fn run(arguments: &Arguments) -> Result<()> {
    let mut profiles = arguments.install.types.profiles()?;
    profiles.retain(Profile::mirrors);
    ensure!(!profiles.is_empty(), "none of these types has links.mirror");
    let [east, west] = Site::two(&arguments.install.cluster)?;
    if !arguments.reuse {
        east.start(&profiles)?;
        west.start(&profiles)?;
    }
    east.connect_site(&west)?;
    println!(
        "A round trip takes {:.1?}.\n",
        round_trip(&east.cluster, &west.cluster)?
    );
    println!(
        "| Type | Planned switchovers | Seconds without writes: least, p50, most | Records lost \
         | Seconds until a forced one serves | Load: records a second | Lag by status: p50, most |\n|---|---|---|---|---|---|---|"
    );
    for profile in &profiles {
        let link = Link::new(&east, [&west, &east], profile);
        link.remove()?;
        link.set_up(&client_image()?)?;
        link.begin()?;
        let (planned, lag) = (planned(&link, arguments.rounds)?, lag(&link)?);
        println!(
            "| {} | {planned} | {:.1} | {lag} |",
            link.name,
            forced(&link)?.as_secs_f64()
        );
        east.connect_site(&west)?;
        link.remove()?;
    }
    Ok(())
}

/// Measures write downtime during `rounds` planned switchovers in each direction, and returns the
/// table cells. Fails if an acknowledged record is lost.
fn planned(link: &Link<'_>, rounds: u8) -> Result<String> {
    let sides = [Target, Source].repeat(rounds.into());
    let writes = link.under_writes(|| {
        sides
            .iter()
            .try_for_each(|it| link.switch_to(*it).and_then(|()| link.wait_for_write(*it)))
    })?;
    ensure!(
        writes.gaps.len() == sides.len(),
        "both sides accepted writes at the same time"
    );
    Ok(format!(
        "{} | {} | 0 of {}",
        sides.len(),
        percentiles(writes.gaps, &[0, 50, 100]),
        writes.count
    ))
}

/// Measures write throughput and replication lag, and returns the table cells. The load overwrites
/// the same records, so that the data fits into a member of any size.
fn lag(link: &Link<'_>) -> Result<String> {
    let (source, first, started) = (link.end(Source), link.unused(), Instant::now());
    let (mut records, mut lags) = (0, vec![]);
    while started.elapsed() < LOAD {
        source.write(first + 1, first + BATCH)?;
        records += u64::from(BATCH);
        let local_link = link
            .end(Target)
            .kubectl
            .get("localdatabaselink", &link.name)?;
        lags.push(
            local_link.context("the LocalDatabaseLink does not exist")?["status"]["lag"].take(),
        );
    }
    let spread = |field: &str| {
        let mut all: Vec<_> = lags.iter().filter_map(|it| it[field].as_u64()).collect();
        all.sort_unstable();
        all.last().map_or("unknown".to_owned(), |most| {
            format!("{}, {most}", all[all.len() / 2])
        })
    };
    let unit = lags
        .iter()
        .find_map(|it| it["unit"].as_str())
        .unwrap_or_default();
    Ok(format!(
        "{} | {} s; {} {unit}",
        records / started.elapsed().as_secs(),
        spread("seconds"),
        spread("amount")
    ))
}

/// Disconnects the source site, and measures the time from a forced failover until the target
/// Database acknowledges a write.
fn forced(link: &Link<'_>) -> Result<Duration> {
    link.wait_for_replication(Source)?;
    cut(&link.hub().cluster, &link.site(Source).cluster)?;
    link.wait_for_message("SiteUnreachable")?;
    link.end(Target).start_writing(link.unused())?;
    // Give the writer time to start.
    sleep(Duration::from_secs(2));
    let start = now_milliseconds()?;
    link.confirm("forceFailover")?;
    link.wait_for_write(Target)?;
    let (first, _) = link.end(Target).stop_writing()?[0];
    link.end(Target).verify(1, link.last())?;
    Ok(Duration::from_millis(
        first
            .checked_sub(start)
            .context("the mirror took a write")?,
    ))
}
