//! `cargo xtask mutants`: breaks one election rule at a time and expects a test to fail for each.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::capture;
use backlot_e2e::profile::checkout;
use serde::Deserialize;

const CRATE: &str = "crates/election";

/// A mutation test case: a text replacement in a source file that breaks one election rule.
#[derive(Deserialize)]
struct Mutant {
    name: String,
    file: String,
    find: String,
    replace: String,
}

impl Mutant {
    fn all() -> Result<Vec<Self>> {
        let list = fs::read_to_string(checkout().join(CRATE).join("tests/mutants.yaml"))?;
        Ok(serde_norway::from_str(&list)?)
    }

    fn path(&self, workspace: &Path) -> PathBuf {
        workspace.join(CRATE).join("src").join(&self.file)
    }

    /// Returns the mutated `source`.
    fn apply(&self, source: &str) -> Result<String> {
        let count = source.matches(&self.find).count();
        ensure!(
            count == 1,
            "{}: its text occurs {count} times in {}; correct tests/mutants.yaml",
            self.name,
            self.file
        );
        Ok(source.replace(&self.find, &self.replace))
    }
}

/// Tests every mutant in a copy of the workspace.
///
/// # Errors
///
/// Fails if the unchanged tests fail, or if a mutant cannot be applied, does not compile or survives.
pub fn run() -> Result<()> {
    let mutants = Mutant::all()?;
    let copy = tempfile::tempdir()?;
    copy_workspace(copy.path())?;
    ensure!(
        tests_pass(copy.path())?,
        "the election tests fail without a mutation; run `cargo test -p backlot-election`"
    );
    let mut survivors = vec![];
    for mutant in &mutants {
        let file = mutant.path(copy.path());
        let source = fs::read_to_string(&file)?;
        fs::write(&file, mutant.apply(&source)?)?;
        if tests_pass(copy.path()).context(mutant.name.clone())? {
            println!("SURVIVED {}", mutant.name);
            survivors.push(mutant.name.as_str());
        } else {
            println!("detected {}", mutant.name);
        }
        fs::write(&file, source)?;
    }
    ensure!(
        survivors.is_empty(),
        "surviving mutants: {}",
        survivors.join("; ")
    );
    println!("all {} mutants were detected", mutants.len());
    Ok(())
}

/// Copies the checkout without its history and build output.
fn copy_workspace(copy: &Path) -> Result<()> {
    let mut cp = Command::new("cp");
    cp.arg("-R");
    for entry in fs::read_dir(checkout())? {
        let entry = entry?;
        if entry.file_name() != ".git" && entry.file_name() != "target" {
            cp.arg(entry.path());
        }
    }
    capture(cp.arg(copy)).map(drop)
}

/// Whether the fast tests pass. A compile error is an error, so that it does not count as detection.
fn tests_pass(copy: &Path) -> Result<bool> {
    capture(test_command(copy).arg("--no-run")).context("the tests do not compile")?;
    let output = test_command(copy).output().context("cannot start cargo")?;
    Ok(output.status.success())
}

fn test_command(copy: &Path) -> Command {
    let mut cargo = crate::cargo::cargo();
    cargo.args(["test", "--quiet", "--package", "backlot-election"]);
    cargo.args(["--lib", "--test", "rules", "--test", "simulation"]);
    cargo.env("CARGO_TARGET_DIR", checkout().join("target/mutants"));
    cargo.current_dir(copy);
    cargo
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_applies_to_the_current_source() {
        for mutant in Mutant::all().unwrap() {
            let source = fs::read_to_string(mutant.path(&checkout())).unwrap();
            mutant.apply(&source).unwrap();
        }
    }
}
