//! Runs an engine-specific test supplied by the image's author.
//!
//! The program runs on the host, so it needs nothing in the image. Its arguments are the member
//! containers, leader first. `ENGINE` names the container engine and `NETWORK` the members'
//! network. The program may damage the members, because they are deleted afterwards.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::member::leader_first;
use crate::claims::Claims;
use crate::kit::Kit;

/// Ends a test program that hangs. The longest ones need more than half an hour if they share two
/// cores with another job.
const TIMEOUT: Duration = Duration::from_hours(1);

/// Returns the reason to skip the extra test, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    claims
        .extra
        .is_none()
        .then_some("no engine-specific test program was given with --extra")
}

/// Runs the test program with the conformance kit's stdout and stderr.
///
/// # Errors
///
/// Fails if the program cannot be started, fails or times out.
pub fn run(kit: &mut Kit) -> Result<()> {
    let program = kit.claims.extra.clone().unwrap_or_default();
    let name = program.display();
    let members = leader_first(kit);
    let (containers, network) = kit.world.machine(|machine| {
        let containers = members.iter().map(|member| machine.container(member));
        let containers = containers.map(|container| container.map(str::to_owned));
        (containers.collect::<Result<Vec<_>>>(), machine.run.clone())
    });
    let mut child = Command::new(&program)
        .args(containers?)
        .env("ENGINE", kit.engine.program())
        .env("NETWORK", network)
        .current_dir(
            program
                .parent()
                .context("the --extra path has no parent directory")?,
        )
        .stdin(Stdio::null())
        .spawn()
        .with_context(|| format!("cannot start the test program {name} given with --extra"))?;
    let exit_status = kit.wait("the test program given with --extra exits", TIMEOUT, || {
        Ok(child.try_wait()?)
    });
    if exit_status.is_err() {
        child.kill()?;
    }
    ensure!(
        exit_status?.success(),
        "the test program {name} failed. See its output above"
    );
    kit.delete()
}
