//! `cargo xtask bench link`: a mirror between two local clusters. An application at each site tries to write one record after the
//! other, each over a connection of its own, with 20 ms between two tries; so a gap has the time of one such write in it.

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
    /// How often writes go over and back.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=20))]
    rounds: u8,
    /// Take the clusters as an earlier run has left them, and install nothing.
    #[arg(long)]
    reuse: bool,
}

/// For so long the lag is looked at.
const LOAD: Duration = Duration::from_secs(30);
/// Records that are written at once meanwhile.
const BATCH: u32 = 2000;

/// Runs on the local clusters NAME and NAME-west, which it starts and leaves.
pub fn run(arguments: &Arguments) -> Result<()> {
    let mut profiles = arguments.install.types.profiles()?;
    profiles.retain(Profile::mirrors);
    ensure!(!profiles.is_empty(), "none of these types has links.mirror");
    let [east, west] = Site::two(&arguments.install.cluster)?;
    if !arguments.reuse {
        east.start(&profiles)?;
        west.start(&profiles)?;
    }
    east.gather(&west)?;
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
        link.furnish(&client_image()?)?;
        link.begin()?;
        let (planned, lag) = (planned(&link, arguments.rounds)?, lag(&link)?);
        println!(
            "| {} | {planned} | {:.1} | {lag} |",
            link.name,
            forced(&link)?.as_secs_f64()
        );
        east.gather(&west)?;
        link.remove()?;
    }
    Ok(())
}

/// Fails when a confirmed record is lost.
fn planned(link: &Link<'_>, rounds: u8) -> Result<String> {
    let sides = [Target, Source].repeat(rounds.into());
    let writes = link.under_writes(|| {
        sides
            .iter()
            .try_for_each(|it| link.switch_to(*it).and_then(|()| link.wait_for_write(*it)))
    })?;
    ensure!(writes.gaps.len() == sides.len(), "both took writes at once");
    Ok(format!(
        "{} | {} | 0 of {}",
        sides.len(),
        percentiles(writes.gaps, &[0, 50, 100]),
        writes.count
    ))
}

/// The same records are written again and again, so that they fit into any member.
fn lag(link: &Link<'_>) -> Result<String> {
    let (source, first, began) = (link.end(Source), link.unused(), Instant::now());
    let (mut records, mut lags) = (0, vec![]);
    while began.elapsed() < LOAD {
        source.write(first + 1, first + BATCH)?;
        records += u64::from(BATCH);
        let half = link
            .end(Target)
            .kubectl
            .get("localdatabaselink", &link.name)?;
        lags.push(half.context("no half")?["status"]["lag"].take());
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
        records / began.elapsed().as_secs(),
        spread("seconds"),
        spread("amount")
    ))
}

/// From the forced failover until the target confirms a write, with the source cut off.
fn forced(link: &Link<'_>) -> Result<Duration> {
    link.flows_from(Source)?;
    cut(&link.hub().cluster, &link.site(Source).cluster)?;
    link.wait_says("SiteUnreachable")?;
    link.end(Target).start_writing(link.unused())?;
    // The application is trying by then.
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
