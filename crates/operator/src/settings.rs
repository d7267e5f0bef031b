//! What the operator is told when it starts.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use backlot_core::model::platform::Platform;
use backlot_core::model::snapshot::ExposurePolicy;
use clap::Parser;

/// One operator for every database.
#[derive(Clone, Debug, Parser)]
#[command(name = "backlot-operator", version)]
pub struct Settings {
    /// Namespaces to look after, separated by commas; all of them when there is none.
    #[arg(long, env = "BACKLOT_NAMESPACES", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// Namespace in which the operator itself runs: its lease and inspection pods are there.
    #[arg(
        long,
        env = "BACKLOT_OPERATOR_NAMESPACE",
        default_value = "backlot-system"
    )]
    pub operator_namespace: String,
    /// Name of the operator's own pod.
    #[arg(long, env = "BACKLOT_POD_NAME", default_value = "backlot-operator")]
    pub pod_name: String,
    /// IP address of the operator's own pod, where other replicas ask whether it lives.
    #[arg(long, env = "BACKLOT_POD_IP", default_value = "127.0.0.1")]
    pub pod_ip: String,
    /// Image with the agent, for the init container of new pods.
    #[arg(long, env = "BACKLOT_AGENT_IMAGE")]
    pub agent_image: String,
    /// DNS domain of the Kubernetes cluster.
    #[arg(long, env = "BACKLOT_CLUSTER_DOMAIN", default_value = "cluster.local")]
    pub cluster_domain: String,
    /// Databases may ask for the nodes that run Kubernetes itself, by tolerating their taint.
    #[arg(long, env = "BACKLOT_CONTROL_PLANE")]
    pub control_plane: bool,
    /// How Databases may be reached from outside: the chart's value `exposure` as JSON.
    #[arg(long, env = "BACKLOT_EXPOSURE", default_value = "{}", value_parser = |text: &str| serde_json::from_str::<ExposurePolicy>(text))]
    pub exposure: ExposurePolicy,
    /// The chart values `podDefaults`, `imagePullSecrets` (names only), `inheritedMetadata` and `allow`, as one JSON object.
    #[arg(long, env = "BACKLOT_PLATFORM", default_value = "{}", value_parser = |text: &str| serde_json::from_str::<Platform>(text))]
    pub platform: Platform,
    /// Members serve metrics to who has the certificate in the Secret `backlot-monitor`, which is made if there is none.
    #[arg(long, env = "BACKLOT_MONITOR")]
    pub monitor: bool,
    /// Seconds that a member waits for a node which was deleted, or tainted `out-of-service`, with the
    /// member's volume, until another one takes its place elsewhere.
    #[arg(long, env = "BACKLOT_REPLACE_AFTER", default_value_t = 300)]
    pub replace_after: u32,
    /// Where /healthz, /readyz and /metrics are served.
    #[arg(long, env = "BACKLOT_LISTEN", default_value = "[::]:8080")]
    pub listen: SocketAddr,
    /// Databases worked on at the same time. Most of that time is spent waiting for answers.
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
    /// What is watched of each kind that lives in namespaces: every namespace (an empty name), or
    /// each that is named, once.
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
    fn no_namespace_is_every_one_and_a_list_is_each_once() {
        assert_eq!(scopes(""), [""]);
        assert_eq!(scopes("shop, bank,shop,"), ["bank", "shop"]);
    }
}
