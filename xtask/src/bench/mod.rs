//! Benchmarks: `cargo xtask bench …`. Timings are printed and never asserted, because machines are
//! shared and noisy.

mod backup;
pub mod failover;
mod fleet;
mod hub;
mod idle;
mod link;
mod member_cpu;
mod migrate;
mod mixed;
mod operator_metrics;
mod overhead;
mod skeleton;
mod statistics;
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
    /// API requests of the operator and CPU time of members while real databases are idle.
    Idle(idle::Arguments),
    /// Many real databases that lose a node under writes while all their backups are due.
    Mixed(mixed::Arguments),
    /// Throughput of a Database compared with the same engine in plain pods.
    Overhead(overhead::Arguments),
    /// The hub's memory, requests and page, with many databases at several sites.
    Hub(hub::Arguments),
    /// Mirror lag and write downtime during a switchover, between two local clusters.
    Link(link::Arguments),
    /// Duration and size of backups and restores, compared with pgBackRest.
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
        Suite::Idle(arguments) => idle::run(arguments),
        Suite::Mixed(arguments) => mixed::run(arguments),
        Suite::Overhead(arguments) => overhead::run(arguments),
        Suite::Hub(arguments) => hub::run(arguments),
        Suite::Link(arguments) => link::run(arguments),
        Suite::Migrate(arguments) => migrate::run(arguments),
        Suite::Backup(arguments) => backup::run(arguments),
    }
}
