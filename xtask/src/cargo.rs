//! Starts Cargo for all `xtask` commands.

use std::env;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use backlot_e2e::profile::checkout;

/// Returns a Cargo command in the checkout, without the variables that `cargo run` sets.
///
/// Build scripts such as that of `ring` track those variables. Inheriting them would cause a
/// rebuild, and another one at the user's next Cargo command.
pub fn cargo() -> Command {
    command(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Like [`cargo`], for a program that starts Cargo itself.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut cargo = Command::new(program);
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    cargo.current_dir(checkout());
    cargo
}

/// Builds `backlot`, which tests and demos find beside this program.
///
/// # Errors
///
/// Fails if the build fails.
pub fn build_command_line() -> anyhow::Result<()> {
    backlot_dev_cluster::process::run_attached(
        cargo().args(["build", "--quiet", "--locked", "--bin", "backlot"]),
    )
}

/// Builds every binary and every test.
///
/// # Errors
///
/// Fails if the build fails.
pub fn build_tests() -> anyhow::Result<()> {
    backlot_dev_cluster::process::run_attached(
        cargo().args(["build", "--locked", "--bins", "--tests"]),
    )
}

/// Path of this program. Unlike `current_exe`, it stays valid after Cargo has replaced the file.
///
/// # Errors
///
/// Fails if the path of the current executable is unknown.
pub fn xtask() -> anyhow::Result<PathBuf> {
    Ok(env::current_exe()?.with_file_name("xtask"))
}
