//! The `NetworkPolicy` for members. Applications can reach the client ports, and pods in the same
//! namespace the admin and metrics ports. The operator and backup pods can reach the agent port.
//! Members can reach all ports. Many engines allow any connection to a peer port to modify data.

use backlot_api::labels::{CLUSTER_UID, MOVER, NAME};
use backlot_standard::layout::{AGENT_PORT, LINK_PORT, METRICS_PORT};
use backlot_standard::manifest::{Port, PortPurpose};
use serde_json::{Value, json};

use super::{Kind, Object, meta};
use crate::model::snapshot::OperatorFacts;
use crate::planning::desired::Desired;

/// Value of the label `app.kubernetes.io/name` of the operator's own pods.
const OPERATOR: &str = "backlot-operator";

/// Builds the network policy of a Database. Network plugins without policy support ignore it.
pub fn network_policy(desired: &Desired, operator: &OperatorFacts) -> Object {
    let members = json!({"matchLabels": {CLUSTER_UID: desired.cluster_uid}});
    let is_open = |port: &&Port| port.purpose == PortPurpose::Client;
    // A metrics port has no authentication, and each scrape costs the member memory (ADR 88). With
    // a monitor, the agent serves the metrics and requires the monitor's certificate.
    let is_internal = |port: &&Port| {
        port.purpose == PortPurpose::Admin
            || port.purpose == PortPurpose::Metrics && operator.monitor.is_none()
    };
    let entry = |port: &Port| json!({"port": port.port, "protocol": port.protocol});
    let ports = || desired.manifest.ports.iter();
    let internal: Vec<Value> = ports().filter(is_internal).map(entry).collect();
    let open: Vec<Value> = ports()
        .filter(is_open)
        .map(entry)
        .chain(
            operator
                .monitor
                .iter()
                .map(|_| json!({"port": METRICS_PORT, "protocol": "TCP"})),
        )
        // Agents listen on this port only while linked, and require the link's key.
        .chain(
            desired
                .manifest
                .link()
                .map(|_| json!({"port": LINK_PORT, "protocol": "TCP"})),
        )
        .collect();
    // To Kubernetes an empty list of ports means every port.
    let to_open = (!open.is_empty()).then(|| json!({"ports": open}));
    let from_namespace =
        (!internal.is_empty()).then(|| json!({"from": [{"podSelector": {}}], "ports": internal}));
    let between_members = json!({"from": [{"podSelector": members}]});
    let from_operator = json!({
        "from": [{
            "namespaceSelector": {
                "matchLabels": {"kubernetes.io/metadata.name": operator.namespace},
            },
            "podSelector": {"matchExpressions": [{"key": NAME, "operator": "In", "values": [OPERATOR, MOVER]}]},
        }],
        "ports": [{"port": AGENT_PORT, "protocol": "TCP"}],
    });
    let ingress: Vec<Value> = to_open
        .into_iter()
        .chain(from_namespace)
        .chain([between_members, from_operator])
        .collect();
    Object::new(
        Kind::Policy,
        &desired.name,
        json!({
            "metadata": meta(desired),
            "spec": {
                "podSelector": members,
                "policyTypes": ["Ingress"],
                "ingress": ingress,
            },
        }),
    )
}
