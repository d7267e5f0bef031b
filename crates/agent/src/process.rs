//! Process trees, read from `/proc`.
//!
//! Processes are tracked by parent, because a child can leave its process group or session. Below a
//! subreaper, every descendant stays in the tree.
//!
//! Invariant: only PID 1 signals all processes with `kill(-1)`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpid};

use crate::log::{self, Level};

/// All descendants of `root`, excluding zombies and the subtrees of `except`.
pub fn descendants(root: Pid, except: &[Pid]) -> Vec<Pid> {
    let mut children: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for (pid, parent, state) in processes() {
        if state != 'Z' && state != 'X' {
            children.entry(parent).or_default().push(pid);
        }
    }
    let except: BTreeSet<i32> = except.iter().map(|pid| pid.as_raw()).collect();
    let mut found = vec![];
    let mut open = vec![root.as_raw()];
    while let Some(parent) = open.pop() {
        for child in children
            .get(&parent)
            .into_iter()
            .flatten()
            .filter(|child| !except.contains(child))
        {
            found.push(Pid::from_raw(*child));
            open.push(*child);
        }
    }
    found
}

/// Sends `SIGKILL` to the descendants of `root`, except the subtrees of `except`, and returns their
/// number. Stops the processes first, so that they cannot fork. Callers repeat until the result is
/// 0.
pub fn kill_descendants(root: Pid, except: &[Pid]) -> usize {
    let found = descendants(root, except);
    for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
        for pid in &found {
            let _ = kill(*pid, signal);
        }
    }
    found.len()
}

/// How a process ended: exit code, or signal.
pub type End = (Option<i32>, Option<i32>);

/// Formats an exit status for a message.
pub fn describe_end(end: End) -> String {
    match end {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "no exit code".to_owned(),
    }
}

/// Reaps exited children without blocking. Returns the exit status of `main` if it was reaped.
pub fn reap(main: Option<Pid>) -> Option<End> {
    loop {
        match waitpid(Pid::from_raw(-1), Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) if Some(pid) == main => {
                return Some((Some(code), None));
            }
            Ok(WaitStatus::Signaled(pid, signal, _)) if Some(pid) == main => {
                return Some((None, Some(signal as i32)));
            }
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => return None,
            Ok(_) | Err(Errno::EINTR) => {}
            Err(_) => return None,
        }
    }
}

/// Kills and reaps all descendants of this process, which must be a subreaper. Returns the number
/// of kills.
pub fn end_descendants() -> usize {
    let (mut killed, mut pause) = (0, Duration::from_millis(2));
    // Most calls leave no process behind, and need not read `/proc`.
    while has_children() {
        killed += kill_descendants(getpid(), &[]);
        if has_children() {
            std::thread::sleep(pause);
        }
        // A process that is blocked in the kernel may take long to exit.
        pause = (pause * 3 / 2).min(Duration::from_millis(200));
    }
    killed
}

/// Reaps exited children, and returns whether any child remains.
fn has_children() -> bool {
    reap(None);
    waitpid(Pid::from_raw(-1), Some(WaitPidFlag::WNOHANG)) != Err(Errno::ECHILD)
}

/// Kills all descendants. PID 1 uses one system call; other processes, as in tests, walk their
/// tree.
pub fn kill_everything() {
    let own = getpid();
    if own.as_raw() == 1 {
        let _ = kill(Pid::from_raw(-1), Signal::SIGKILL);
    } else {
        kill_descendants(own, &[]);
    }
}

/// Whether a process exists and is not a zombie.
pub fn is_alive(pid: Pid) -> bool {
    read_stat(pid.as_raw()).is_some_and(|(_, state)| state != 'Z' && state != 'X')
}

/// Whether a process has sent no message for more than `limit` timer ticks. The limit is five times
/// as high if the process is running or waiting for a CPU.
pub fn is_unresponsive(pid: Pid, silent_ticks: u32, limit: u32) -> bool {
    let is_runnable = || read_stat(pid.as_raw()).is_some_and(|(_, state)| state == 'R');
    silent_ticks > limit && (silent_ticks > 5 * limit || !is_runnable())
}

/// Whether a thread below `root` is running, or waiting for a CPU or a disk.
pub fn has_active_thread(root: Pid) -> bool {
    let threads = |pid| {
        std::fs::read_dir(format!("/proc/{pid}/task"))
            .into_iter()
            .flatten()
            .flatten()
    };
    descendants(root, &[])
        .into_iter()
        .flat_map(threads)
        .filter_map(|thread| read_stat(thread.file_name().to_str()?.parse().ok()?))
        .any(|(_, state)| matches!(state, 'R' | 'D'))
}

/// Gives this process and its future children the lowest CPU priority, so that they cannot starve
/// the agent.
///
/// Does nothing outside a member's container, where the change could also reduce the CPU share
/// relative to unrelated processes. A failure is only logged, so that the engine still starts.
pub fn lower_priority() {
    let init = std::fs::read_to_string("/proc/1/cmdline").unwrap_or_default();
    if init.split('\0').nth(1) == Some("supervisor")
        && let Err(error) = rustix::process::setpriority_process(None, 19)
    {
        let message = "cannot lower the CPU priority of the database processes, so heavy load may cause \
             a failover. Allow setpriority in the pod's security profile";
        log::event(Level::Warn, message, &[("error", &error)]);
    }
}

/// Resident memory of a process in bytes.
pub fn resident_bytes(pid: Pid) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(
        line.trim()
            .trim_end_matches("kB")
            .trim()
            .parse::<u64>()
            .ok()?
            * 1024,
    )
}

fn processes() -> impl Iterator<Item = (i32, i32, char)> {
    std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
            let (parent, state) = read_stat(pid)?;
            Some((pid, parent, state))
        })
}

fn read_stat(pid: i32) -> Option<(i32, char)> {
    let text = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    // The name may hold anything, also parentheses; the fields begin after the last one.
    let end = text.iter().rposition(|byte| *byte == b')')?;
    let fields = String::from_utf8_lossy(&text[end + 1..]).into_owned();
    let mut fields = fields.split_whitespace();
    let state = fields.next()?.chars().next()?;
    Some((fields.next()?.parse().ok()?, state))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_in_its_own_session_is_a_descendant() {
        let mut child = std::process::Command::new("setsid")
            .args(["sleep", "60"])
            .spawn()
            .unwrap();
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
        assert!(descendants(getpid(), &[]).contains(&pid));
        assert!(!descendants(getpid(), &[pid]).contains(&pid));
        assert!(is_alive(pid));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!is_alive(pid));
    }
}
