//! The one way in which these commands start cargo.

use std::env;
use std::process::Command;

use backlot_e2e::profile::checkout;

/// cargo in the checkout, as if a person had started it.
///
/// `cargo run` describes this package in the environment. Build scripts watch those variables, that of `ring` for
/// one: handed on, they would have everything above it compiled anew, and once more by the next command of a person.
pub fn cargo() -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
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
