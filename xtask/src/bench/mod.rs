//! Benchmarks: `cargo xtask bench …`. Timings are printed and never asserted, because machines are
//! shared and noisy.

mod backup;
pub mod failover;
mod fleet;
mod hub;
mod link;
mod migrate;
mod skeleton;
mod table;
mod witness;

use anyhow::Result;
use clap::{Args, Subcommand};

/// Arguments of `bench`.
#[derive(Args, Clone, Debug)]
#[group(id = "bench")]
pub struct Arguments {
    #[command(subcommand)]
    suite: Suite,
}

/// The available benchmarks.
#[derive(Clone, Debug, Subcommand)]
enum Suite {
    /// Objects, API requests, memory, sizes, time to Ready, with real engines on a local cluster.
    Skeleton(skeleton::Arguments),
    /// Write downtime after the loss of a leader, with real engines on a local cluster.
    Failover(failover::Arguments),
    /// One operator with many databases, compared with a client that only writes their objects.
    Fleet(fleet::Arguments),
    /// The hub's memory, requests and page, with many databases at several sites.
    Hub(hub::Arguments),
    /// Mirror lag and write downtime during a switchover, between two local clusters.
    Link(link::Arguments),
    /// Speed, memory and size of backups and restores, compared with zstd and restic.
    Backup(backup::Arguments),
    /// Copy time and write gap of a live import, compared with the engine's dump and restore.
    Migrate(migrate::Arguments),
}

/// Runs the selected benchmark.
///
/// # Errors
///
/// Fails if the benchmark cannot complete.
pub fn run(arguments: &Arguments) -> Result<()> {
    if std::env::var_os("BACKLOT_PROFILE").is_none() {
        crate::image::use_release_profile();
    }
    match &arguments.suite {
        Suite::Skeleton(arguments) => skeleton::run(arguments),
        Suite::Failover(arguments) => failover::run(arguments),
        Suite::Fleet(arguments) => fleet::run(arguments),
        Suite::Hub(arguments) => hub::run(arguments),
        Suite::Link(arguments) => link::run(arguments),
        Suite::Migrate(arguments) => migrate::run(arguments),
        Suite::Backup(arguments) => backup::run(arguments),
    }
}
