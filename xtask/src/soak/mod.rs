//! `cargo xtask soak`: crosses an engine's stress workloads with every operation and fault.
//!
//! See `docs/project/soak.md`.

mod restore;
mod status;
mod subject;

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use backlot_dev_cluster::{Options, up};
use backlot_e2e::cluster::Fixture;
use backlot_e2e::database::now_milliseconds;
use backlot_e2e::profile::{Profile, checkout};
use clap::Args;
use sha2::{Digest as _, Sha256};

use crate::disruption::{self, Disruption};
use crate::install::{self, kubectl, local_cluster};
use crate::parallel;
use restore::RestoreCheck;
use subject::Subject;

/// Arguments of `soak`.
#[derive(Args, Clone, Debug)]
#[group(id = "soak")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
    /// Determines the order and timing of the events.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Only these workloads.
    #[arg(long = "workload", value_delimiter = ',')]
    workloads: Vec<String>,
    /// Only these operations and faults.
    #[arg(long = "event", value_delimiter = ',')]
    events: Vec<String>,
    /// At most this many events per workload.
    #[arg(long)]
    limit: Option<usize>,
    /// Print the combinations and run nothing.
    #[arg(long)]
    list: bool,
    /// Test the operator that is already installed on the cluster.
    #[arg(long)]
    skip_install: bool,
    /// Stop at the first failure, and keep its database.
    #[arg(long)]
    fail_fast: bool,
}

/// What happens to a database while a workload runs.
#[derive(Clone, Copy)]
enum Event {
    /// The application keeps running, and every acknowledged write must survive.
    Disruption(Disruption),
    /// Every node loses power, including the application's.
    PowerLoss,
    /// A backup replaces the data, which discards later writes on purpose.
    InPlaceRestore,
}

impl Event {
    fn name(self) -> &'static str {
        match self {
            Self::Disruption(disruption) => disruption.name,
            Self::PowerLoss => "power-loss",
            Self::InPlaceRestore => "in-place-restore",
        }
    }

    /// Whether the event also disrupts other databases on the cluster.
    fn affects_nodes(self) -> bool {
        matches!(self, Self::PowerLoss) || self.name().starts_with("node-")
    }
}

/// Returns the soak test events for a database type, in an order determined by `seed`. Each comes
/// with the delay between the start of the workload and the event.
fn schedule(profile: &Profile, workload: &str, seed: u64) -> Vec<(Event, Duration)> {
    let disruptions = disruption::FAILOVERS.iter().chain(disruption::OTHERS);
    let mut events: Vec<_> = disruptions
        .filter(|it| (it.applies)(profile))
        .map(|it| Event::Disruption(*it))
        .chain([Event::PowerLoss, Event::InPlaceRestore])
        .collect();
    let hash = |event: &Event| Sha256::digest(format!("{seed} {workload} {}", event.name()));
    events.sort_by_key(hash);
    let delay = |event: &Event| Duration::from_millis(10 * u64::from(hash(event)[31]));
    events.iter().map(|event| (*event, delay(event))).collect()
}

/// Runs the selected combinations. Fails if one fails, or if the filters select none.
pub fn run(arguments: &Arguments) -> Result<()> {
    if !arguments.list && !arguments.skip_install {
        let cluster = local_cluster(&arguments.install.cluster)?;
        up(&cluster, Options::default())?;
        install::install(&cluster, &arguments.install.types)?;
    }
    let selects =
        |filter: &[String], name: &str| filter.is_empty() || filter.iter().any(|it| it == name);
    let (mut total, mut failed) = (0, 0);
    for profile in arguments.install.types.profiles()? {
        for workload in profile
            .stress
            .keys()
            .filter(|it| selects(&arguments.workloads, it))
        {
            let mut events = schedule(&profile, workload, arguments.seed);
            events.retain(|(event, _)| selects(&arguments.events, event.name()));
            events.truncate(arguments.limit.unwrap_or(usize::MAX));
            total += events.len();
            if arguments.list {
                for (event, _) in events {
                    println!("{} {workload} {}", profile.class, event.name());
                }
            } else {
                failed += run_workload(arguments, &profile, workload, &events)?;
            }
        }
    }
    ensure!(
        total > 0,
        "no combination is selected; run --list without filters to see their names"
    );
    ensure!(
        failed == 0,
        "{failed} of {total} combinations failed with seed {}",
        arguments.seed
    );
    println!("{total} combinations");
    Ok(())
}

