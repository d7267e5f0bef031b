//! `backlot-image`: the command line for authors of database images.
//!
//! It is separate from the kubectl plugin because the conformance kit links the operator (ADR 9).

mod agent;
mod conform;
mod manifest;
mod new_type;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Create and test database images for Backlot.
#[derive(Parser)]
#[command(name = "backlot-image", version)]
enum Command {
    /// Validate an image manifest against the Database Image Standard. Needs no cluster or
    /// container engine.
    ///
    /// Exit codes: 0 if the manifest is valid, 1 if it is invalid (one problem per line), 2 if it
    /// cannot be read.
    Manifest {
        /// Path of the manifest, e.g. images/acme/db/manifest.yaml.
        file: PathBuf,
    },
    /// Scaffold a new database type. The result passes level 0 of `backlot-image conform`.
    NewType {
        /// Name of the database engine. It may contain a-z, 0-9 and -.
        name: String,
        /// Parent directory in which to create the files of the new database type.
        #[arg(long = "in", default_value = ".")]
        parent: PathBuf,
    },
    /// Run the conformance checks against a database image in local containers, without Kubernetes.
    ///
    /// Exit codes: 0 if all selected checks passed, 1 if a check failed or could not be run, 2 if
    /// the kit itself failed.
    Conform(conform::Arguments),
}

fn main() -> ExitCode {
    match Command::parse() {
        Command::Manifest { file } => match manifest::check(&file) {
            Ok(report) => {
                println!("{}", report.text);
                ExitCode::from(u8::from(!report.is_valid))
            }
            Err(error) => {
                eprintln!("error: {error:#}");
                ExitCode::from(2)
            }
        },
        Command::NewType { name, parent } => match new_type::scaffold(&name, &parent) {
            Ok(next) => {
                println!("{next}");
                ExitCode::SUCCESS
            }
            Err(error) => {
                eprintln!("error: {error:#}");
                ExitCode::FAILURE
            }
        },
        Command::Conform(arguments) => conform::run(&arguments),
    }
}
