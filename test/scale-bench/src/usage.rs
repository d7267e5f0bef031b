//! Resource usage from `/proc`. In the benchmark's PID namespace, `/proc` lists only its own
//! processes but reports CPU totals for the whole machine.

use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result};
use serde::Serialize;

/// The kernel counts processor time for programs in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// Cumulative and current resource usage of one process.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Processor seconds.
    pub cpu_seconds: f64,
    /// Resident memory in MB.
    pub memory_mb: f64,
    /// Peak resident memory in MB.
    pub peak_memory_mb: f64,
    /// Open files.
    pub open_files: usize,
}

/// Reads the usage of a running process.
///
/// # Errors
///
/// Fails if the required files in `/proc` cannot be read.
pub fn of(pid: u32) -> Result<Usage> {
    let folder = Path::new("/proc").join(pid.to_string());
    let status = fs::read_to_string(folder.join("status")).context("the process has ended")?;
    let megabytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        kib.unwrap_or(0.0) * 1024.0 / 1e6
    };
    Ok(Usage {
        cpu_seconds: processor_seconds(&folder).unwrap_or(0.0),
        memory_mb: megabytes("VmRSS:"),
        peak_memory_mb: megabytes("VmHWM:"),
        open_files: fs::read_dir(folder.join("fd"))?.count(),
    })
}

fn processor_seconds(process: &Path) -> Option<f64> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    // The second field is the program's name in parentheses, which may hold spaces.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = |field: usize| fields.get(field)?.parse::<f64>().ok();
    Some((ticks(11)? + ticks(12)?) / TICKS_PER_SECOND)
}

/// Measures the CPU usage of unrelated processes, which distorts timings.
pub struct BackgroundLoad {
    since: Instant,
    seconds: f64,
}

impl BackgroundLoad {
    /// Starts the measurement.
    ///
    /// # Errors
    ///
    /// Fails if the required files in `/proc` cannot be read.
    pub fn new() -> Result<Self> {
        Ok(Self {
            since: Instant::now(),
            seconds: seconds_of_others()?,
        })
    }

    /// Average number of cores that unrelated processes have used.
    ///
    /// # Errors
    ///
    /// Fails if the required files in `/proc` cannot be read.
    pub fn cores(&self) -> Result<f64> {
        let taken = seconds_of_others()? - self.seconds;
        Ok((taken / self.since.elapsed().as_secs_f64()).max(0.0))
    }
}

fn seconds_of_others() -> Result<f64> {
    let stat = fs::read_to_string("/proc/stat")?;
    let all = stat.lines().next().context("/proc/stat is empty")?;
    let ticks: Vec<f64> = all
        .split_whitespace()
        .filter_map(|field| field.parse().ok())
        .collect();
    // user, nice, system, idle, iowait, irq, softirq; what follows is time of virtual machines.
    let busy = ticks.iter().take(7).sum::<f64>() - ticks.iter().skip(3).take(2).sum::<f64>();
    let ours = fs::read_dir("/proc")?.filter_map(|entry| processor_seconds(&entry.ok()?.path()));
    Ok(busy / TICKS_PER_SECOND - ours.sum::<f64>())
}
