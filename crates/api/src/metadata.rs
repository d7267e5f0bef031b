//! Labels and annotations that are added to the objects Backlot creates.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Additional labels and annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// Labels to add.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "crate::schema::labels")]
    pub labels: BTreeMap<String, String>,
    /// Annotations to add. Keys must be listed in the chart value `allow.metadataKeys`. In
    /// `podMetadata`, this applies only to reserved keys, such as those of network plugins.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "crate::schema::annotations")]
    pub annotations: BTreeMap<String, String>,
}

impl Metadata {
    /// Whether there are no labels and no annotations.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.annotations.is_empty()
    }

    /// Adds the entries of `other`, which take precedence.
    pub fn merge(&mut self, other: &Self) {
        self.labels.extend(other.labels.clone());
        self.annotations.extend(other.annotations.clone());
    }
}

/// Labels and annotations, by the kind of object that receives them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InheritedMetadata {
    /// Labels and annotations for objects of every kind.
    #[serde(flatten)]
    pub common: Metadata,
    /// Annotations for persistent volume claims only. Keys must be listed in allow.metadataKeys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "crate::schema::annotations")]
    pub volume_claim_annotations: BTreeMap<String, String>,
    /// Annotations for Services only. Keys must be listed in allow.metadataKeys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "crate::schema::annotations")]
    pub service_annotations: BTreeMap<String, String>,
}

impl InheritedMetadata {
    /// Whether no labels or annotations are configured.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the labels and annotations for an object of this Kubernetes kind.
    pub fn for_kind(&self, kind: &str) -> Metadata {
        let mut metadata = self.common.clone();
        metadata.annotations.extend(match kind {
            "PersistentVolumeClaim" => self.volume_claim_annotations.clone(),
            "Service" => self.service_annotations.clone(),
            _ => BTreeMap::new(),
        });
        metadata
    }
}
