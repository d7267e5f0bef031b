//! `cargo xtask bench backup`: compares the mover with pgBackRest on a running server.
//!
//! Both write to a local directory, so the agent, TLS and the network are excluded. The steps are
//! in `dev/images/backup-bench/measure`.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, Result, bail};
use clap::{Args, value_parser};

use super::statistics::median;
use crate::image::{self, Store};

/// Arguments of `bench backup`.
#[derive(Args, Clone, Debug)]
#[group(id = "backup")]
pub struct Arguments {
    /// Size of the database, in MiB. Requires three times as much disk space.
    #[arg(long, default_value_t = 5120)]
    size: u32,
    /// Number of times that each step is measured.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
}

/// Runs the backup benchmark and prints the results as a table.
///
/// # Errors
///
/// Fails if a tool cannot be built or run, or if restored data differs.
pub fn run(arguments: &Arguments) -> Result<()> {
    let mover = image::build_binaries(&["backlot-mover".to_owned()], |cargo| {
        cargo.args(["--example", "throughput"]);
    })?;
    let folder = tempfile::tempdir()?;
    fs::set_permissions(folder.path(), Permissions::from_mode(0o777))?;
    let example = mover[0].with_file_name("examples/throughput");
    fs::copy(example, folder.path().join("mover"))?;
    let volume = format!("{}:/bench", folder.path().display());
    let [size, rounds] = [arguments.size, arguments.rounds].map(|it| it.to_string());
    image::run_once(
        &Store::open()?,
        "backup-bench",
        &["--volume", &volume],
        &["measure", &size, &rounds],
    )?;
    println!(
        "{}",
        table(&fs::read_to_string(folder.path().join("results"))?)?
    );
    Ok(())
}

/// Renders the medians of the lines that the script wrote.
fn table(results: &str) -> Result<String> {
    let mut steps = BTreeMap::<_, Vec<Vec<f64>>>::new();
    for line in results.lines() {
        let [tool, step, numbers @ ..] = &line.split(',').collect::<Vec<_>>()[..] else {
            bail!("unexpected result: {line}");
        };
        let numbers: Result<_, _> = numbers.iter().map(|it| it.parse()).collect();
        steps.entry((*step, *tool)).or_default().push(numbers?);
    }
    let mut lines = vec![
        "| Step | Tool | Seconds | Ratio | CPU seconds | Repository, MiB |".to_owned(),
        "|---|---|---|---|---|---|".to_owned(),
    ];
    let column = |rounds: &[Vec<f64>], index: usize| median(rounds.iter().map(|it| it[index]));
    for ((step, tool), rounds) in &steps {
        let peer = steps.get(&(*step, "pgBackRest"));
        let peer = peer.context("pgBackRest was not measured")?;
        lines.push(format!(
            "| {step} | {tool} | {:.1} | {:.2} | {:.1} | {:.0} |",
            column(rounds, 0) / 1000.0,
            column(rounds, 0) / column(peer, 0),
            column(rounds, 1) / 1000.0,
            column(rounds, 2),
        ));
    }
    Ok(lines.join("\n"))
}
