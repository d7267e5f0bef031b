//! The operator's command-line flags and environment variables.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use backlot_core::model::platform::Platform;
use backlot_core::model::snapshot::ExposurePolicy;
use clap::Parser;

/// Kubernetes operator that manages Backlot Databases.
#[derive(Clone, Debug, Parser)]
#[command(name = "backlot-operator", version)]
pub struct Settings {
    /// Comma-separated namespaces to watch. Defaults to all namespaces.
    #[arg(long, env = "BACKLOT_NAMESPACES", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// Namespace of the operator, its Lease and its inspection pods.
    #[arg(
        long,
        env = "BACKLOT_OPERATOR_NAMESPACE",
        default_value = "backlot-system"
    )]
    pub operator_namespace: String,
    /// Name of the operator's own pod.
    #[arg(long, env = "BACKLOT_POD_NAME", default_value = "backlot-operator")]
    pub pod_name: String,
    /// IP address of the operator's pod. Other replicas use it to check that the leader is alive.
    #[arg(long, env = "BACKLOT_POD_IP", default_value = "127.0.0.1")]
    pub pod_ip: String,
    /// Container image that provides the Backlot agent. Used for the init container of new pods.
    #[arg(long, env = "BACKLOT_AGENT_IMAGE")]
    pub agent_image: String,
    /// DNS domain of the Kubernetes cluster.
    #[arg(long, env = "BACKLOT_CLUSTER_DOMAIN", default_value = "cluster.local")]
    pub cluster_domain: String,
    /// Allow Databases to run on control plane nodes by tolerating their taint.
    #[arg(long, env = "BACKLOT_CONTROL_PLANE")]
    pub control_plane: bool,
    /// Policy for external access to Databases: the chart value `exposure` as JSON.
    #[arg(long, env = "BACKLOT_EXPOSURE", default_value = "{}", value_parser = |text: &str| serde_json::from_str::<ExposurePolicy>(text))]
    pub exposure: ExposurePolicy,
    /// The chart values `podDefaults`, `imagePullSecrets` (names only), `inheritedMetadata` and
    /// `allow`, as one JSON object.
    #[arg(long, env = "BACKLOT_PLATFORM", default_value = "{}", value_parser = |text: &str| serde_json::from_str::<Platform>(text))]
    pub platform: Platform,
    /// Serve member metrics to clients that present the certificate in Secret `backlot-monitor`.
    /// The Secret is created if it is missing.
    #[arg(long, env = "BACKLOT_MONITOR")]
    pub monitor: bool,
    /// Seconds to wait before replacing a member whose local volume is on a node that was deleted
    /// or tainted `out-of-service`.
    #[arg(long, env = "BACKLOT_REPLACE_AFTER", default_value_t = 300)]
    pub replace_after: u32,
    /// Listen address for /healthz, /readyz and /metrics.
    #[arg(long, env = "BACKLOT_LISTEN", default_value = "[::]:8080")]
    pub listen: SocketAddr,
    /// Maximum number of Databases reconciled concurrently.
    #[arg(long, env = "BACKLOT_WORKERS", default_value_t = 64)]
    pub workers: usize,
    /// Log filter, e.g. info or `backlot_operator=debug`.
    #[arg(
        long,
        env = "BACKLOT_LOG",
        default_value = "info,kube_client=warn,tower=warn"
    )]
    pub log: String,
}

impl Settings {
    /// The distinct namespaces to watch, or one empty string for all namespaces.
    pub fn scopes(&self) -> BTreeSet<String> {
        let named = self.namespaces.iter().map(|name| name.trim().to_owned());
        let named: BTreeSet<_> = named.filter(|name| !name.is_empty()).collect();
        if named.is_empty() {
            BTreeSet::from([String::new()])
        } else {
            named
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scopes(namespaces: &str) -> Vec<String> {
        let arguments = ["backlot-operator", "--agent-image=a", "--namespaces"];
        let settings = Settings::try_parse_from(arguments.iter().chain([&namespaces])).unwrap();
        settings.scopes().into_iter().collect()
    }

    #[test]
    fn scopes_default_to_all_namespaces_and_are_deduplicated() {
        assert_eq!(scopes(""), [""]);
        assert_eq!(scopes("shop, bank,shop,"), ["bank", "shop"]);
    }
}
