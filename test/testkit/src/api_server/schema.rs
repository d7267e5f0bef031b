//! Merge strategies for server-side apply: keyed lists, sets and atomic values.
//!
//! Invariant: fields without a declared strategy use the Kubernetes default. Maps merge by field
//! and lists are replaced.

use std::collections::BTreeMap;

use serde_json::Value;

/// The merge schema of one value and its children.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Node {
    fields: BTreeMap<String, Node>,
    entries: Option<Box<Node>>,
    items: Option<Box<Node>>,
    /// How server-side apply merges this value.
    pub(crate) rule: Rule,
    /// Whether the field exists in every object of the kind, so setting a child does not add it.
    pub(crate) always: bool,
}

/// How a value merges.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Rule {
    /// Maps merge by field and lists are replaced.
    #[default]
    Natural,
    /// The whole value is replaced.
    Atomic,
    /// A list without duplicates, merged by value.
    Set,
    /// A list of maps, merged by these keys.
    Keyed(Vec<Key>),
}

/// A key field of a keyed list, with its default value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Key {
    pub(crate) name: String,
    pub(crate) default: Option<Value>,
}

static UNKNOWN: Node = Node {
    fields: BTreeMap::new(),
    entries: None,
    items: None,
    rule: Rule::Natural,
    always: false,
};

impl Node {
    /// The node of a field or map entry.
    pub(crate) fn field(&self, name: &str) -> &Node {
        self.fields
            .get(name)
            .or(self.entries.as_deref())
            .unwrap_or(&UNKNOWN)
    }

    /// The node of a list's items.
    pub(crate) fn item(&self) -> &Node {
        self.items.as_deref().unwrap_or(&UNKNOWN)
    }

    /// The schema of a built-in kind.
    pub(crate) fn built_in(kind: &str) -> Node {
        let mut root = Node::default();
        for (_, path, rule) in LISTS.iter().filter(|(of, ..)| *of == "*" || *of == kind) {
            root.at(path).rule = parse_rule(rule);
        }
        for (_, path) in ALWAYS.iter().filter(|(of, _)| *of == "*" || *of == kind) {
            root.at(path).always = true;
        }
        if kind == "Pod" {
            for containers in [
                "spec.containers[]",
                "spec.initContainers[]",
                "spec.ephemeralContainers[]",
            ] {
                for (path, rule) in CONTAINER {
                    root.at(&format!("{containers}.{path}")).rule = parse_rule(rule);
                }
            }
        }
        root
    }

    /// The schema of a custom kind, as its definition states it.
    pub(crate) fn custom(schema: &Value) -> Node {
        let mut root = Node::from_openapi(schema);
        for (_, path, rule) in LISTS.iter().filter(|(of, ..)| *of == "*") {
            root.at(path).rule = parse_rule(rule);
        }
        root.at("metadata").always = true;
        root
    }

    fn from_openapi(schema: &Value) -> Node {
        let mut node = Node::default();
        if let Some(properties) = schema["properties"].as_object() {
            node.fields = properties
                .iter()
                .map(|(name, value)| (name.clone(), Node::from_openapi(value)))
                .collect();
        }
        if schema["additionalProperties"].is_object() {
            node.entries = Some(Box::new(Node::from_openapi(
                &schema["additionalProperties"],
            )));
        }
        if schema["items"].is_object() {
            node.items = Some(Box::new(Node::from_openapi(&schema["items"])));
        }
        node.rule = match (
            schema["x-kubernetes-list-type"].as_str(),
            schema["x-kubernetes-map-type"].as_str(),
        ) {
            (_, Some("atomic")) | (Some("atomic"), _) => Rule::Atomic,
            (Some("set"), _) => Rule::Set,
            (Some("map"), _) => {
                let keys = schema["x-kubernetes-list-map-keys"]
                    .as_array()
                    .into_iter()
                    .flatten();
                let key = |name: &str| Key {
                    name: name.to_owned(),
                    default: schema["items"]["properties"][name].get("default").cloned(),
                };
                Rule::Keyed(keys.filter_map(Value::as_str).map(key).collect())
            }
            _ => Rule::Natural,
        };
        node
    }

    /// Returns the node at `path`, creating it if necessary.
    fn at(&mut self, path: &str) -> &mut Node {
        let mut node = self;
        for part in path.split('.') {
            let (name, lists) = (part.trim_end_matches("[]"), part.matches("[]").count());
            node = node.fields.entry(name.to_owned()).or_default();
            for _ in 0..lists {
                node = &mut **node.items.get_or_insert_default();
            }
        }
        node
    }
}

