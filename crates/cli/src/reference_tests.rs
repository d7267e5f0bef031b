//! Checks that `docs/reference/cli.md` matches the command-line help. `make generate` updates it.

use std::path::Path;
use std::{env, fs};

use clap::{Command, CommandFactory as _};

use crate::Arguments;

const INTRODUCTION: &str = "# Command-line reference

<!-- Generated from crates/cli by `make generate`. Do not edit. -->

This page lists the commands and flags of the `backlot` CLI. If the binary is installed as the
kubectl plugin `kubectl-backlot`, you can also run each command with `kubectl backlot`.
";

/// Renders one section for `command`, followed by the sections of its subcommands.
fn sections(command: &Command, name: &str) -> String {
    // A fixed width keeps the output independent of the terminal.
    let mut fixed = command.clone().term_width(100);
    // Only the long help lists kubectl's flags, which are the same for every command.
    let is_root = !name.contains(' ');
    let help = if is_root {
        fixed.render_long_help()
    } else {
        fixed.render_help()
    }
    .to_string();
    let lines: Vec<&str> = help.trim_end().lines().map(str::trim_end).collect();
    let mut text = format!("\n## {name}\n\n```text\n{}\n```\n", lines.join("\n"));
    for subcommand in command.get_subcommands() {
        if !subcommand.is_hide_set() {
            let full_name = format!("{name} {}", subcommand.get_name());
            text.push_str(&sections(subcommand, &full_name));
        }
    }
    text
}

#[test]
fn generated_cli_reference_is_current() {
    let mut command = Arguments::command().disable_help_subcommand(true);
    // Propagates global flags and full command names to the subcommands.
    command.build();
    let expected = format!("{INTRODUCTION}{}", sections(&command, "backlot"));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/cli.md");
    if env::var_os("UPDATE_GENERATED").is_some() {
        fs::write(&path, &expected).unwrap();
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|actual| actual == expected),
        "docs/reference/cli.md is stale. Run `make generate`."
    );
}
