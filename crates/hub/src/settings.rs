//! Command-line settings, which the Helm chart provides. The hub uses the namespace of its pod.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use http::Uri;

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
    /// A namespace in which sites run the operator. Repeat the flag if they use different ones.
    #[arg(long = "operator-namespace")]
    pub operator_namespaces: Vec<String>,
    /// Serve the console.
    #[arg(long)]
    pub console: bool,
    /// The source of the console's graphs.
    #[command(flatten)]
    pub prometheus: PrometheusSettings,
    /// Name of this replica's pod.
    #[arg(long, env = "BACKLOT_POD_NAME")]
    pub pod_name: String,
    /// Address at which other replicas reach this one. Defaults to the loopback address.
    #[arg(long, env = "BACKLOT_POD_IP")]
    pub pod_ip: Option<IpAddr>,
}

/// Settings of a console without a hub.
#[derive(Args, Clone, Debug)]
pub struct ConsoleSettings {
    /// A namespace whose Databases are listed. Can be repeated. Defaults to all namespaces.
    #[arg(long = "namespace")]
    pub namespaces: Vec<String>,
    /// Directory with the files tls.crt and tls.key, which are read again every minute. By default,
    /// the console generates a self-signed certificate when it starts.
    #[arg(long)]
    pub tls_directory: Option<PathBuf>,
    /// The source of graphs.
    #[command(flatten)]
    pub prometheus: PrometheusSettings,
}

/// The Prometheus server from which the console reads its graphs.
#[derive(Args, Clone, Debug, Default)]
pub struct PrometheusSettings {
    /// Base URL of the Prometheus HTTP API.
    #[arg(long)]
    pub prometheus_url: Option<Uri>,
    /// The label that contains the site name, if the server has the metrics of several sites.
    #[arg(long)]
    pub prometheus_site_label: Option<String>,
}
