//! `DatabaseQuota`: limits on the total resources of the Databases in a namespace.

use std::iter::Sum;
use std::ops::Add;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Scalar;

/// Limits for a namespace. An unset field means no limit. If a namespace has several quotas, all of
/// them apply.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "DatabaseQuota",
    plural = "databasequotas",
    shortname = "dbquota",
    category = "backlot",
    namespaced,
    status = "DatabaseQuotaStatus",
    derive = "PartialEq",
    doc = "DatabaseQuota limits the total resources of the Databases in a namespace. The operator \
           refuses a spec that would exceed it. Lowering a quota does not affect running members.",
    printcolumn(
        name = "Used-Members",
        type_ = "integer",
        json_path = ".status.used.members"
    ),
    printcolumn(name = "Members", type_ = "integer", json_path = ".spec.members"),
    printcolumn(
        name = "Used-Memory",
        type_ = "string",
        json_path = ".status.used.memory"
    ),
    printcolumn(name = "Memory", type_ = "string", json_path = ".spec.memory"),
    printcolumn(
        name = "Used-Storage",
        type_ = "string",
        json_path = ".status.used.storage"
    ),
    printcolumn(name = "Storage", type_ = "string", json_path = ".spec.storage"),
    printcolumn(name = "Classes", type_ = "string", json_path = ".spec.classNames")
)]
#[serde(rename_all = "camelCase")]
pub struct DatabaseQuotaSpec {
    /// Maximum total number of members, across all components.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u64>,
    /// Maximum total memory of all members, for example "64Gi".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub memory: Option<Scalar>,
    /// Maximum total size of all volumes, for example "1Ti". A volume with `autoGrow` counts at its
    /// `maxSize`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub storage: Option<Scalar>,
    /// Classes that new Databases may use. By default, all classes are allowed. An empty list
    /// allows none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 63)))]
    pub class_names: Option<Vec<String>>,
}

/// Observed usage. It is informational: the limits are enforced independently of this status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseQuotaStatus {
    /// The `metadata.generation` that this status was computed from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Sum of `status.footprint` of all Databases in the namespace, including stopped ones. It can
    /// exceed a limit that was set or lowered later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used: Option<QuotaUsage>,
}

/// Resources reserved by all Databases in a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuotaUsage {
    /// Number of members.
    pub members: u64,
    /// Reserved memory as a quantity, for example "12Gi".
    pub memory: String,
    /// Reserved storage as a quantity, for example "300Gi".
    pub storage: String,
}

/// Resources that a Database reserves, as counted by quotas and usage reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Footprint {
    /// Number of members, across all components.
    pub members: u64,
    /// Total memory of the members, in bytes.
    pub memory_bytes: u64,
    /// Total size of the volumes, in bytes. A volume with `autoGrow` counts at its `maxSize`.
    pub storage_bytes: u64,
}

impl Footprint {
    /// Combines each amount with that of `other`. Results are capped at `i64::MAX`, the largest
    /// integer that Kubernetes stores.
    #[must_use]
    pub fn zip_with(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        let combine = |own, other| combine(own, other).min(i64::MAX.unsigned_abs());
        Self {
            members: combine(self.members, other.members),
            memory_bytes: combine(self.memory_bytes, other.memory_bytes),
            storage_bytes: combine(self.storage_bytes, other.storage_bytes),
        }
    }
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.zip_with(other, u64::saturating_add)
    }
}

impl Sum for Footprint {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Self::add)
    }
}
