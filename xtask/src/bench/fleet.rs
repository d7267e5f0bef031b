//! `cargo xtask bench fleet N…`: for each N, compares an operator that manages N databases with a
//! baseline writer of the same objects. Each runs on a new control plane without real nodes.
//!
//! No child outlives this process: `backlot-scale-bench` is PID 1 of its own namespaces and exits
//! when its input closes, and the kernel then kills the rest.

use std::env::join_paths;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};
use backlot_dev_cluster::ControlPlaneParts;
use clap::{Args, value_parser};
use serde_json::Value;

use super::table::{self, Run};

/// Arguments of `bench fleet`.
#[derive(Args, Clone, Debug)]
#[group(id = "fleet")]
pub struct Arguments {
    /// Numbers of databases. Above 1,000, there is no baseline run, no scheduler and no controller
    /// manager.
    #[arg(required = true, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    databases: Vec<u32>,
    /// Also write everything that was measured to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Seconds of the measurement at rest.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(10..=3600))]
    rest_seconds: u64,
}

/// The largest fleet that runs with the scheduler, the controller manager and a baseline.
const MAX_COMPARED: u32 = 1000;

/// The client that creates the objects.
#[derive(Clone, Copy)]
enum Creator {
    Operator,
    Writer,
}

/// Runs the benchmark for large numbers of databases and prints the results as a table.
///
/// # Errors
///
/// Fails if the build or a benchmark run fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    let parts = ControlPlaneParts::prepare("fleet", &["fleet", "operator", "writer"])?;
    let mut programs = vec![parts.programs.clone(), build()?];
    programs.extend(["/usr/sbin", "/usr/bin", "/sbin", "/bin"].map(PathBuf::from));
    let mut runs = vec![];
    for databases in &arguments.databases {
        let measure = |who| {
            run_isolated(
                &parts.folder,
                &programs,
                who,
                *databases,
                arguments.rest_seconds,
            )
        };
        // The writer copies what the operator made.
        let run = Run {
            databases: *databases,
            operator: measure(Creator::Operator)?,
            writer: if *databases > MAX_COMPARED {
                Value::Null
            } else {
                measure(Creator::Writer)?
            },
        };
        runs.push(run);
        if let Some(file) = &arguments.json {
            fs::write(file, serde_json::to_vec_pretty(&runs)?)
                .with_context(|| format!("write {}", file.display()))?;
        }
    }
    runs.sort_by_key(|run| run.databases);
    println!("{}", table::text(&runs));
    Ok(())
}

/// Builds the operator and the benchmark, and returns their directory.
fn build() -> Result<PathBuf> {
    let names = ["backlot-operator", "backlot-scale-bench"].map(str::to_owned);
    let files = crate::image::build_binaries(&names, |_| ())?;
    let folder = files[0].parent().context("the operator is in no folder")?;
    Ok(folder.to_owned())
}

/// Runs `backlot-scale-bench` in new Linux namespaces and returns its results.
fn run_isolated(
    folder: &Path,
    programs: &[PathBuf],
    who: Creator,
    databases: u32,
    rest_seconds: u64,
) -> Result<Value> {
    let who = match who {
        Creator::Operator => "operator",
        Creator::Writer => "writer",
    };
    println!("  {databases} databases, {who}");
    let mut child = Command::new("unshare")
        .args([
            "--net",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
            "--",
            "backlot-scale-bench",
        ])
        .args([who, "--databases", &databases.to_string()])
        .args(["--rest-seconds", &rest_seconds.to_string(), "--folder"])
        .arg(folder)
        .args((databases > MAX_COMPARED).then_some("--minimal-control-plane"))
        // Do not inherit the caller's settings, such as proxies.
        .env_clear()
        .env("PATH", join_paths(programs)?)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("start unshare")?;
    // The pipe closes when this process exits for any reason.
    let _input = child.stdin.take();
    let output = child.wait_with_output()?;
    if !output.status.success() {
        bail!(
            "the {who}'s run failed; logs are in {}",
            folder.join("logs").display()
        );
    }
    serde_json::from_slice(&output.stdout).context("read what was measured")
}
