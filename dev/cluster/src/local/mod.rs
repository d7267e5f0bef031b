//! Commands for the local cluster, which this crate runs on the host.

mod down;
mod faults;
pub mod peering;
mod readiness;
mod selftest;
mod status;
mod up;

use anyhow::Result;
use nix::sys::signal::Signal;

use crate::arguments::ClusterCommand;
use crate::layout::Layout;
use crate::programs::images;
use crate::progress::step;

pub use down::down;
pub use selftest::selftest;
pub use up::up;

/// Runs `command` on the local cluster.
///
/// # Errors
/// The command names an unknown node or fails.
pub fn run(layout: &Layout, command: ClusterCommand) -> Result<()> {
    match command {
        ClusterCommand::Up(options) => up(layout, options),
        ClusterCommand::Down => down(layout),
        ClusterCommand::Status => status::status(layout),
        ClusterCommand::LoadImage { archives } => archives.iter().try_for_each(|archive| {
            step(&format!("load {}", archive.display()), || {
                images::load(layout, archive)
            })
        }),
        ClusterCommand::KillNode { node } => faults::kill_node(&layout.node(&node)?),
        ClusterCommand::RestoreNode { node } => faults::restore_node(&layout.node(&node)?),
        ClusterCommand::Partition { node } => faults::partition(&layout.node(&node)?),
        ClusterCommand::Mute { node } => faults::mute(&layout.node(&node)?),
        ClusterCommand::Heal { node } => faults::heal(&layout.node(&node)?),
        ClusterCommand::PauseApi => faults::signal_api_server(layout, Signal::SIGSTOP),
        ClusterCommand::ResumeApi => faults::signal_api_server(layout, Signal::SIGCONT),
    }
}
