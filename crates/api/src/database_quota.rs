//! `DatabaseQuota`: what the Databases of a namespace may take together.

use std::iter::Sum;
use std::ops::Add;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Scalar;

/// Limits; what is absent is not limited. Where a namespace has several quotas, all hold.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "DatabaseQuota",
    plural = "databasequotas",
    shortname = "dbquota",
    category = "backlot",
    namespaced,
    derive = "PartialEq",
    doc = "What the Databases of a namespace may take together. A spec that asks for more is refused; nothing that runs is touched.",
    printcolumn(name = "Members", type_ = "integer", json_path = ".spec.members"),
    printcolumn(name = "Memory", type_ = "string", json_path = ".spec.memory"),
    printcolumn(name = "Storage", type_ = "string", json_path = ".spec.storage"),
    printcolumn(name = "Classes", type_ = "string", json_path = ".spec.classes")
)]
pub struct DatabaseQuotaSpec {
    /// Members, of all components.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u64>,
    /// Memory of all members, e.g. "64Gi".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub memory: Option<Scalar>,
    /// Size of all volumes, e.g. "1Ti". Those that grow by themselves count with their `max`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub storage: Option<Scalar>,
    /// The only classes that new Databases may have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 63)))]
    pub classes: Option<Vec<String>>,
}

/// What a spec reserves, as quotas and usage count it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Footprint {
    /// Members of all components.
    pub members: u64,
    /// Their memory.
    pub memory_bytes: u64,
    /// Their volumes, as large as they may grow by themselves.
    pub storage_bytes: u64,
}

impl Footprint {
    /// Each amount combined with that of `other`, up to the largest number that Kubernetes stores.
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
