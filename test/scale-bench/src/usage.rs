//! Resource usage from `/proc`. In the benchmark's PID namespace, `/proc` lists only its own
//! processes but reports CPU totals for the whole machine.

use std::collections::BTreeMap;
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

/// The CPU time that was used during a phase.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CpuUse {
    /// CPU seconds of the benchmark's processes, by program.
    programs: BTreeMap<String, f64>,
    /// Average number of cores that unrelated processes used, which distorts timings.
    other_cores: f64,
}

/// Measures CPU time from its creation onwards.
pub struct CpuMeter {
    since: Instant,
    machine: f64,
    programs: BTreeMap<String, f64>,
}

impl CpuMeter {
    /// Starts the measurement.
    ///
    /// # Errors
    ///
    /// Fails if the required files in `/proc` cannot be read.
    pub fn new() -> Result<Self> {
        Ok(Self {
            since: Instant::now(),
            machine: seconds_of_machine()?,
            programs: seconds_by_program()?,
        })
    }

    /// Returns the CPU time that was used so far.
    ///
    /// # Errors
    ///
    /// Fails if the required files in `/proc` cannot be read.
    pub fn read(&self) -> Result<CpuUse> {
        let mut programs = seconds_by_program()?;
        for (program, seconds) in &mut programs {
            *seconds -= self.programs.get(program).unwrap_or(&0.0);
        }
        let others = seconds_of_machine()? - self.machine - programs.values().sum::<f64>();
        Ok(CpuUse {
            programs,
            other_cores: (others / self.since.elapsed().as_secs_f64()).max(0.0),
        })
    }
}

fn seconds_by_program() -> Result<BTreeMap<String, f64>> {
    let read = |process: &Path| {
        let command = fs::read_to_string(process.join("cmdline")).ok()?;
        let name = command.split('\0').next()?.to_owned();
        Some((name, processor_seconds(process)?))
    };
    let processes = fs::read_dir("/proc")?.filter_map(|entry| read(&entry.ok()?.path()));
    Ok(processes.collect())
}

fn seconds_of_machine() -> Result<f64> {
    let stat = fs::read_to_string("/proc/stat")?;
    let all = stat.lines().next().context("/proc/stat is empty")?;
    let ticks: Vec<f64> = all
        .split_whitespace()
        .filter_map(|field| field.parse().ok())
        .collect();
    // user, nice, system, idle, iowait, irq, softirq; what follows is time of virtual machines.
    let busy = ticks.iter().take(7).sum::<f64>() - ticks.iter().skip(3).take(2).sum::<f64>();
    Ok(busy / TICKS_PER_SECOND)
}