/// Applies the events to one database, which is replaced after a failure. Returns the number of
/// failures.
fn run_workload(
    arguments: &Arguments,
    profile: &Profile,
    workload: &str,
    events: &[(Event, Duration)],
) -> Result<usize> {
    let cluster = local_cluster(&arguments.install.cluster)?;
    let is_upgraded = events.iter().any(|(event, _)| event.name() == "upgrade");
    let create = || {
        let kubectl = kubectl(
            &cluster,
            &format!("soak-{}", now_milliseconds()? % 1_000_000),
        );
        Subject::create(
            Fixture {
                kubectl,
                cluster: cluster.name.clone(),
            },
            profile,
            workload,
            is_upgraded,
        )
    };
    let (mut events, mut failed) = (events.iter().copied(), 0);
    while events.len() > 0 {
        let run = Run {
            subject: create()?,
            prefix: format!("{} {workload}", profile.class),
        };
        failed += run.until_failure(&mut events)?;
        ensure!(
            failed == 0 || !arguments.fail_fast,
            "a combination failed; its database was kept"
        );
        run.subject.remove()?;
    }
    Ok(failed)
}

/// A soak test of one database under one workload, to which a series of events is applied.
struct Run {
    subject: Subject,
    /// Names of the engine and the workload, which prefix each reported result.
    prefix: String,
}

/// An event that the database has survived, but whose restore check has not run yet.
struct Pending {
    event: Event,
    duration: Duration,
    write_gap: Duration,
    restore: RestoreCheck,
}

impl Run {
    /// Maximum number of concurrent restore checks.
    const PARALLEL_RESTORES: usize = 2;

    /// Applies events to the database until one fails. Restore checks run concurrently with later
    /// events. Returns the number of failures.
    fn until_failure(&self, events: impl Iterator<Item = (Event, Duration)>) -> Result<usize> {
        let (mut pending, mut failed) = (Vec::new(), 0);
        for (event, delay) in events {
            let is_due = |it: &mut Pending| it.restore.is_due() && !event.affects_nodes();
            let due: Vec<_> = pending
                .extract_if(.., is_due)
                .take(Self::PARALLEL_RESTORES)
                .collect();
            failed += std::thread::scope(|scope| {
                let restores = scope.spawn(|| self.finish(&due));
                let tested = self.test(event, delay)?;
                let failed = usize::from(tested.is_none());
                pending.extend(tested);
                anyhow::Ok(failed + parallel::join(restores)?)
            })?;
            if failed > 0 {
                break;
            }
        }
        for batch in pending.chunks(Self::PARALLEL_RESTORES) {
            failed += self.finish(batch)?;
        }
        Ok(failed)
    }

    /// Applies one event and returns its pending restore check. If the event fails, reports the
    /// failure and returns `None`.
    fn test(&self, event: Event, delay: Duration) -> Result<Option<Pending>> {
        let started = Instant::now();
        eprintln!(
            "{:.0} starting {} {}",
            jiff::Timestamp::now(),
            self.prefix,
            event.name()
        );
        match self.subject.test(event, delay) {
            Ok((write_gap, restore)) => Ok(Some(Pending {
                event,
                duration: started.elapsed(),
                write_gap,
                restore,
            })),
            Err(error) => self.report_failure(event, &error).map(|()| None),
        }
    }

    /// Runs the pending restore checks and reports the result of each event. Returns the number of
    /// failures.
    fn finish(&self, batch: &[Pending]) -> Result<usize> {
        let failures = parallel::map(batch, |it: &Pending| {
            if let Err(error) = self.subject.check_restore(&it.restore) {
                return self.report_failure(it.event, &error).map(|()| 1);
            }
            let gap = match it.event {
                Event::Disruption(_) | Event::InPlaceRestore => {
                    format!("{:.1} s", it.write_gap.as_secs_f32())
                }
                // The application does not survive it.
                Event::PowerLoss => "n/a".to_owned(),
            };
            println!(
                "passed {:>4} s  longest write gap {gap:>7}  {} {}",
                it.duration.as_secs(),
                self.prefix,
                it.event.name()
            );
            Ok(0)
        })?;
        Ok(failures.into_iter().sum())
    }

    fn report_failure(&self, event: Event, error: &anyhow::Error) -> Result<()> {
        let name = format!("{} {}", self.prefix, event.name());
        let log = format!("target/logs/soak-{}.log", name.replace(' ', "-"));
        fs::create_dir_all(checkout().join("target/logs"))?;
        fs::write(
            checkout().join(&log),
            format!("{error:#}\n{}", self.subject.diagnostics()),
        )?;
        println!("FAILED {name}: {} ({log})", error.root_cause());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_changes_the_order_but_not_the_events() {
        let profile = &Profile::all().unwrap()[0];
        let names = |seed| -> Vec<_> {
            schedule(profile, "cpu", seed)
                .iter()
                .map(|(event, _)| event.name())
                .collect()
        };
        let (mut first, mut second) = (names(1), names(2));
        assert_eq!(first, names(1));
        assert_ne!(first, second);
        first.sort_unstable();
        second.sort_unstable();
        assert_eq!(first, second);
    }
}
