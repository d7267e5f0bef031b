//! Developer commands of Backlot: the local cluster, images, generated files, benchmarks, the demo.

mod bench;
mod cargo;
mod demo;
mod demo_fleet;
mod dist;
mod e2e;
mod image;
mod install;
mod mutants;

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
    /// Make what people get: `backlot` as one static binary, with checksums and a bill of materials.
    Dist,
    /// Print numbers, measured on a local cluster.
    Bench(bench::Arguments),
    /// Test the promises on a real Kubernetes with real engines.
    E2e(e2e::Arguments),
    /// Break the rules of elections one by one: a test must notice each.
    Mutants,
    /// One operator, several databases: create, use, change, break, verify.
    Demo(install::Arguments),
    /// Two clusters and a hub: one view, a patch in waves, a site cut off.
    DemoFleet(install::Types),
}

fn main() -> ExitCode {
    match run(Arguments::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let story = format!("{error:#}");
            eprintln!("error: {story}");
            // What was seen meanwhile may stand between the step and the reason.
            if story.lines().count() > 20 {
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
        Command::Dist => dist::run(),
        Command::Bench(arguments) => bench::run(&arguments),
        Command::E2e(arguments) => e2e::run(&arguments),
        Command::Mutants => mutants::run(),
        Command::DemoFleet(types) => demo_fleet::run(&types),
        Command::Demo(arguments) => demo::run(&arguments),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn every_commands_arguments_fit_together() {
        super::Arguments::command().debug_assert();
    }
}
