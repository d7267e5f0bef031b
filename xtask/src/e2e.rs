//! End-to-end tests on a local cluster of their own: up, install, test, down.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::process::Command;

use anyhow::Result;
use backlot_dev_cluster::process::passed_through;
use backlot_dev_cluster::{Layout, Options, down, up};
use backlot_e2e::cluster::{CLUSTER, TYPES, XTASK};
use backlot_e2e::profile::checkout;
use clap::Args;

use crate::install::{Types, install, local_cluster};

/// Arguments of `e2e`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Use this local cluster and leave it; without it, one of its own is made and removed.
    #[arg(long)]
    cluster: Option<String>,
    #[command(flatten)]
    types: Types,
    /// Only tests whose file is so named, e.g. `bad_input`.
    #[arg(long = "promise")]
    promises: Vec<String>,
    /// Also compare the in-memory API server with the real one.
    #[arg(long)]
    conformance: bool,
}

/// A name that another checkout on the same machine does not have.
fn own_name() -> Result<String> {
    let mut hasher = DefaultHasher::new();
    checkout().canonicalize()?.hash(&mut hasher);
    Ok(format!("e2e-{:06x}", hasher.finish() & 0x00ff_ffff))
}

/// Runs the tests; a cluster of their own is removed also when they fail.
pub fn run(arguments: &Arguments) -> Result<()> {
    let name = arguments.cluster.clone().map_or_else(own_name, Ok)?;
    let cluster = local_cluster(&name)?;
    up(&cluster, Options::default())?;
    let outcome = test(arguments, &cluster);
    if arguments.cluster.is_none() {
        down(&cluster)?;
    }
    outcome
}

fn test(arguments: &Arguments, cluster: &Layout) -> Result<()> {
    install(cluster, &arguments.types)?;
    if arguments.conformance {
        let test = ["test", "-p", "backlot-testkit"];
        let mut cargo = cargo(cluster)?;
        cargo.args(test);
        cargo.args(["--test", "api_server_conformance", "--", "--nocapture"]);
        passed_through(&mut cargo)?;
    }
    let profiles = arguments.types.profiles()?;
    let names: Vec<_> = profiles.iter().map(|profile| &*profile.class).collect();
    let mut cargo = cargo(cluster)?;
    cargo.env(TYPES, names.join(","));
    cargo.args(["test", "-p", "backlot-e2e", "--no-fail-fast"]);
    for promise in &arguments.promises {
        cargo.args(["--test", promise]);
    }
    cargo.args(["--", "--test-threads=1", "--nocapture"]);
    passed_through(&mut cargo)
}

/// cargo, whose tests find the cluster.
fn cargo(cluster: &Layout) -> Result<Command> {
    let mut cargo = crate::cargo::cargo();
    crate::cargo::build_command_line()?;
    cargo
        .envs(cluster.environment())
        .env("BACKLOT_KUBECONFIG", cluster.kubeconfig())
        .env(CLUSTER, &cluster.name)
        .env(XTASK, std::env::current_exe()?);
    Ok(cargo)
}
