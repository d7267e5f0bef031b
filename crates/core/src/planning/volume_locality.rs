//! Node affinity of volumes. A node-local volume is lost with its node.
//!
//! A node counts as permanently lost only if its Node object is deleted or has the out-of-service
//! taint. An unreachable node does not count as lost.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
};

/// Taint with which an administrator declares that a node will not return (KEP-2268).
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// Label names, without the domain prefix, that storage drivers use to identify a single node.
/// Other labels denote zones, whose volumes can survive the loss of all nodes.
const NODE_LABEL_NAMES: [&str; 4] = ["hostname", "node", "nodename", "node-name"];

/// Label selectors for the nodes that can mount a node-local volume; `None` for other volumes.
pub fn selectors(volume: &PersistentVolume) -> Option<Vec<String>> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let terms = &affinity.required.as_ref()?.node_selector_terms;
    let selectors: Option<Vec<_>> = terms.iter().map(selector).collect();
    selectors.filter(|selectors| !selectors.is_empty())
}

fn selector(term: &NodeSelectorTerm) -> Option<String> {
    let labels = term.match_expressions.as_deref().unwrap_or_default();
    let names_a_node = |label: &NodeSelectorRequirement| {
        let name = label.key.rsplit('/').next().unwrap_or_default();
        label.operator == "In" && NODE_LABEL_NAMES.contains(&name)
    };
    labels.iter().any(names_a_node).then(|| by_labels(term))?
}

/// Label selectors for the nodes that can mount a volume and match `labels`. Returns `None` if the
/// volume has no node affinity, or if label selectors cannot express it.
pub fn selectors_with(volume: &PersistentVolume, labels: &str) -> Option<Vec<String>> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let terms = affinity.required.as_ref()?.node_selector_terms.iter();
    terms
        .map(|term| Some(format!("{},{labels}", by_labels(term)?)))
        .collect()
}

fn by_labels(term: &NodeSelectorTerm) -> Option<String> {
    let labels = term
        .match_expressions
        .as_ref()
        .filter(|it| term.match_fields.is_none() && !it.is_empty())?;
    let parts: Option<Vec<_>> = labels.iter().map(requirement).collect();
    parts.map(|parts| parts.join(","))
}

/// Formats a requirement in `labelSelector` syntax.
fn requirement(label: &NodeSelectorRequirement) -> Option<String> {
    let (key, values) = (&label.key, label.values.iter().flatten());
    let values = || values.cloned().collect::<Vec<_>>().join(",");
    match label.operator.as_str() {
        "In" => Some(format!("{key} in ({})", values())),
        "NotIn" => Some(format!("{key} notin ({})", values())),
        "Exists" => Some(key.clone()),
        "DoesNotExist" => Some(format!("!{key}")),
        _ => None,
    }
}

/// Whether an administrator has marked the node as permanently lost.
pub fn is_out_of_service(node: &Node) -> bool {
    let spec = node.spec.as_ref();
    let mut taints = spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.any(|taint| taint.key == OUT_OF_SERVICE)
}

/// A pod's node selector in the syntax of a list request.
pub fn label_selector(labels: &BTreeMap<String, String>) -> String {
    let terms = labels.iter().map(|(key, value)| format!("{key}={value}"));
    terms.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn selectors_of(terms: &Value) -> Option<Vec<String>> {
        let affinity = json!({"required": {"nodeSelectorTerms": terms}});
        let volume = json!({"spec": {"nodeAffinity": affinity}});
        selectors(&serde_json::from_value(volume).unwrap())
    }

    #[test]
    fn only_node_local_volumes_have_node_selectors() {
        let label = |key: &str, operator: &str, values: &[&str]| json!({"key": key, "operator": operator, "values": values});
        let host = label("kubernetes.io/hostname", "In", &["a"]);
        let zone = label("topology.kubernetes.io/zone", "In", &["z1", "z2"]);
        let own = label("topology.csi.example/node", "In", &["a"]);
        for (terms, expected) in [
            (
                json!([{"matchExpressions": [host]}]),
                Some(vec!["kubernetes.io/hostname in (a)"]),
            ),
            (json!([{"matchExpressions": [zone]}]), None),
            (
                json!([{"matchExpressions": [own, zone]}]),
                Some(vec![
                    "topology.csi.example/node in (a),topology.kubernetes.io/zone in (z1,z2)",
                ]),
            ),
            (
                json!([{"matchExpressions": [host]}, {"matchExpressions": [zone]}]),
                None,
            ),
            (
                json!([{"matchExpressions": [label("kubernetes.io/hostname", "NotIn", &["a"])]}]),
                None,
            ),
            (
                json!([{"matchExpressions": [host, label("cores", "Gt", &["4"])]}]),
                None,
            ),
            (json!([]), None),
        ] {
            let expected = expected.map(|all| all.into_iter().map(str::to_owned).collect());
            assert_eq!(selectors_of(&terms), expected, "{terms}");
        }
        assert_eq!(selectors(&PersistentVolume::default()), None);
    }
}