fn parse_rule(text: &str) -> Rule {
    match text {
        "atomic" => Rule::Atomic,
        "set" => Rule::Set,
        keys => Rule::Keyed(
            keys.split(',')
                .map(|key| Key {
                    name: key.to_owned(),
                    default: (key == "protocol").then(|| Value::String("TCP".to_owned())),
                })
                .collect(),
        ),
    }
}

/// Fields that are always present in the Go type of a kind. No manager owns their presence.
const ALWAYS: &[(&str, &str)] = &[
    ("*", "metadata"),
    ("*", "spec"),
    ("*", "status"),
    ("Pod", "spec.containers"),
    ("EndpointSlice", "endpoints"),
    ("EndpointSlice", "ports"),
    ("NetworkPolicy", "spec.podSelector"),
    ("PersistentVolumeClaim", "spec.resources"),
    ("Service", "status.loadBalancer"),
];

/// Merge strategies of Kubernetes 1.34: kind (`*` for all), path, and `atomic`, `set` or list keys.
const LISTS: &[(&str, &str, &str)] = &[
    ("*", "metadata.finalizers", "set"),
    ("*", "metadata.ownerReferences", "uid"),
    ("*", "metadata.ownerReferences[]", "atomic"),
    ("Pod", "spec.containers", "name"),
    ("Pod", "spec.initContainers", "name"),
    ("Pod", "spec.ephemeralContainers", "name"),
    ("Pod", "spec.volumes", "name"),
    ("Pod", "spec.volumes[].configMap.items", "atomic"),
    ("Pod", "spec.volumes[].secret.items", "atomic"),
    ("Pod", "spec.imagePullSecrets", "name"),
    ("Pod", "spec.imagePullSecrets[]", "atomic"),
    ("Pod", "spec.hostAliases", "ip"),
    ("Pod", "spec.nodeSelector", "atomic"),
    ("Pod", "spec.schedulingGates", "name"),
    ("Pod", "spec.resourceClaims", "name"),
    (
        "Pod",
        "spec.topologySpreadConstraints",
        "topologyKey,whenUnsatisfiable",
    ),
    (
        "Pod",
        "spec.topologySpreadConstraints[].labelSelector",
        "atomic",
    ),
    (
        "Pod",
        "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution",
        "atomic",
    ),
    ("Pod", "status.conditions", "type"),
    ("Pod", "status.podIPs", "ip"),
    ("Service", "spec.ports", "port,protocol"),
    ("Service", "spec.selector", "atomic"),
    ("Service", "status.conditions", "type"),
    ("PersistentVolumeClaim", "spec.selector", "atomic"),
    ("PersistentVolumeClaim", "spec.dataSource", "atomic"),
    ("PersistentVolumeClaim", "status.conditions", "type"),
    ("PersistentVolume", "spec.nodeAffinity.required", "atomic"),
    (
        "PersistentVolume",
        "spec.csi.nodePublishSecretRef",
        "atomic",
    ),
    ("ServiceAccount", "secrets", "name"),
    ("ServiceAccount", "imagePullSecrets", "atomic"),
    ("Node", "spec.podCIDRs", "set"),
    ("Node", "status.addresses", "type"),
    ("Node", "status.conditions", "type"),
    ("Namespace", "status.conditions", "type"),
    ("EndpointSlice", "endpoints[].addresses", "set"),
    ("Event", "involvedObject", "atomic"),
    ("PodDisruptionBudget", "spec.selector", "atomic"),
    ("PodDisruptionBudget", "status.conditions", "type"),
    ("NetworkPolicy", "spec.podSelector", "atomic"),
    ("StorageClass", "mountOptions", "atomic"),
    ("CustomResourceDefinition", "status.conditions", "type"),
];

/// Merge strategies for the fields of a container.
const CONTAINER: &[(&str, &str)] = &[
    ("ports", "containerPort,protocol"),
    ("env", "name"),
    ("env[].valueFrom.configMapKeyRef", "atomic"),
    ("env[].valueFrom.secretKeyRef", "atomic"),
    ("env[].valueFrom.fieldRef", "atomic"),
    ("env[].valueFrom.resourceFieldRef", "atomic"),
    ("volumeMounts", "mountPath"),
    ("volumeDevices", "devicePath"),
    ("resources.claims", "name"),
];
