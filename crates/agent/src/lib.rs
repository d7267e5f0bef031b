//! The agent: the first process of every database member.
//!
//! One binary runs as several processes (ADR 3). The [`supervisor`] (PID 1) starts and reaps
//! processes. The [`runtime`] does all work that can fail, and can restart while the engine runs. A
//! small wrapper process per verb call ensures that no process outlives the call.
//!
//! # Examples
//!
//! ```
//! use backlot_agent::args::{self, Command};
//!
//! let command = args::parse(["version".into()].into_iter());
//! assert!(matches!(command, Ok(Command::Version)));
//! ```

pub mod args;
pub mod cgroup;
pub mod clock;
pub mod install;
pub mod launch;
pub mod log;
pub mod manual_call;
pub mod paths;
pub mod probe;
pub mod process;
pub mod protocol;
pub mod random;
pub mod runtime;
pub mod supervisor;
pub mod verb_process;
pub mod volume_lock;

use std::ffi::OsString;
use std::process::ExitCode;

use args::Command;

/// Version of this build, as `status.agent.version` shows it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Parses the arguments and runs the subcommand.
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    match args::parse(arguments) {
        Ok(Command::Supervisor(settings)) => supervisor::run(&settings),
        Ok(Command::Runtime(settings)) => runtime::run(settings),
        Ok(Command::Inspect(settings)) => runtime::api::inspect::run(&settings),
        Ok(Command::Probe(settings)) => probe::run(&settings.paths),
        Ok(Command::Status(settings)) => runtime::api::local::print_status(&settings.paths),
        Ok(Command::Metrics(settings)) => runtime::api::local::print_metrics(&settings.paths),
        Ok(Command::Install(directory)) => install::run(&directory),
        Ok(Command::RunVerb(call)) => verb_process::run(&call),
        Ok(Command::Call(arguments)) => manual_call::run(&arguments),
        Ok(Command::Launch(launch)) => launch::run(&launch),
        Ok(Command::Version) => {
            println!(
                "backlot-agent {VERSION} standard {}",
                backlot_standard::STANDARD
            );
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("backlot-agent: {error}\n{}", args::USAGE);
            ExitCode::from(2)
        }
    }
}
