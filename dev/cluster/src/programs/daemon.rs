//! Long-running processes that are detached from the command that starts them.
//!
//! A daemon is identified by its PID and start time, because PIDs are reused.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::files::{digest, write};
use crate::layout::Layout;
use crate::machine::cgroup::Hierarchies;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A program to keep running.
#[derive(Debug)]
pub struct Daemon {
    /// `control-plane` or a node's name.
    pub owner: String,
    /// The program's name, unique for its owner.
    pub name: String,
    /// The network namespace in which the daemon runs.
    pub network: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The content of the daemon's configuration file, if any.
    pub configuration: String,
}

#[derive(Debug, Deserialize, PartialEq, Serialize)]
struct Record {
    pid: i32,
    start: u64,
    fingerprint: String,
}

/// Whether [`Daemon::ensure`] had to start the daemon.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Started {
    /// This call started the daemon.
    Now,
    /// The daemon was already running with the same configuration.
    Before,
}

impl Daemon {
    /// Starts the daemon if needed. Restarts it if its binary, arguments or configuration changed.
    ///
    /// # Errors
    /// The old process does not stop, or the new process cannot be started or recorded.
    pub fn ensure(&self, layout: &Layout, hierarchies: &Hierarchies) -> Result<Started> {
        if let Some(record) = self.running(layout) {
            if record.fingerprint == self.fingerprint() {
                return Ok(Started::Before);
            }
            stop(record.pid, record.start)?;
        }
        let group = layout
            .cgroup()
            .join(&self.owner)
            .join("daemons")
            .join(&self.name);
        hierarchies.create(&group)?;
        self.kill_unrecorded(&hierarchies.members(&group))?;
        let pid = self.spawn(layout, &hierarchies.membership(&group))?;
        let start = start_time(pid).with_context(|| {
            format!(
                "{} exited immediately: see {}",
                self.name,
                self.log(layout).display()
            )
        })?;
        let record = Record {
            pid,
            start,
            fingerprint: self.fingerprint(),
        };
        write(&self.record_file(layout), serde_json::to_string(&record)?)?;
        Ok(Started::Now)
    }

    /// Starts the program again if it has exited, and prints the end of its log.
    ///
    /// # Errors
    /// The daemon cannot be restarted.
    pub fn restart_if_exited(&self, layout: &Layout, hierarchies: &Hierarchies) -> Result<()> {
        if !self.is_running(layout) {
            let (name, owner, log) = (&self.name, &self.owner, self.log_tail(layout));
            eprintln!("\nwarning: restarting {name} of {owner}, which exited:\n{log}");
            self.ensure(layout, hierarchies)?;
        }
        Ok(())
    }

    /// Kills unrecorded instances of this program that an interrupted start left in its cgroup.
    /// Other processes in the cgroup are children, such as container shims, and keep running.
    fn kill_unrecorded(&self, members: &[Pid]) -> Result<()> {
        for pid in members {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let program = line.split(|byte| *byte == 0).next().unwrap_or_default();
            if self
                .command
                .first()
                .is_some_and(|executable| executable.as_bytes() == program)
                && let Some(start) = start_time(pid.as_raw())
            {
                stop(pid.as_raw(), start)?;
            }
        }
        Ok(())
    }

    fn spawn(&self, layout: &Layout, membership: &[PathBuf]) -> Result<i32> {
        let log = self.log(layout);
        fs::create_dir_all(layout.logs())
            .with_context(|| format!("create {}", layout.logs().display()))?;
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)
            .with_context(|| format!("open {}", log.display()))?;
        // The shell joins the cgroups before `exec`, so that no child process escapes them.
        // `setsid` keeps the daemon running after the terminal closes.
        let mut script = String::new();
        for path in membership {
            // Writing to a string cannot fail.
            let _ = write!(script, "echo $$ > '{}' && ", path.display());
        }
        script.push_str("exec setsid nsenter \"--net=/run/netns/$0\" -- \"$@\"");
        let child = Command::new("sh")
            .args(["-c", &script, &self.network])
            .args(&self.command)
            .current_dir("/")
            // The caller's environment, such as proxy settings, must not affect the cluster.
            .env_clear()
            .env(
                "PATH",
                "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            )
            .env("HOME", "/root")
            .stdin(Stdio::null())
            .stdout(file.try_clone().context("duplicate the log descriptor")?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("start {}", self.name))?;
        i32::try_from(child.id()).context("process id")
    }

