//! Runs jobs in parallel, each in its own process group and with its own log file.
//!
//! Each worker has its own cluster, so one job's faults cannot affect another job. The cluster is
//! reused after a pass and removed after anything else.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use backlot_e2e::profile::checkout;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::catalog::Job;
use crate::e2e;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time for an interrupted job to remove its containers.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Limits of a run.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Number of jobs that run at the same time.
    pub workers: u16,
    /// A job that takes longer fails.
    pub timeout: Duration,
    /// Jobs that still run at this time are interrupted and have no result.
    pub deadline: Option<Instant>,
}

/// A finished run of a job.
pub struct Attempt {
    /// Whether the job exited with code 0 within the timeout.
    pub passed: bool,
    /// Its duration.
    pub seconds: u64,
    /// File with its output.
    pub log: PathBuf,
}

/// Runs one job at a time.
pub struct Worker {
    cluster: String,
    limits: Limits,
    interrupted: Arc<AtomicBool>,
}

/// Calls `work` for each job until the deadline, SIGINT or SIGTERM, and then removes the clusters.
///
/// # Errors
///
/// Fails if `work` fails or a cluster cannot be removed.
pub fn for_each(
    jobs: &[Job],
    limits: Limits,
    work: impl Fn(&Worker, &Job) -> Result<()> + Sync,
) -> Result<()> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
    }
    let next = AtomicUsize::new(0);
    let run_worker = &|index| {
        let worker = Worker {
            cluster: format!("t{}-{index}", std::process::id()),
            limits,
            interrupted: Arc::clone(&interrupted),
        };
        let outcome = std::iter::from_fn(|| jobs.get(next.fetch_add(1, Ordering::Relaxed)))
            .take_while(|_| !worker.must_stop())
            .try_for_each(|job| work(&worker, job));
        outcome.and(e2e::remove_clusters(&worker.cluster))
    };
    thread::scope(|scope| {
        let spawn = |index| scope.spawn(move || run_worker(index));
        let threads: Vec<_> = (0..limits.workers).map(spawn).collect();
        let mut results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results.try_for_each(|result| result.map_err(|_| anyhow!("a worker panicked"))?)
    })
}

impl Worker {
    /// Runs a job once. Returns `None` if the deadline or a signal interrupted it.
    ///
    /// # Errors
    ///
    /// Fails if a job cannot be started or cleaned up.
    pub fn run(&self, job: &Job) -> Result<Option<Attempt>> {
        if !job.uses_worker_cluster() {
            e2e::remove_clusters(&self.cluster)?;
        }
        let folder = checkout()
            .canonicalize()?
            .join("target/logs")
            .join(&job.name);
        fs::create_dir_all(&folder)?;
        let log = folder.join(
            jiff::Timestamp::now()
                .strftime("%Y%m%d-%H%M%S.log")
                .to_string(),
        );
        println!("started              {}", job.name);
        let started = Instant::now();
        let passed = self.wait(self.spawn(job, File::create(&log)?)?)?;
        let seconds = started.elapsed().as_secs();
        match passed {
            Some(true) => println!("passed      {seconds:>5} s  {}", job.name),
            Some(false) => println!(
                "FAILED      {seconds:>5} s  {}: {}",
                job.name,
                log.display()
            ),
            None => println!("interrupted {seconds:>5} s  {}", job.name),
        }
        if passed != Some(true) {
            e2e::remove_clusters(&self.cluster)?;
        }
        Ok(passed.map(|passed| Attempt {
            passed,
            seconds,
            log,
        }))
    }

    fn must_stop(&self) -> bool {
        let is_late = self
            .limits
            .deadline
            .is_some_and(|end| Instant::now() >= end);
        is_late || self.interrupted.load(Ordering::Relaxed)
    }

    fn spawn(&self, job: &Job, log: File) -> Result<Child> {
        let mut shell = crate::cargo::command("sh");
        shell.args(["-ec", &job.command]).process_group(0);
        shell.env("XTASK", crate::cargo::xtask()?);
        shell.env("WORKER_CLUSTER", &self.cluster);
        // A result must not depend on settings that the record does not show.
        shell.env_remove("CLUSTER").env_remove("BACKLOT_KUBERNETES");
        shell
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        Ok(shell.spawn()?)
    }

    /// Whether the job passed, or `None` if it was interrupted.
    fn wait(&self, mut child: Child) -> Result<Option<bool>> {
        let started = Instant::now();
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(Some(status.success()));
            }
            let timed_out = started.elapsed() > self.limits.timeout;
            if timed_out || self.must_stop() {
                terminate(child)?;
                return Ok(timed_out.then_some(false));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Ends a job's process group: with SIGTERM first, and with SIGKILL after the grace period.
fn terminate(mut child: Child) -> Result<()> {
    let group = Pid::from_raw(child.id().try_into()?);
    killpg(group, Signal::SIGTERM)?;
    let started = Instant::now();
    while child.try_wait()?.is_none() || killpg(group, None).is_ok() {
        if started.elapsed() > GRACE_PERIOD {
            // It fails only if the last process has just exited.
            let _ = killpg(group, Signal::SIGKILL);
            break;
        }
        thread::sleep(POLL_INTERVAL);
    }
    child.wait()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(command: &str, timeout: Duration, deadline: Option<Instant>) -> Option<bool> {
        let worker = Worker {
            cluster: String::new(),
            limits: Limits {
                workers: 1,
                timeout,
                deadline,
            },
            interrupted: Arc::default(),
        };
        let child = worker.spawn(
            &Job::new("job", command, &[]),
            tempfile::tempfile().unwrap(),
        );
        worker.wait(child.unwrap()).unwrap()
    }

    #[test]
    fn a_timeout_is_a_failure_and_the_end_of_the_budget_is_not() {
        assert_eq!(result("true", Duration::MAX, None), Some(true));
        assert_eq!(result("false; true", Duration::MAX, None), Some(false));
        assert_eq!(result("exec sleep 60", Duration::ZERO, None), Some(false));
        assert_eq!(
            result("exec sleep 60", Duration::MAX, Some(Instant::now())),
            None
        );
    }
}
