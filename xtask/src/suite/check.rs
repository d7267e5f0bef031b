//! Lints and unit tests: everything that needs neither a container engine nor a cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use backlot_dev_cluster::process::{capture, exists, run_attached};
use backlot_dev_cluster::{cache, packages};
use backlot_e2e::profile::checkout;

use crate::cargo::cargo;

const ACTIONLINT: &str = "1.7.12";
const CARGO_DENY: &str = "0.19.0";
const CARGO_NEXTEST: &str = "0.9.132";

/// Runs the lints, and the unit tests that the uncommitted changes can affect.
///
/// # Errors
///
/// Fails if a tool cannot run or reports a failure.
pub fn run() -> Result<()> {
    lint()?;
    let mut git = Command::new("git");
    git.args(["ls-files", "--others", "--exclude-standard"]);
    let untracked = capture(git.current_dir(checkout()))?;
    let mut git = Command::new("git");
    git.args(["diff", "--name-only", "--no-renames", "HEAD"]);
    let modified = capture(git.current_dir(checkout()))?;
    let Some(filter) = affected_tests(modified.lines().chain(untracked.lines())) else {
        return unit(&[]);
    };
    println!("Testing only {filter}; `make unit` tests every crate");
    unit(&["-E".to_owned(), filter])
}

/// A nextest filter for the changed crates, their dependents and the repository-wide checks.
///
/// Returns `None`, which means all tests, unless every changed path is inside `crates/`.
fn affected_tests<'a>(changed: impl Iterator<Item = &'a str>) -> Option<String> {
    let dependents = |path: &str| {
        let (name, _) = path.strip_prefix("crates/")?.split_once('/')?;
        Some(format!("rdeps(backlot-{name}) | "))
    };
    let crates: BTreeSet<_> = changed.map(dependents).collect::<Option<_>>()?;
    (!crates.is_empty()).then(|| String::from_iter(crates) + "package(xtask)")
}

/// Checks formatting, Clippy lints, workflows and dependency policy.
///
/// # Errors
///
/// Fails if a tool cannot run or reports a failure.
pub fn lint() -> Result<()> {
    run_attached(cargo().args(["fmt", "--all", "--check"]))?;
    run_attached(cargo().args(["clippy", "--all-targets", "--", "-D", "warnings"]))?;
    crate::image::run(crate::image::Command::Lint { fix: false })?;
    run_attached(actionlint()?.current_dir(checkout()))?;
    let program = cargo_tool("cargo-deny", CARGO_DENY)?;
    let deny = || crate::cargo::command(&program);
    run_attached(deny().args(["check", "bans", "licenses", "sources"]))?;
    if capture(deny().args(["fetch", "db"])).is_err() {
        eprintln!("warning: advisories were not checked, because their database is unreachable");
        return Ok(());
    }
    run_attached(deny().args(["check", "advisories"]))
}

/// Runs the unit and simulation tests. `arguments` go to `cargo nextest run`.
///
/// # Errors
///
/// Fails if a tool cannot run or reports a failure.
pub fn unit(arguments: &[String]) -> Result<()> {
    let mut nextest = crate::cargo::command(cargo_tool("cargo-nextest", CARGO_NEXTEST)?);
    run_attached(nextest.args(["nextest", "run", "--locked"]).args(arguments))
}

/// A pinned tool from conda-forge, or built from source if micromamba is not installed.
fn cargo_tool(name: &str, version: &str) -> Result<PathBuf> {
    if exists("micromamba") {
        return packages::from_conda_forge(name, version);
    }
    let root = cache()?.join(format!("tools/{name}-{version}-from-source"));
    let program = root.join("bin").join(name);
    if !program.exists() {
        let mut install = cargo();
        install.args(["install", "--locked", "--debug", name, "--version", version]);
        run_attached(install.arg("--root").arg(root))?;
    }
    Ok(program)
}

fn actionlint() -> Result<Command> {
    if exists("micromamba") {
        return packages::from_conda_forge("actionlint", ACTIONLINT).map(Command::new);
    }
    let mut go = Command::new("go");
    let module = format!("github.com/rhysd/actionlint/cmd/actionlint@v{ACTIONLINT}");
    go.args(["run", &module]);
    Ok(go)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_skipped_only_if_all_changes_belong_to_crates() {
        let filter = |paths: &str| affected_tests(paths.split_whitespace());
        assert_eq!(
            filter("crates/core/src/a.rs crates/core/src/b.rs").unwrap(),
            "rdeps(backlot-core) | package(xtask)"
        );
        assert_eq!(filter("crates/core/src/a.rs Cargo.lock"), None);
        assert_eq!(filter(""), None);
    }
}
