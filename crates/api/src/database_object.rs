//! `DatabaseObject`: an object inside a Database, such as a topic or an extension.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Scalar;
use crate::database::DeletionPolicy;

/// Desired state of an object in the engine.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "DatabaseObject",
    plural = "databaseobjects",
    shortname = "dbobject",
    category = "backlot",
    namespaced,
    status = "DatabaseObjectStatus",
    derive = "PartialEq",
    doc = "DatabaseObject is an object inside a Database, such as a topic. The operator applies \
           it when its spec changes. Manual changes in the engine are reported as drift and are \
           not reverted.",
    selectable = ".spec.databaseName",
    printcolumn(name = "Database", type_ = "string", json_path = ".spec.databaseName"),
    printcolumn(name = "Type", type_ = "string", json_path = ".spec.type"),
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
    validation = Rule::new("self.databaseName == oldSelf.databaseName && self.type == oldSelf.type && (has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name))")
        .message("spec.databaseName, spec.type and spec.name are immutable. Create another DatabaseObject")
)]
pub struct DatabaseObjectSpec {
    /// Name of the Database in the same namespace. Immutable.
    #[schemars(length(min = 1, max = 32))]
    pub database_name: String,
    /// Type of the object, for example `topic`. `kubectl backlot explain CLASS` lists the supported
    /// types. Immutable.
    #[schemars(length(min = 1, max = 32))]
    #[serde(rename = "type")]
    pub type_: String,
    /// Name of the object in the engine. Defaults to `metadata.name`. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub name: Option<String>,
    /// Settings of the object. Some changes, such as a shorter retention, delete data. Settings
    /// that are not listed keep their current values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "crate::schema::settings")]
    pub config: BTreeMap<String, Scalar>,
    /// Set a new value to apply the spec again. This overwrites manual changes to the settings in
    /// `config`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub request_id: Option<String>,
    /// With `Delete`, deleting this resource drops the object and its data. With `Retain`, the
    /// object stays in the engine. Defaults to `Retain`.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// Observed state of a DatabaseObject.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseObjectStatus {
    /// The `metadata.generation` that this status was computed from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Identifies the version of the spec that was last applied to the engine. For internal use by
    /// the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<Applied>,
    /// `Ready` is true if the object in the engine matched the spec at the last check.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// Identifies the version of the spec that was last applied to the engine. For internal use by the
/// operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Applied {
    /// The Database's `status.clusterUid` when the spec was applied.
    pub cluster_uid: String,
    /// The engine's identifier of the object. An object with a different identifier is never
    /// dropped.
    pub id: String,
    /// Hash of `spec.config` and `spec.requestId`.
    pub digest: String,
}

impl DatabaseObject {
    /// Returns the name of the object in the engine: `spec.name`, or else `metadata.name`.
    pub fn engine_name(&self) -> String {
        self.spec.name.clone().unwrap_or_else(|| self.name_any())
    }
}
