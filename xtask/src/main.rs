//! Developer commands of Backlot: the local cluster, images, generated files, benchmarks, the demo.

mod bench;
mod cargo;
mod chart;
mod demo;
mod demo_fleet;
mod disruption;
mod dist;
mod e2e;
mod image;
mod install;
mod mutants;
mod parallel;
mod push;
mod sign;
mod soak;
mod suite;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Developer commands of Backlot.
#[derive(Parser)]
#[command(name = "xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// The cluster for development and tests.
    Cluster(backlot_dev_cluster::Arguments),
    /// Container images: build, list, load into a cluster, test.
    #[command(subcommand)]
    Image(image::Command),
    /// Install the operator and the database classes on a local cluster.
    Install(install::Arguments),
    /// Build the static release binaries, with checksums and SBOMs.
    Dist,
    /// Publish the operator image, database images and Helm chart to a registry.
    Push(push::Arguments),
    /// Sign the results of `push` and `dist` with cosign.
    Sign(sign::Arguments),
    /// Run benchmarks.
    Bench(bench::Arguments),
    /// Check formatting, lints, workflows and dependencies.
    Lint,
    /// Run the lints, and the unit tests that the uncommitted changes can affect.
    Check,
    /// Run the tests that need neither containers nor a cluster.
    Unit {
        /// Arguments of `cargo nextest run`, such as a part of a test's name.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run lints, unit tests and short tests with real engines, as continuous integration does.
    Test,
    /// Run the long tests that have no current result, and record the results.
    Qualify(suite::qualify::Arguments),
    /// Run end-to-end scenarios on a local cluster with real engines.
    E2e(e2e::Arguments),
    /// Cross stress workloads with every lifecycle operation and fault, on a local cluster.
    Soak(soak::Arguments),
    /// Run mutation tests on the election rules.
    Mutants,
    /// One operator, several databases: create, use, change, break, verify.
    Demo(demo::Arguments),
    /// Two clusters and a hub: one view, a patch in waves, a site cut off.
    DemoFleet(install::Types),
}

fn main() -> ExitCode {
    match run(Arguments::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let message = format!("{error:#}");
            eprintln!("error: {message}");
            // Long diagnostics can separate the failed step from its cause, so repeat both.
            if message.lines().count() > 20 {
                eprintln!("\nin short: {error}: {}", error.root_cause());
            }
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Cluster(arguments) => backlot_dev_cluster::run(arguments),
        Command::Image(command) => image::run(command),
        Command::Install(arguments) => install::run(&arguments),
        Command::Push(arguments) => push::run(&arguments),
        Command::Sign(arguments) => sign::run(&arguments),
        Command::Dist => dist::run(),
        Command::Bench(arguments) => bench::run(&arguments),
        Command::Lint => suite::check::lint(),
        Command::Check => suite::check::run(),
        Command::Unit { arguments } => suite::check::unit(&arguments),
        Command::Test => suite::test::run(),
        Command::Qualify(arguments) => suite::qualify::run(&arguments),
        Command::E2e(arguments) => e2e::run(&arguments),
        Command::Soak(arguments) => soak::run(&arguments),
        Command::Mutants => mutants::run(),
        Command::DemoFleet(types) => demo_fleet::run(&types),
        Command::Demo(arguments) => demo::run(&arguments),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn cli_definition_is_valid() {
        super::Arguments::command().debug_assert();
    }
}
