//! Command-line settings, which the Helm chart provides. The hub uses the namespace of its pod.

use std::path::PathBuf;

use clap::Args;

/// Settings of the hub.
#[derive(Args, Clone, Debug, Default)]
pub struct Settings {
    /// Site name of the hub's own Kubernetes cluster. If omitted, the hub does not manage it.
    #[arg(long)]
    pub local_site: Option<String>,
    /// Directory of credential plugins. The hub runs no programs outside it.
    #[arg(long, default_value = "/plugins")]
    pub plugins: PathBuf,
    /// Namespace whose ClusterProfiles are registered as sites (managed Kubernetes clusters).
    #[arg(long, requires = "clusterprofile_provider_file")]
    pub clusterprofile_namespace: Option<String>,
    /// File that maps ClusterProfile access providers to credential plugins (KEP-4322). It is read
    /// on every connection attempt.
    #[arg(long)]
    pub clusterprofile_provider_file: Option<PathBuf>,
    /// Serve the web UI.
    #[arg(long)]
    pub page: bool,
}
