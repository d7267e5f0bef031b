//! The `launch` subcommand: a wrapper process between the supervisor and the engine.
//!
//! The launcher holds the volume lock, starts a new session, makes the engine the OOM killer's
//! first choice, forwards signals and exits with the engine's status.
//!
//! Invariants: the lock is held until every engine process has exited, even if the engine closes
//! its inherited descriptors. The engine inherits nothing from the agent except that lock.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use nix::libc::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use signal_hook::iterator::Signals;

use crate::args::LaunchArguments;
use crate::{process, volume_lock};

/// Amount by which the engine's `oom_score_adj` exceeds the agent's, so that the kernel's OOM
/// killer prefers the engine.
const OOM_SCORE_STEP: i32 = 10;
/// Signals that are forwarded to the engine.
const FORWARDED_SIGNALS: [i32; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];
/// Exit code when the engine was not started.
const NOT_STARTED: u8 = 127;

/// Runs the engine and exits with its status after all its descendants have exited.
pub fn run(launch: &LaunchArguments) -> ExitCode {
    match run_engine(launch) {
        Ok((Some(code), _)) => ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)),
        Ok((None, signal)) => exit_by_signal(signal.unwrap_or(nix::libc::SIGKILL)),
        Err(error) => {
            eprintln!("the engine cannot be started: {error}");
            ExitCode::from(NOT_STARTED)
        }
    }
}

/// Runs the database engine and returns the exit code or signal of its main process.
fn run_engine(launch: &LaunchArguments) -> Result<process::End, Box<dyn std::error::Error>> {
    let (program, arguments) = launch
        .argv
        .split_first()
        .ok_or("the engine's command line (argv) is empty")?;
    let lock = match &launch.lock {
        Some(path) => volume_lock::take(path)?,
        None => None,
    };
    // Most engines keep the inherited lock open. The lock then stays held even by a killed engine
    // that is still blocked on a hung disk.
    lock.iter().try_for_each(volume_lock::share)?;
    let _ = nix::unistd::setsid();
    nix::sys::prctl::set_child_subreaper(true)?;
    raise_oom_score();
    process::lower_priority();
    // Signals that are handled here are reset to their default action in the engine.
    let mut signals = Signals::new(FORWARDED_SIGNALS.iter().chain(&[SIGCHLD]))?;
    SigSet::all().thread_unblock()?;
    let child = Command::new(program)
        .args(arguments)
        .current_dir("/")
        .process_group(0)
        .spawn()
        .map_err(|error| format!("{}: {error}", program.display()))?;
    let engine = Pid::from_raw(i32::try_from(child.id())?);
    let end = loop {
        for signal in signals.wait().filter(|signal| *signal != SIGCHLD) {
            let _ = kill(engine, Signal::try_from(signal)?);
        }
        if let Some(end) = process::reap(Some(engine)) {
            break end;
        }
    };
    process::end_descendants();
    Ok(end)
}

/// Re-raises the signal that killed the engine, so that the agent's supervisor process sees the
/// same status.
fn exit_by_signal(signal: i32) -> ExitCode {
    // Avoid a second core dump in addition to the engine's.
    let _ = nix::sys::prctl::set_dumpable(false);
    let _ = signal_hook::low_level::emulate_default_handler(signal);
    ExitCode::FAILURE
}

fn raise_oom_score() {
    let file = "/proc/self/oom_score_adj";
    let own = std::fs::read_to_string(file)
        .ok()
        .and_then(|text| text.trim().parse::<i32>().ok());
    if let Some(own) = own {
        let _ = std::fs::write(file, (own + OOM_SCORE_STEP).min(1000).to_string());
    }
}
