//! Where volumes lie. One on a node's own disk is lost with that node; a node is gone for good when its
//! object was deleted or an administrator says so. Silence proves nothing.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
};

/// Taint by which an administrator says that a node does not come back (KEP-2268).
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// How storage drivers name the label of a single node, after their own domain. Others are labels of zones,
/// whose nodes may all be away while their volumes are well.
const NAMES_OF_NODES: [&str; 4] = ["hostname", "node", "nodename", "node-name"];

/// Selectors of the nodes that may have a volume, by label; `None` when it does not lie on a single node.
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
        label.operator == "In" && NAMES_OF_NODES.contains(&name)
    };
    labels.iter().any(names_a_node).then(|| by_labels(term))?
}

/// Selectors of the nodes that can have a volume and also have `labels`; `None` when any node can, or that cannot be told.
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

/// As the API server takes it in `labelSelector`.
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

/// Whether an administrator says that the node is gone for good.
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
    fn only_the_disk_of_a_single_node_is_lost_with_it() {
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
