//! Benchmarks one operator with many databases, or a baseline writer, on a dedicated control plane.
//! `cargo xtask bench fleet` runs this program and prints the results.
//!
//! The program must be PID 1 in its own PID, network and mount namespaces, so that no child
//! outlives it and no traffic leaves the machine.

mod agents;
mod audit;
mod control_plane;
mod edits;
mod fleet;
mod identities;
mod nodes;
mod objects;
mod observer;
mod operator;
mod operator_run;
mod usage;
mod volumes;
mod writer;

use std::io::Read as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, ValueEnum};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Namespace of the first batch of Databases.
const NAMESPACE: &str = "fleet";

/// Run by `cargo xtask bench fleet`.
#[derive(Debug, Parser)]
#[command(name = "backlot-scale-bench")]
struct Settings {
    /// The client that creates the databases' objects.
    who: Creator,
    /// Number of databases.
    #[arg(long)]
    databases: usize,
    /// Directory for certificates, logs and the object templates for the writer.
    #[arg(long)]
    folder: PathBuf,
    /// Duration of the idle measurement, in seconds.
    #[arg(long)]
    rest_seconds: u64,
    /// Run neither the scheduler nor the controller manager.
    #[arg(long)]
    minimal_control_plane: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Creator {
    /// The operator, which reconciles Databases.
    Operator,
    /// A client that posts the same objects. Requires an earlier operator run.
    Writer,
}

/// Prints the results as JSON. Exits early if standard input closes, which means that the parent
/// has exited.
fn main() -> Result<()> {
    let settings = Settings::parse();
    ensure!(
        std::process::id() == 1,
        "backlot-scale-bench must be PID 1 of its own namespaces; run `cargo xtask bench fleet`"
    );
    std::thread::spawn(|| {
        // Both EOF and an error mean that the parent has exited.
        let _ = std::io::stdin().read_to_end(&mut vec![]);
        std::process::exit(1);
    });
    // Each member needs a socket in the operator and one in this process.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let measured = runtime.block_on(async {
        let databases = settings.databases;
        let plane = control_plane::start(&settings.folder, settings.minimal_control_plane).await?;
        let result = match settings.who {
            Creator::Operator => {
                let rest = Duration::from_secs(settings.rest_seconds);
                let fleet = fleet::Fleet::fitting(databases, usize::try_from(most)?)?;
                serde_json::to_value(operator_run::measure(&plane, fleet, rest).await?)
            }
            Creator::Writer => serde_json::to_value(writer::measure(&plane, databases).await?),
        };
        result.context("cannot serialize the results")
    })?;
    println!("{measured}");
    Ok(())
}

/// Timeout for creating `databases` databases, far above the expected duration.
fn time_limit(databases: usize) -> Duration {
    Duration::from_mins(2) + Duration::from_secs(2) * u32::try_from(databases).unwrap_or(u32::MAX)
}

/// Divides two counts.
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
fn share(count: usize, of: usize) -> f64 {
    count as f64 / of as f64
}

/// Prints a progress message.
fn log_progress(what: &str) {
    eprintln!("    {what}");
}
