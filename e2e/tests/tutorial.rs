//! Executes `docs/tutorial.md` and checks the output that it shows.
//!
//! `sh` blocks are run in order. A `text` block must appear in the output of the preceding `sh`
//! block. A `yaml` block is saved to the file named in its first line.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::markdown::blocks;
use backlot_e2e::profile::checkout;

#[test]
fn tutorial_works_as_written() -> Result<()> {
    let text = fs::read_to_string(checkout().join("docs/tutorial.md"))?;
    let is_installed = |class: &str| text.contains(&format!("\n  className: {class}\n"));
    if !profiles()?
        .iter()
        .any(|profile| is_installed(&profile.class))
    {
        println!("skipped: the tutorial's class is not among the types under test");
        return Ok(());
    }
    let Some(fixture) = fixture("tutorial")? else {
        return Ok(());
    };
    let folder = std::env::temp_dir().join(&fixture.kubectl.namespace);
    fs::create_dir_all(&folder)?;
    let outcome = follow(&text, &folder, &fixture);
    fs::remove_dir_all(&folder)?;
    outcome?;
    fixture.clean_up()
}

fn follow(text: &str, folder: &Path, fixture: &Fixture) -> Result<()> {
    // The tutorial assumes a default namespace, so set one in a copy of the kubeconfig.
    let config = folder.join("kubeconfig");
    fs::copy(std::env::var("KUBECONFIG")?, &config)?;
    let choose = "kubectl config set-context --current --namespace";
    shell(&format!("{choose} {}", fixture.kubectl.namespace), folder)?;
    let mut printed = String::new();
    let mut typed = 0;
    for (language, block) in blocks(text) {
        match language {
            "sh" => {
                let start = Instant::now();
                printed = shell(block, folder)?;
                println!("{:>6.1} s  {}", start.elapsed().as_secs_f64(), block.trim());
                typed += 1;
            }
            "text" => compare(block, &printed)?,
            "yaml" => {
                let name = block
                    .lines()
                    .next()
                    .and_then(|line| line.strip_prefix("# "));
                fs::write(folder.join(name.context("a file without its name")?), block)?;
            }
            _ => {}
        }
    }
    ensure!(typed > 5, "only {typed} blocks of commands were found");
    Ok(())
}

/// Runs shell commands and returns their output.
fn shell(commands: &str, folder: &Path) -> Result<String> {
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", commands])
        .current_dir(folder)
        .env("KUBECONFIG", folder.join("kubeconfig"))
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!(
            "{}\nended with {}\n{printed}{stderr}",
            commands.trim(),
            output.status
        );
    }
    Ok(printed)
}

/// Fails unless every line that the tutorial shows was printed; ages, versions and which member
/// leads may differ.
fn compare(shown: &str, printed: &str) -> Result<()> {
    let lines: Vec<_> = printed.lines().map(words).collect();
    for line in shown.lines().filter(|line| !line.trim().is_empty()) {
        ensure!(
            lines.contains(&words(line)),
            "not printed: {line}\nbut:\n{printed}"
        );
    }
    Ok(())
}

fn words(line: &str) -> Vec<&str> {
    let is_number = |word: &str| word.chars().all(|c| c.is_ascii_digit());
    let is_measure = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_digit())
            && word
                .chars()
                .all(|c| c.is_ascii_digit() || ".dhms".contains(c))
    };
    let comparable = |word| match str::rsplit_once(word, '-') {
        // Object references such as `pod/orders-0` are compared exactly.
        Some((database, ordinal)) if is_number(ordinal) && !database.contains('/') => database,
        _ if is_measure(word) => "0",
        _ => word,
    };
    line.split_whitespace().map(comparable).collect()
}

#[test]
fn shown_output_is_compared_with_actual_output() {
    let printed = "NAME READY AGE\norders 3/3 52s\ncart 1/1 3d4h\n";
    assert!(compare("orders   3/3   2m", printed).is_ok());
    assert!(compare("orders   2/3   2m", printed).is_err());
    assert!(compare("orders orders-1", "orders orders-0").is_ok());
    assert!(compare("pod/orders-1", "pod/orders-0").is_err());
    let text = "Say:\n\n```sh\nls\n```\n\nand see\n\n```text\na\nb\n```\n";
    let found: Vec<_> = blocks(text).collect();
    assert_eq!(found, [("sh", "ls"), ("text", "a\nb")]);
}
