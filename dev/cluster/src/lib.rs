//! Manages the Kubernetes cluster for development and tests (`cargo xtask cluster`).
//!
//! By default, this crate runs a three-node cluster on the local host. `CLUSTER=current` selects
//! the current kubeconfig context, and `CLUSTER=kind` selects a kind cluster. A command that the
//! provider does not support fails with an explanation.
//!
//! # Examples
//!
//! ```no_run
//! use backlot_dev_cluster::{Layout, Options, down, up};
//!
//! let layout = Layout::new("example")?;
//! up(&layout, Options::default())?;
//! println!("{}", layout.kubeconfig().display());
//! down(&layout)?;
//! # Ok::<(), anyhow::Error>(())
//! ```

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

/// Runs a command on the selected cluster.
///
/// # Errors
/// The cluster name is invalid, or the command fails or is unsupported by the provider.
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
            // Use `exec`, so that kubectl handles signals, the terminal and the exit code itself.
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
            bail!("the self-test supports only the local cluster: unset CLUSTER")
        }
    }
}

fn csi_sanity() -> Result<()> {
    requirements::check()?;
    packages::ensure_for("cluster")?;
    let mut go = std::process::Command::new("go");
    go.current_dir(checkout().join("dev/csi"))
        .args(["test", "-count=1", "-v", "./..."]);
    process::run_attached(&mut go).context("the storage driver failed its tests")
}
