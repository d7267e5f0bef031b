//! `DatabaseObject`: something within a Database, such as a topic or an extension.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Scalar;
use crate::database::DeletionPolicy;

/// An object in the type's own terms.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "DatabaseObject",
    plural = "databaseobjects",
    shortname = "dbobject",
    category = "backlot",
    namespaced,
    status = "DatabaseObjectStatus",
    derive = "PartialEq",
    doc = "Something within a Database, such as a topic. It is applied when its spec changes; what is changed by hand is shown.",
    printcolumn(name = "Database", type_ = "string", json_path = ".spec.database"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.database == oldSelf.database && self.kind == oldSelf.kind && (has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name))")
        .message("spec.database, spec.kind and spec.name are immutable. Create another DatabaseObject")
)]
pub struct DatabaseObjectSpec {
    /// Name of the Database, in the same namespace. Immutable.
    #[schemars(length(min = 1, max = 32))]
    pub database: String,
    /// What it is: kubectl backlot explain TYPE. Immutable.
    #[schemars(length(min = 1, max = 32))]
    pub kind: String,
    /// Name in the engine; when absent the resource's own. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub name: Option<String>,
    /// Its settings. Those that are not named stay as they are.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::settings")]
    pub config: BTreeMap<String, Scalar>,
    /// A new value applies the spec again, over what was changed by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub request_id: Option<String>,
    /// Retain leaves the object in the engine when this resource is deleted; Delete drops it, with its data.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// What the engine has said.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseObjectStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// What was applied last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<Applied>,
    /// Ready: the engine had it as declared when it was asked last.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// A spec that the engine has confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Applied {
    /// In which cluster.
    pub cluster_uid: String,
    /// To which object, by the engine's id; no other is dropped.
    pub id: String,
    /// Hash of `config` and `requestId`.
    pub digest: String,
}

impl DatabaseObject {
    /// Its name in the engine.
    pub fn engine_name(&self) -> String {
        self.spec.name.clone().unwrap_or_else(|| self.name_any())
    }
}
