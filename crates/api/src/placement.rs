//! Scheduling constraints for member pods.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Scheduling constraints. Members always prefer different nodes and zones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// Labels that a node must have to run a member. A member is moved to a new volume if no
    /// matching node can access its current one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "crate::schema::labels")]
    pub node_selector: BTreeMap<String, String>,
    /// Tolerations of the member pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::tolerations")]
    pub tolerations: Vec<Toleration>,
    /// Makes anti-affinity within a component mandatory. Nodes allows one member per node. Zones
    /// also limits the skew between zones to 1. Pods that cannot comply stay Pending. By default
    /// spreading is only preferred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
    /// Node label that identifies the zone or rack. It is used for spreading, and its value is
    /// passed to the engine. Defaults to `topology.kubernetes.io/zone`. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub zone_label: Option<String>,
    /// Name of the PriorityClass of the member pods. Defaults to the installation's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// Name of a custom scheduler for the member pods, such as a storage-aware scheduler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub scheduler_name: Option<String>,
}

/// Scheduling constraints for one component. Each field that is set replaces the same field of
/// `spec.placement`. All components use the same `zoneLabel`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComponentPlacement {
    /// Labels that a node must have to run a member. An empty map removes the selector of
    /// `spec.placement`. A member is moved to a new volume if no matching node can access its
    /// current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::labels")]
    pub node_selector: Option<BTreeMap<String, String>>,
    /// Tolerations of the member pods. An empty list removes those of `spec.placement`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::tolerations")]
    pub tolerations: Option<Vec<Toleration>>,
    /// Makes anti-affinity mandatory, across Nodes or Zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
    /// Name of the PriorityClass of the member pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// Name of a custom scheduler for the member pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub scheduler_name: Option<String>,
}

impl ComponentPlacement {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns `base` with the fields that this component sets.
    pub fn applied_to(&self, base: Placement) -> Placement {
        let own = self.clone();
        Placement {
            node_selector: own.node_selector.unwrap_or(base.node_selector),
            tolerations: own.tolerations.unwrap_or(base.tolerations),
            spread: own.spread.or(base.spread),
            zone_label: base.zone_label,
            priority_class_name: own.priority_class_name.or(base.priority_class_name),
            scheduler_name: own.scheduler_name.or(base.scheduler_name),
        }
    }
}

/// Failure domain across which members must be spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Spread {
    /// At most one member per node.
    Nodes,
    /// At most one member per node, and a maximum skew of 1 between zones.
    Zones,
}

impl Placement {
    /// The configured or default node label that identifies the zone.
    pub fn zone_label(&self) -> &str {
        self.zone_label
            .as_deref()
            .unwrap_or("topology.kubernetes.io/zone")
    }
}
