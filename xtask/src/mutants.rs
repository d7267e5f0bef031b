//! `cargo xtask mutants`: breaks one election rule at a time and expects a test to fail for each.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context as _, Result, ensure};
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

/// Tests every mutant in a copy of the crate.
///
/// # Errors
///
/// Fails if a mutant cannot be applied, does not compile or survives.
pub fn run() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let list = fs::read_to_string(root.join(CRATE).join("tests/mutants.yaml"))?;
    let mutants: Vec<Mutant> = serde_norway::from_str(&list)?;
    let copy = tempfile::tempdir()?;
    workspace_of_one(&root, copy.path())?;
    let mut living = vec![];
    for mutant in &mutants {
        let file = copy.path().join(CRATE).join("src").join(&mutant.file);
        let source = fs::read_to_string(&file)?;
        let places = source.matches(&mutant.find).count();
        ensure!(
            places == 1,
            "{}: its text is {places} times in {}; correct tests/mutants.yaml",
            mutant.name,
            mutant.file
        );
        fs::write(&file, source.replace(&mutant.find, &mutant.replace))?;
        let built = test(copy.path(), &["--no-run"])?;
        let why = String::from_utf8_lossy(&built.stderr);
        ensure!(
            built.status.success(),
            "{}: does not compile\n{why}",
            mutant.name
        );
        let lives = test(copy.path(), &[])?.status.success();
        println!(
            "{} {}",
            if lives { "SURVIVED" } else { "detected" },
            mutant.name
        );
        fs::write(&file, source)?;
        if lives {
            living.push(mutant.name.as_str());
        }
    }
    ensure!(
        living.is_empty(),
        "surviving mutants: {}",
        living.join("; ")
    );
    println!("all {} mutants were detected", mutants.len());
    Ok(())
}

/// Creates a workspace with only the election crate and the same dependency versions.
fn workspace_of_one(root: &Path, copy: &Path) -> Result<()> {
    let manifest = fs::read_to_string(root.join("Cargo.toml"))?;
    let is_ours = |line: &&str| line.starts_with("backlot-") && line.contains("path = ");
    let lines = manifest.lines().filter(|line| !is_ours(line));
    let alone = |line: &str| match line.strip_prefix("members = ") {
        Some(_) => format!("members = [\"{CRATE}\"]"),
        None => line.to_owned(),
    };
    let lines = lines.map(alone);
    fs::write(
        copy.join("Cargo.toml"),
        lines.collect::<Vec<_>>().join("\n"),
    )?;
    for file in ["Cargo.lock", "rust-toolchain.toml"] {
        fs::copy(root.join(file), copy.join(file))?;
    }
    fs::create_dir_all(copy.join("crates"))?;
    let copied = Command::new("cp")
        .arg("-r")
        .args([root.join(CRATE), copy.join("crates")])
        .status()?;
    ensure!(copied.success(), "cannot copy {CRATE}");
    Ok(())
}

/// Runs the fast test targets and returns their output.
fn test(copy: &Path, arguments: &[&str]) -> Result<Output> {
    let tests = ["--lib", "--test", "rules", "--test", "simulation"];
    let output = crate::cargo::cargo()
        .args(["test", "--quiet"])
        .args(tests)
        .args(arguments)
        .env(
            "CARGO_TARGET_DIR",
            concat!(env!("CARGO_MANIFEST_DIR"), "/../target/mutants"),
        )
        .current_dir(copy)
        .output();
    output.context("start cargo")
}
