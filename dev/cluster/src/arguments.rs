//! What is typed after `cargo xtask cluster`.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};

use crate::programs::control_plane::Options;

/// The cluster for development and tests.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// The cluster's name; clusters of different names share nothing.
    #[arg(long, env = "BACKLOT_CLUSTER", default_value = "dev", global = true)]
    pub(crate) name: String,
    /// Who provides the cluster.
    #[arg(long, env = "CLUSTER", default_value = "local", global = true)]
    pub(crate) provider: Provider,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Who provides the cluster.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Provider {
    /// This program, on this machine.
    Local,
    /// Somebody else: it is the one of the current kubeconfig.
    Current,
    /// kind, with the container engine of this machine.
    Kind,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// What every provider does in its own way, or refuses.
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Install and build the programs of the local cluster without starting it.
    Prepare(Options),
    /// Print the shell commands that set KUBECONFIG and PATH for the cluster.
    Env,
    /// Run kubectl on the cluster.
    #[command(disable_help_flag = true)]
    Kubectl {
        /// What kubectl is given.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Let pods of this local cluster and of another reach each other's API server and node ports, 30 ms there and back.
    Peer {
        /// The other cluster.
        other: String,
    },
    /// Lose all between the two, until the next peer.
    Cut {
        /// The other cluster.
        other: String,
    },
    /// Run the storage driver's tests, which include the CSI project's conformance suite.
    CsiSanity,
    /// Prove, on clusters of its own, that the local cluster keeps its promises.
    Selftest,
}

/// What to do with a cluster.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Build and start the cluster, or start what of it does not run.
    Up(Options),
    /// Remove the cluster and all its data.
    Down,
    /// Show what runs; fails when something does not.
    Status,
    /// Import image archives (docker or OCI) into every node.
    LoadImage {
        /// The archives.
        #[arg(required = true)]
        archives: Vec<PathBuf>,
    },
    /// Kill all processes of a node and cut its network, as a power cut would.
    KillNode {
        /// The node.
        node: String,
    },
    /// Start a killed node again.
    RestoreNode {
        /// The node.
        node: String,
    },
    /// Cut a node off from the network; its processes go on.
    Partition {
        /// The node.
        node: String,
    },
    /// Let what a node's pods send reach no other node; they hear the others still.
    Mute {
        /// The node.
        node: String,
    },
    /// Connect a node again.
    Heal {
        /// The node.
        node: String,
    },
    /// Stop the API server's process: it answers nobody.
    PauseApi,
    /// Let the API server go on.
    ResumeApi,
}
