//! Command-line arguments of `cargo xtask cluster`.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};

use crate::programs::control_plane::Options;

/// Manage the Kubernetes cluster for development and tests.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// Name of the cluster. Clusters with different names are independent.
    #[arg(long, env = "BACKLOT_CLUSTER", default_value = "dev", global = true)]
    pub(crate) name: String,
    /// The type of cluster to use.
    #[arg(long, env = "CLUSTER", default_value = "local", global = true)]
    pub(crate) provider: Provider,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The type of cluster that commands operate on.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Provider {
    /// A cluster that this program runs on the local host.
    Local,
    /// The existing cluster of the current kubeconfig context.
    Current,
    /// A kind cluster that uses the host's container engine.
    Kind,
}

/// The subcommands of `cargo xtask cluster`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Commands whose implementation depends on the provider.
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Install and build the programs of the local cluster without starting it.
    Prepare(Options),
    /// Print the shell commands that set KUBECONFIG and PATH for the cluster.
    Env,
    /// Run kubectl on the cluster.
    #[command(disable_help_flag = true)]
    Kubectl {
        /// Arguments to pass to kubectl.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Connect two local clusters, so that pods reach the other cluster's API server and node ports
    /// with a round-trip time of 30 ms.
    Peer {
        /// The other cluster.
        other: String,
    },
    /// Drop all traffic between two local clusters until `peer` is run again.
    Cut {
        /// The other cluster.
        other: String,
    },
    /// Run the storage driver's tests, which include the CSI project's conformance suite.
    CsiSanity,
    /// Test the local cluster implementation, using temporary clusters.
    Selftest,
}

/// Commands whose implementation depends on the provider.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Build and start the cluster, or restart its stopped components.
    Up(Options),
    /// Remove the cluster and all its data.
    Down,
    /// Show the state of all components and nodes. Fails if any is unhealthy.
    Status,
    /// Import image archives (docker or OCI) into every node.
    LoadImage {
        /// The archives.
        #[arg(required = true)]
        archives: Vec<PathBuf>,
    },
    /// Simulate a power failure: kill all processes of a node and disconnect it.
    KillNode {
        /// The node.
        node: String,
    },
    /// Start a killed node again.
    RestoreNode {
        /// The node.
        node: String,
    },
    /// Disconnect a node from the network. Its processes keep running.
    Partition {
        /// The node.
        node: String,
    },
    /// Drop traffic from a node to pods on other nodes. Incoming traffic still arrives.
    Mute {
        /// The node.
        node: String,
    },
    /// Reconnect a node after `partition` or `mute`.
    Heal {
        /// The node.
        node: String,
    },
    /// Suspend the API server's process, so that it stops responding.
    PauseApi,
    /// Resume the API server after `pause-api`.
    ResumeApi,
}
