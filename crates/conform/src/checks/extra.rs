//! What only one engine has: a test that the image's author brings along.
//!
//! It is a program of this machine, so it needs nothing in the image. Its arguments are the
//! members' containers, that of the leader first; `ENGINE` is the container engine, `NETWORK` the
//! members' network. It may do to them what it likes: they are deleted afterwards.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::member::leader_first;
use crate::claims::Claims;
use crate::kit::Kit;

/// Longest time of the program.
const LIMIT: Duration = Duration::from_mins(30);

/// Why there is nothing to run.
pub fn none(claims: &Claims) -> Option<&'static str> {
    claims.extra.is_none().then_some("no --extra was given")
}

/// Runs the program, whose words go where the kit's go.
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
        .current_dir(program.parent().context("a program lies in a folder")?)
        .stdin(Stdio::null())
        .spawn()
        .with_context(|| format!("cannot start {name}"))?;
    let ended = kit.wait("the extra test ends", LIMIT, || Ok(child.try_wait()?));
    if ended.is_err() {
        child.kill()?;
    }
    ensure!(ended?.success(), "{name} failed and said why above");
    kit.delete()
}
