//! The cluster for development and tests: `cargo xtask cluster …`, or this program by itself.
//!
//! By default that is a three-node Kubernetes of our own on this machine. With `CLUSTER=current`
//! the commands use the cluster of the current kubeconfig, with `CLUSTER=kind` one that kind makes;
//! what these cannot do is refused with the reason.

mod arguments;
mod current;
mod files;
mod kind;
mod kubectl;
mod layout;
mod local;
mod machine;
pub mod packages;
pub mod process;
mod programs;
mod progress;

use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, Result, bail};

use arguments::{Command, Provider};
use machine::requirements;
use machine::slots::running;

pub use arguments::Arguments;
pub use layout::{CONTROL_PLANE, Layout, Node, cache, checkout};
pub use local::peering::{ROUND_TRIP, cut, cut_port, open_node_ports, peer, round_trip};
pub use local::{down, up};
pub use machine::requirements::check as check_requirements;
pub use programs::control_plane::Options;
pub use programs::images::{ctr, on_every_node};
pub use programs::parts::ControlPlaneParts;
pub use programs::sources::{client_programs, prepare_programs};

/// Runs a command on the cluster that `CLUSTER` chooses.
pub fn run(arguments: Arguments) -> Result<()> {
    let Arguments {
        name,
        provider,
        command,
    } = arguments;
    let layout = Layout::new(&name)?;
    let kubectl = || match provider {
        Provider::Local => Ok(layout.kubectl()),
        Provider::Current => current::kubectl(),
        Provider::Kind => kind::kubectl(&layout),
    };
    match (command, provider) {
        (Command::Cluster(command), Provider::Local) => local::run(&layout, command),
        (Command::Cluster(command), Provider::Current) => current::run(command),
        (Command::Cluster(command), Provider::Kind) => kind::run(&layout, command),
        (Command::Prepare(options), _) => prepare_programs(options),
        (Command::Env, _) => {
            print!("{}", kubectl()?.exports());
            Ok(())
        }
        (Command::Kubectl { arguments }, _) => {
            if let Provider::Local = provider {
                running(&layout)?;
            }
            // It becomes kubectl, so that signals, terminal and exit code are kubectl's own.
            Err(kubectl()?.command(arguments).exec()).context("start kubectl")
        }
        (Command::Peer { other }, _) => {
            let other = Layout::new(&other)?;
            peer(&layout, &other)?;
            println!("a round trip takes {:.1?}", round_trip(&layout, &other)?);
            Ok(())
        }
        (Command::Cut { other }, _) => cut(&layout, &Layout::new(&other)?),
        (Command::CsiSanity, _) => csi_sanity(),
        (Command::Selftest, Provider::Local) => local::selftest(),
        (Command::Selftest, Provider::Current | Provider::Kind) => {
            bail!("the self test is one of the local cluster: unset CLUSTER")
        }
    }
}

fn csi_sanity() -> Result<()> {
    requirements::check()?;
    packages::ensure_for("cluster")?;
    let mut go = std::process::Command::new("go");
    go.current_dir(checkout().join("dev/csi"))
        .args(["test", "-count=1", "-v", "./..."]);
    process::passed_through(&mut go).context("the storage driver failed its tests")
}