    /// Waits until `ready` returns `true`.
    ///
    /// # Errors
    /// The daemon exits or the timeout expires. The error includes the tail of the log.
    pub fn wait_for(
        &self,
        layout: &Layout,
        description: &str,
        timeout: Duration,
        ready: impl Fn() -> bool,
    ) -> Result<()> {
        let started = Instant::now();
        while !ready() {
            if !self.is_running(layout) {
                bail!(
                    "{} exited while waiting for {description}:\n{}",
                    self.name,
                    self.log_tail(layout)
                );
            }
            if started.elapsed() > timeout {
                bail!(
                    "waited {} s for {description} of {}:\n{}",
                    timeout.as_secs(),
                    self.name,
                    self.log_tail(layout)
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Whether the recorded process is alive.
    pub fn is_running(&self, layout: &Layout) -> bool {
        self.running(layout).is_some()
    }

    /// The process id, while the program runs.
    pub fn pid(&self, layout: &Layout) -> Option<i32> {
        self.running(layout).map(|record| record.pid)
    }

    /// Returns the path of the daemon's log file.
    pub fn log(&self, layout: &Layout) -> PathBuf {
        layout
            .logs()
            .join(format!("{}-{}.log", self.owner, self.name))
    }

    fn running(&self, layout: &Layout) -> Option<Record> {
        let content = fs::read(self.record_file(layout)).ok()?;
        let record: Record = serde_json::from_slice(&content).ok()?;
        (start_time(record.pid) == Some(record.start)).then_some(record)
    }

    /// Returns a hash that changes whenever the daemon must be restarted. The executable is a
    /// symbolic link, so the hash includes its target.
    fn fingerprint(&self) -> String {
        let program = self.command.first().map(PathBuf::from).unwrap_or_default();
        let program = fs::canonicalize(&program).unwrap_or(program);
        digest(format!(
            "{} {:?} {}",
            program.display(),
            self.command,
            self.configuration
        ))
    }

    fn record_file(&self, layout: &Layout) -> PathBuf {
        layout
            .directory
            .join("run")
            .join(&self.owner)
            .join(format!("{}.json", self.name))
    }

    /// The last lines of the log, followed by its path.
    pub fn log_tail(&self, layout: &Layout) -> String {
        let path = self.log(layout);
        let content = fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        let lines: Vec<&str> = text.lines().collect();
        let end = lines[lines.len().saturating_sub(15)..].join("\n");
        format!("{end}\n(from {})", path.display())
    }
}

fn stop(pid: i32, start: u64) -> Result<()> {
    let started = Instant::now();
    while start_time(pid) == Some(start) {
        let signal = if started.elapsed() < Duration::from_secs(5) {
            Signal::SIGTERM
        } else {
            Signal::SIGKILL
        };
        if started.elapsed() > Duration::from_secs(15) {
            bail!("process {pid} did not exit within 15 s");
        }
        // The process may have exited in the meantime.
        let _ = kill(Pid::from_raw(pid), signal);
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Returns the start time of a live process, in clock ticks since boot.
fn start_time(pid: i32) -> Option<u64> {
    parse_start_time(
        &fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat")).ok()?,
    )
}

fn parse_start_time(stat: &str) -> Option<u64> {
    // The second field is the program's name in parentheses and may hold spaces and parentheses.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?;
    if matches!(state, "Z" | "X") {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_time_is_parsed_despite_parentheses_in_the_name() {
        let stat = "7 (a ) b) S 1 7 7 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 4711 99 1";
        assert_eq!(parse_start_time(stat), Some(4711));
    }

    #[test]
    fn zombie_process_is_not_alive() {
        let stat = "7 (a) Z 1 7 7 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 4711 99 1";
        assert_eq!(parse_start_time(stat), None);
    }

    #[test]
    fn this_process_has_a_start_time() {
        assert!(start_time(i32::try_from(std::process::id()).unwrap()).is_some());
    }
}
