//! Compares the mover with `zstd` and `restic` on two backups of a real database, each on one core.
//! Excludes the agent, TLS and the network.
//!
//! The comparison uses CPU time, because wall-clock time depends on other load. The type's script
//! adds a table of tools that back up the running engine under client load.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use backlot_dev_cluster::{packages, process};
use clap::Args;

use crate::image::{self, Store};

/// Arguments of `bench backup`.
#[derive(Args, Clone, Debug)]
#[group(id = "backup")]
pub struct Arguments {
    /// A type that has `test/backups`, which makes the two streams.
    #[arg(long = "type")]
    class: String,
    /// Size of the database, in MiB. Requires four times as much disk space.
    #[arg(long, default_value_t = 10_240)]
    size: u32,
}

/// Label, command and output directory of each measurement. The first is the baseline.
const ROWS: &[(&str, &str, &str)] = &[
    (
        "`zstd -1`",
        "zstd -1 -q --single-thread < first > zstd/1",
        "zstd",
    ),
    (
        "mover, first backup",
        "\"$OURS\" backup ours < first",
        "ours",
    ),
    (
        "mover, second backup",
        "\"$OURS\" backup ours < second",
        "ours",
    ),
    (
        "restic, first backup",
        "restic backup -q --stdin < first",
        "restic",
    ),
    (
        "restic, second backup",
        "restic backup -q --stdin < second",
        "restic",
    ),
    (
        "copy of the file",
        "cat second > out/1 && sync out/1",
        "zstd",
    ),
    (
        "mover, restore",
        "\"$OURS\" restore ours > out/1 && sync out/1",
        "ours",
    ),
    (
        "restic, restore",
        "restic dump -q latest stdin > out/1 && sync out/1",
        "restic",
    ),
];

/// Runs the backup benchmark and prints the results as a table.
///
/// # Errors
///
/// Fails if a tool cannot be installed, built or run.
pub fn run(arguments: &Arguments) -> Result<()> {
    packages::ensure(&[("zstd", "zstd"), ("restic", "restic"), ("time", "time")])?;
    let store = Store::open()?;
    let mover = image::build_binaries(&["backlot-mover".to_owned()], |cargo| {
        cargo.args(["--example", "throughput"]);
    })?;
    let ours = mover[0].with_file_name("examples/throughput");
    let folder = tempfile::tempdir()?;
    let shell = |line: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(folder.path());
        shell.env("OURS", &ours).env("RESTIC_CACHE_DIR", "cache");
        shell
            .env("RESTIC_REPOSITORY", "restic")
            .env("RESTIC_PASSWORD", "bench");
        shell
    };
    process::capture(&mut shell(
        "chmod 777 . && mkdir zstd ours out tools && restic init",
    ))?;
    fs::copy(&ours, folder.path().join("tools/ours"))?;
    let live = run_engine(&store, arguments, folder.path(), shell)?;
    let mebibytes = size_of(&folder.path().join("first"))?;
    println!("{mebibytes:.0} MiB\n\n{live}");
    compare(folder.path(), shell)
}

/// Runs the database type's `test/backups` script, which writes the two backup streams for the
/// benchmark. Returns the table that the script prints.
fn run_engine(
    store: &Store,
    arguments: &Arguments,
    folder: &Path,
    shell: impl Fn(&str) -> Command,
) -> Result<String> {
    let volume = format!("{}:/bench", folder.display());
    let size = arguments.size.to_string();
    let script = store
        .checkout()
        .join("images")
        .join(&arguments.class)
        .join("test/backups");
    let script =
        fs::read_to_string(&script).with_context(|| format!("--type: {}", script.display()))?;
    // The host's packages work in the container, because both use the same Debian release.
    if let Some(packages) = script
        .lines()
        .find_map(|line| line.strip_prefix("# packages: "))
    {
        let unpack =
            "cd tools && apt-get download $WANTED && for it in *.deb; do dpkg -x $it .; done";
        process::capture(shell(unpack).env("WANTED", packages))?;
    }
    image::run_once(
        store,
        &arguments.class,
        &["--volume", &volume],
        &["sh", "-c", &script, "backups", &size],
    )?;
    Ok(fs::read_to_string(folder.join("live.md")).unwrap_or_default())
}

fn compare(folder: &Path, shell: impl Fn(&str) -> Command) -> Result<()> {
    println!(
        "| | Processor, s | Speed ÷ `zstd -1` | Clock, s | Memory, MiB | Stored, MiB |\n|---|---|---|---|---|---|"
    );
    let mut measure = None;
    for (name, line, grows) in ROWS {
        let grows = folder.join(grows);
        let before = size_of(&grows)?;
        let mut timed =
            shell("env time -o took -f '%U %S %e %M' taskset -c 0 sh -c \"$LINE\" && cat took");
        let took = process::capture(timed.env("LINE", line))?;
        let took: Vec<f64> = took
            .split_whitespace()
            .map(str::parse)
            .collect::<Result<_, _>>()?;
        let [user, system, clock, kibibytes] =
            took[..].try_into().context("four numbers of `time`")?;
        let (processor, stored) = (user + system, size_of(&grows)? - before);
        let (ratio, memory) = (
            *measure.get_or_insert(processor) / processor,
            kibibytes / 1024.0,
        );
        println!(
            "| {name} | {processor:.1} | {ratio:.2} | {clock:.1} | {memory:.0} | {stored:.0} |"
        );
        if fs::exists(folder.join("out/1"))? {
            process::capture(&mut shell("cmp out/1 second && rm out/1"))?;
        }
    }
    Ok(())
}

/// Returns the size of a file or directory in MiB.
fn size_of(path: &Path) -> Result<f64> {
    let output = process::capture(Command::new("du").arg("-sb").arg(path))?;
    let bytes: f64 = output
        .split_whitespace()
        .next()
        .unwrap_or_default()
        .parse()?;
    Ok(bytes / f64::from(1 << 20))
}
