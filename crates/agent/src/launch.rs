//! `launch`: stands between the keeper and the engine, and lasts as long as anything of the engine.
//!
//! It holds the volume's lock, gives the engine a session of its own, makes it the kernel's first
//! choice when memory runs out, passes signals on, and ends as the engine ended. Invariants: the
//! lock is held as long as any process that the engine started is there, also when the engine
//! closed the descriptors that it inherited; it inherits nothing of the agent but that lock.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use nix::libc::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use signal_hook::iterator::Signals;

use crate::args::LaunchArguments;
use crate::{process, volume_lock};

/// How far the engine's `oom_score_adj` is above the agent's.
const OOM_SCORE_STEP: i32 = 10;
/// Signals that the engine gets instead of this process.
const PASSED_ON: [i32; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];
/// Exit code when the engine was not started.
const NOT_STARTED: u8 = 127;

/// Runs the engine and ends as it ends, after everything that it started.
pub fn run(launch: &LaunchArguments) -> ExitCode {
    match run_engine(launch) {
        Ok((Some(code), _)) => ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)),
        Ok((None, signal)) => end_by(signal.unwrap_or(nix::libc::SIGKILL)),
        Err(error) => {
            eprintln!("the engine cannot be started: {error}");
            ExitCode::from(NOT_STARTED)
        }
    }
}

/// Exit code or signal of the engine's main process.
fn run_engine(launch: &LaunchArguments) -> Result<process::End, Box<dyn std::error::Error>> {
    let (program, arguments) = launch.argv.split_first().ok_or("it has no program")?;
    let lock = match &launch.lock {
        Some(path) => volume_lock::take(path)?,
        None => None,
    };
    // Most engines keep it open. Then it is held even by one that the kernel cannot end yet
    // because its disk hangs.
    lock.iter().try_for_each(volume_lock::share)?;
    let _ = nix::unistd::setsid();
    nix::sys::prctl::set_child_subreaper(true)?;
    raise_oom_score();
    process::lower_priority();
    // From here on signals are handled, and what is handled here is the default again in the
    // engine.
    let mut signals = Signals::new(PASSED_ON.iter().chain(&[SIGCHLD]))?;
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

/// Ends this process by the signal that ended the engine, so that the keeper sees the same.
fn end_by(signal: i32) -> ExitCode {
    // One core dump is enough.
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
