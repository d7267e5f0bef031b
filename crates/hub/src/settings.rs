//! What the chart tells the hub. Its namespace is that of its pod.

use std::path::PathBuf;

use clap::Args;

/// Settings of the hub.
#[derive(Args, Clone, Debug, Default)]
pub struct Settings {
    /// Name under which its own cluster is a site; it is none when absent.
    #[arg(long)]
    pub local_site: Option<String>,
    /// Folder with the only programs that it runs for credentials.
    #[arg(long, default_value = "/plugins")]
    pub plugins: PathBuf,
    /// Namespace whose ClusterProfiles are sites.
    #[arg(long, requires = "clusterprofile_provider_file")]
    pub clusterprofile_namespace: Option<String>,
    /// File that says which plugin serves which access provider of a ClusterProfile (KEP-4322); read at every connection.
    #[arg(long)]
    pub clusterprofile_provider_file: Option<PathBuf>,
    /// Serve the web page.
    #[arg(long)]
    pub page: bool,
}
