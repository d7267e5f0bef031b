//! One operator with many databases, or the bare writer that it is compared with, on a control
//! plane of its own. `cargo xtask bench fleet` runs it and prints the table.
//!
//! Invariant: this is the first process of its own process, network and mount namespaces. So
//! nothing that it starts outlives it, and nothing leaves the machine.

mod agents;
mod audit;
mod control_plane;
mod edits;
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

/// Namespace of the Databases that are created first and rest then.
const NAMESPACE: &str = "fleet";

/// Run by `cargo xtask bench fleet`.
#[derive(Debug, Parser)]
#[command(name = "backlot-scale-bench")]
struct Settings {
    /// Who makes the databases' objects.
    who: Who,
    /// Number of databases.
    #[arg(long)]
    databases: usize,
    /// Certificates, logs, and what the operator's run leaves for the writer's.
    #[arg(long)]
    folder: PathBuf,
    /// Seconds that the databases are watched at rest.
    #[arg(long)]
    rest_seconds: u64,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Who {
    /// The operator, from Databases.
    Operator,
    /// A client that posts the same objects; after a run of the operator.
    Writer,
}

/// Prints what was measured as JSON. Ends when its standard input does: then the one who started it
/// is gone.
fn main() -> Result<()> {
    let settings = Settings::parse();
    ensure!(
        std::process::id() == 1,
        "backlot-scale-bench makes a world of its own and is started by `cargo xtask bench fleet`"
    );
    std::thread::spawn(|| {
        // Whether the pipe is closed or broken, nobody is there any more.
        let _ = std::io::stdin().read_to_end(&mut vec![]);
        std::process::exit(1);
    });
    // Each member is a connection at both ends.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let measured = runtime.block_on(async {
        let databases = settings.databases;
        let plane = control_plane::start(&settings.folder).await?;
        let result = match settings.who {
            Who::Operator => {
                let rest = Duration::from_secs(settings.rest_seconds);
                serde_json::to_value(operator_run::measure(&plane, databases, rest).await?)
            }
            Who::Writer => serde_json::to_value(writer::measure(&plane, databases).await?),
        };
        result.context("put the numbers into words")
    })?;
    println!("{measured}");
    Ok(())
}

/// How long `databases` may take to be created, far above what is expected: runs are bounded.
fn patience(databases: usize) -> Duration {
    Duration::from_mins(2) + Duration::from_secs(2) * u32::try_from(databases).unwrap_or(u32::MAX)
}

/// The part of `count` that falls to each of so many.
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
fn share(count: usize, of: usize) -> f64 {
    count as f64 / of as f64
}

/// Tells what goes on.
fn say(what: &str) {
    eprintln!("    {what}");
}
