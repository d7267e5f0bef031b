//! Finds, measures and kills member processes from the host.
//!
//! Invariant: only processes with the UID of the cluster under test in their environment are
//! killed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use backlot_standard::verb::Verb;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Interval between scans of `/proc`.
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// Time within which a new process is expected to have called `exec`.
const EXEC_WINDOW: Duration = Duration::from_secs(3);
/// Number of verb calls to kill. Must be below five, the number of interrupted calls after which
/// the agent fails an operation (SPEC, appendix A).
const KILLS: u32 = 3;
/// Delays between detecting a call and killing it.
const KILL_DELAYS: [Duration; KILLS as usize] = [
    Duration::ZERO,
    Duration::from_millis(120),
    Duration::from_millis(500),
];

/// Kills the first calls of a verb midway, until it is dropped.
pub struct Killer {
    verb: Verb,
    stop: Arc<AtomicBool>,
    killed: Arc<AtomicU32>,
    thread: Option<JoinHandle<()>>,
}

impl Killer {
    /// Starts watching for calls of `verb` in the given cluster.
    pub fn of(verb: Verb, cluster_uid: &str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let killed = Arc::new(AtomicU32::new(0));
        let markers = [
            format!("DB_VERB={}", verb.name()),
            format!("DB_CLUSTER_UID={cluster_uid}"),
        ];
        let thread = {
            let (stop, killed) = (Arc::clone(&stop), Arc::clone(&killed));
            std::thread::spawn(move || kill_calls(&markers, &stop, &killed))
        };
        Self {
            verb,
            stop,
            killed,
            thread: Some(thread),
        }
    }

    /// Checks that at least one verb call was killed, so that the test exercised the failure.
    ///
    /// # Errors
    ///
    /// Fails if no call has been killed yet.
    pub fn has_killed(&self) -> Result<()> {
        ensure!(
            self.killed.load(Ordering::Relaxed) > 0,
            "the test could not interrupt the image's command {}: no running call was found",
            self.verb.name()
        );
        Ok(())
    }
}

impl Drop for Killer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

fn kill_calls(markers: &[String; 2], stop: &AtomicBool, killed: &AtomicU32) {
    let mut candidates = BTreeMap::new();
    while !stop.load(Ordering::Relaxed) && killed.load(Ordering::Relaxed) < KILLS {
        let Some(call) = find(markers, &mut candidates) else {
            std::thread::sleep(POLL_INTERVAL);
            continue;
        };
        let delay = KILL_DELAYS[killed.load(Ordering::Relaxed) as usize % KILL_DELAYS.len()];
        std::thread::sleep(delay);
        // The PID may have been reused, so check the environment again.
        if is_verb_process(call, markers) && kill(Pid::from_raw(call), Signal::SIGKILL).is_ok() {
            killed.fetch_add(1, Ordering::Relaxed);
        }
        candidates.insert(call, Instant::now());
    }
}

/// Finds the process of a running image command (verb), but not the agent's wrapper around it.
/// `candidates` maps each PID to the time until which it is examined, because reading every process
/// on every scan would use a full core.
fn find(markers: &[String; 2], candidates: &mut BTreeMap<i32, Instant>) -> Option<i32> {
    let now = Instant::now();
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let until = |pid| {
        (
            pid,
            candidates.get(&pid).copied().unwrap_or(now + EXEC_WINDOW),
        )
    };
    *candidates = pids.map(until).collect();
    let found =
        (candidates.iter()).find(|(pid, until)| now < **until && is_verb_process(**pid, markers));
    found.map(|(pid, _)| *pid)
}

/// Whether a process is still running.
pub fn is_running(pid: i32) -> bool {
    fs::read_link(format!("/proc/{pid}/exe")).is_ok()
}

fn is_verb_process(pid: i32, markers: &[String; 2]) -> bool {
    let Ok(environ) = fs::read(format!("/proc/{pid}/environ")) else {
        return false;
    };
    let variables: Vec<&[u8]> = environ.split(|byte| *byte == 0).collect();
    markers
        .iter()
        .all(|mark| variables.contains(&mark.as_bytes()))
        && !is_agent(pid)
}

fn is_agent(pid: i32) -> bool {
    fs::read_link(format!("/proc/{pid}/exe"))
        .is_ok_and(|exe| exe.to_string_lossy().ends_with("/backlot-agent"))
}

/// Returns the CPU time, in milliseconds, of the exited children of the agent's supervisor
/// (`init_pid`) and runtime.
pub fn children_milliseconds(init_pid: i32) -> u64 {
    let ticks = |pid: i32| -> Option<u64> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields: Vec<&str> = text.rsplit(')').next()?.split_whitespace().collect();
        Some(fields.get(13)?.parse::<u64>().ok()? + fields.get(14)?.parse::<u64>().ok()?)
    };
    let per_second = nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK)
        .ok()
        .flatten()
        .unwrap_or(100);
    let children = fs::read_to_string(format!("/proc/{init_pid}/task/{init_pid}/children"))
        .unwrap_or_default();
    let runtimes = children
        .split_whitespace()
        .filter_map(|pid| pid.parse().ok())
        .filter(|pid| is_agent(*pid));
    let all: u64 = runtimes.chain([init_pid]).filter_map(ticks).sum();
    all * 1000 / u64::try_from(per_second).unwrap_or(100)
}

/// Returns the `/proc` entries of all processes in the PID namespace of `init_pid`.
fn namespace_processes(init_pid: i32) -> Vec<std::path::PathBuf> {
    let Ok(namespace) = fs::read_link(format!("/proc/{init_pid}/ns/pid")) else {
        return vec![];
    };
    let entries = fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    entries
        .filter(|path| fs::read_link(path.join("ns/pid")).is_ok_and(|own| own == namespace))
        .collect()
}

/// Returns a container's memory usage in bytes, as proportional set size (PSS).
pub fn memory(init_pid: i32) -> u64 {
    let share = |path: std::path::PathBuf| -> Option<u64> {
        let text = fs::read_to_string(path.join("smaps_rollup")).ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix("Pss:"))?;
        Some(
            line.trim()
                .trim_end_matches("kB")
                .trim()
                .parse::<u64>()
                .ok()?
                * 1024,
        )
    };
    namespace_processes(init_pid)
        .into_iter()
        .filter_map(share)
        .sum()
}

/// Describes each occurrence of secret `values` in the arguments or environment of a container's
/// processes.
pub fn leaks(init_pid: i32, values: &[(String, String)]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for path in namespace_processes(init_pid) {
        for place in ["cmdline", "environ"] {
            let text = fs::read(path.join(place)).unwrap_or_default();
            let arguments = fs::read(path.join("cmdline")).unwrap_or_default();
            let program = arguments
                .split(|byte| *byte == 0)
                .next()
                .unwrap_or_default();
            for (name, value) in values {
                if contains(&text, value.as_bytes()) {
                    found.insert(format!(
                        "secret {name} is exposed in /proc/PID/{place} of process {}",
                        String::from_utf8_lossy(program)
                    ));
                }
            }
        }
    }
    found
}

/// Whether `text` contains `part`.
pub fn contains(text: &[u8], part: &[u8]) -> bool {
    !part.is_empty() && text.windows(part.len()).any(|window| window == part)
}
