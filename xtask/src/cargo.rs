//! The one way in which these commands start cargo.

use std::env;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use backlot_e2e::profile::checkout;

/// cargo in the checkout, as if a person had started it.
///
/// `cargo run` describes this package in the environment. Build scripts watch those variables, that of `ring` for
/// one: handed on, they would have everything above it compiled anew, and once more by the next command of a person.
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
pub fn build_command_line() -> anyhow::Result<()> {
    backlot_dev_cluster::process::passed_through(
        cargo().args(["build", "--quiet", "--locked", "--bin", "backlot"]),
    )
}

/// Builds every binary and every test.
pub fn build_tests() -> anyhow::Result<()> {
    backlot_dev_cluster::process::passed_through(
        cargo().args(["build", "--locked", "--bins", "--tests"]),
    )
}

/// Path of this program. Unlike `current_exe`, it stays valid after Cargo has replaced the file.
pub fn xtask() -> anyhow::Result<PathBuf> {
    Ok(env::current_exe()?.with_file_name("xtask"))
}
