//! `backlot-image conform`: arguments, signal handling and exit code of the conformance kit.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use backlot_conform::Options;
use clap::Args;
use nix::sys::signal::{SigSet, Signal};

use crate::agent::Agent;

/// Arguments of `backlot-image conform`.
#[derive(Args, Debug)]
pub struct Arguments {
    /// The image to test. It is pulled if it is not available locally.
    #[arg(required_unless_present = "list")]
    image: Option<String>,
    /// Print the names of the checks that need a running engine, and exit.
    #[arg(long)]
    list: bool,
    /// Container engine: podman, docker, nerdctl or a path. Defaults to the first one that works.
    #[arg(long)]
    engine: Option<PathBuf>,
    /// Path of the static agent binary. Defaults to the embedded agent or, in development builds,
    /// to backlot-agent next to this executable.
    #[arg(long, env = "BACKLOT_AGENT")]
    agent: Option<PathBuf>,
    /// Highest conformance level to test: 0 (static checks), 1 (one member), 2 (three members),
    /// 3 (backups), 4 (upgrades) or 5 (replication links).
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(0..=5))]
    level: u8,
    /// Run only the named checks, e.g. --only crash-loses-nothing,stops-within-its-timeout; or those of a
    /// level, e.g. --only L5.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Number of members per Database in the replication link checks (level 5). With fewer
    /// members, the checks finish sooner but cover fewer cases.
    #[arg(long, default_value_t = 3, requires = "only")]
    link_members: u32,
    /// An engine-specific test program to run against three members. It receives their container
    /// names as arguments, leader first.
    #[arg(long)]
    extra: Option<PathBuf>,
    /// An earlier image of the same engine. The upgrade tests (level 4) upgrade a database from it,
    /// and are skipped without it.
    #[arg(long, value_name = "IMAGE")]
    upgrade_from: Option<String>,
    /// Keep the test containers and volumes after the run, for debugging.
    #[arg(long)]
    keep: bool,
    /// Output directory for results.json, junit.xml and logs.
    #[arg(long, default_value = "conform-results")]
    results: PathBuf,
    /// Timeout for each wait within a check, in seconds.
    #[arg(long, default_value_t = 600)]
    timeout: u64,
}

/// Runs the conformance checks against an image and returns the process's exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let Some(image) = arguments.image.clone().filter(|_| !arguments.list) else {
        backlot_conform::names().for_each(|name| println!("{name}"));
        return ExitCode::SUCCESS;
    };
    clean_up_after_interrupts();
    let agent = match Agent::find(arguments.agent.clone()) {
        Ok(agent) => agent,
        Err(error) => return failed(&error),
    };
    let results = match std::path::absolute(&arguments.results) {
        Ok(results) => results,
        Err(error) => return failed(&error),
    };
    let extra = match arguments
        .extra
        .as_ref()
        .map(std::path::absolute)
        .transpose()
    {
        Ok(extra) => extra,
        Err(error) => return failed(&error),
    };
    let options = Options {
        image,
        engine: arguments.engine.clone(),
        agent: agent.path(),
        level: arguments.level,
        only: arguments.only.clone(),
        link_members: arguments.link_members,
        extra,
        upgrade_from: arguments.upgrade_from.clone(),
        keep: arguments.keep,
        results,
        timeout: Duration::from_secs(arguments.timeout),
    };
    match backlot_conform::run(&options) {
        Ok(report) => {
            println!(
                "{}\nresults: {}",
                report.summary(),
                options.results.display()
            );
            ExitCode::from(u8::from(!report.is_good()))
        }
        Err(error) => failed(&format!("{error:#}")),
    }
}

fn failed(error: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("error: {error}");
    ExitCode::from(2)
}

/// Handles SIGINT and SIGTERM. The first signal stops the run and cleans up; the second exits
/// immediately.
fn clean_up_after_interrupts() {
    let mut signals = SigSet::empty();
    signals.add(Signal::SIGINT);
    signals.add(Signal::SIGTERM);
    // Threads started later inherit the signal mask, so only the thread below receives the signals.
    if signals.thread_block().is_err() {
        return;
    }
    std::thread::spawn(move || {
        if signals.wait().is_ok() {
            eprintln!(
                "interrupted: removing containers and networks. Interrupt again to exit without cleanup"
            );
            backlot_conform::interrupt();
        }
        // Ignore immediate duplicates: `timeout` and `sudo` forward signals that this process has
        // already received.
        let first = std::time::Instant::now();
        while signals.wait().is_ok() {
            if first.elapsed().as_secs() >= 1 {
                std::process::exit(130);
            }
        }
    });
}
