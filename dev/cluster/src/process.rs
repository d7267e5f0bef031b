//! Runs child processes to completion. Errors include the command line and the tail of its output.
//!
//! Invariant: arguments never contain secrets, so command lines are safe to display.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use anyhow::{Context as _, Result, bail};

/// Lines of output that an error shows.
const TAIL_LINES: usize = 30;

/// Directories searched in addition to `PATH`: system tools, container engines and CNI plugins.
const EXTRA_SEARCH_PATHS: [&str; 7] = [
    "/usr/sbin",
    "/sbin",
    "/usr/lib/podman",
    "/usr/libexec/podman",
    "/usr/lib/cni",
    "/opt/cni/bin",
    "/usr/libexec/cni",
];

/// Runs `program` and returns what it wrote to standard output.
///
/// # Errors
/// The program cannot be started or exits unsuccessfully.
pub fn run<A: AsRef<OsStr>>(
    program: impl AsRef<OsStr>,
    arguments: impl IntoIterator<Item = A>,
) -> Result<String> {
    capture(Command::new(program).args(arguments))
}

/// Runs `command` and returns what it wrote to standard output.
///
/// # Errors
/// The command cannot be started or exits unsuccessfully.
pub fn capture(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| spawn_error(command))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let stdout = text(&output.stdout);
    check(command, output.status, || {
        stdout.clone() + &text(&output.stderr)
    })?;
    Ok(stdout)
}

/// Runs `command` and writes all of its output to the file `log`.
///
/// # Errors
/// The log cannot be created, or the command fails. The error includes the tail of the log.
pub fn logged(command: &mut Command, log: &Path) -> Result<()> {
    let file = File::create(log).with_context(|| format!("create {}", log.display()))?;
    let status = command
        .stdout(file.try_clone()?)
        .stderr(file)
        .status()
        .with_context(|| spawn_error(command))?;
    check(command, status, || {
        fs::read_to_string(log).unwrap_or_default()
    })
    .with_context(|| format!("see {}", log.display()))
}

/// Runs `command` with the standard input, output and error of this process.
///
/// # Errors
/// The command cannot be started or exits unsuccessfully.
pub fn run_attached(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| spawn_error(command))?;
    check(command, status, String::new)
}

/// Whether `program` is installed.
pub fn exists(program: &str) -> bool {
    find(program).is_some()
}

/// Returns the path of `program`, if it is installed.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(EXTRA_SEARCH_PATHS.map(PathBuf::from))
        .map(|folder| folder.join(program))
        .find(|file| file.is_file())
}

fn check(command: &Command, status: ExitStatus, output: impl FnOnce() -> String) -> Result<()> {
    if status.success() {
        return Ok(());
    }
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(OsStr::to_string_lossy).collect();
    let output = output();
    let lines: Vec<&str> = output.trim_end().lines().collect();
    let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
    bail!(
        "{} ended with {status}\n{}",
        words.join(" "),
        tail.join("\n")
    )
}

fn spawn_error(command: &Command) -> String {
    format!("cannot start {}", command.get_program().display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_includes_the_command_and_the_tail_of_its_output() {
        let script = "seq 100; echo why >&2; exit 3";
        let error = run("sh", ["-c", script]).unwrap_err().to_string();
        assert!(error.starts_with("sh -c seq 100"), "{error}");
        assert!(error.contains("status: 3\n72\n73\n"), "{error}");
        assert!(error.ends_with("100\nwhy"), "{error}");
    }
}
