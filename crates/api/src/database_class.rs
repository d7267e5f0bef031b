//! `DatabaseClass`: a database type, defined by a list of image versions.

use backlot_standard::pass_through::SettingsPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::database::Resources;
use crate::scalar::Scalar;

/// The versions of a database type and their images.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "DatabaseClass",
    plural = "databaseclasses",
    shortname = "dbc",
    category = "backlot",
    status = "DatabaseClassStatus",
    derive = "PartialEq",
    doc = "DatabaseClass defines a database type as a list of images that follow the Database \
           Image Standard. A Database selects its class with spec.className.",
    printcolumn(name = "Engine", type_ = "string", json_path = ".status.engine"),
    printcolumn(
        name = "Versions",
        type_ = "string",
        json_path = ".status.versionsSummary"
    ),
    printcolumn(name = "Tier", type_ = "string", json_path = ".status.tier"),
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
    validation = Rule::new("!has(self.defaultVersion) || self.versions.exists(v, v.version == self.defaultVersion)")
        .message("spec.defaultVersion must be listed in spec.versions")
)]
pub struct DatabaseClassSpec {
    /// Available versions, ordered from oldest to newest.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["version".into()]))]
    pub versions: Vec<ClassVersion>,
    /// Version for new Databases that do not set `spec.version`. Must be listed in `versions`.
    /// Defaults to the last version that is not deprecated, or the last version if all are.
    /// Changing it does not upgrade existing Databases; those on an earlier version report
    /// `UpToDate=False`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub default_version: Option<String>,
    /// Secrets for pulling the images. They must exist in the operator's namespace, where images
    /// are inspected, and in the namespace of each Database of this class.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<PullSecretRef>,
    /// Adjusts which engine settings Databases of this class may have in `spec.config`. By default,
    /// the image's own rules apply.
    #[serde(default, skip_serializing_if = "SettingsPolicy::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub settings: SettingsPolicy,
    /// Sizes that the console and `kubectl backlot create` offer for new Databases. The first is
    /// the default. Their values are copied, so editing a preset changes no existing Database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub presets: Vec<Preset>,
}

/// A named size for new Databases.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Preset {
    /// Name of the preset, for example "small".
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// What the preset is suitable for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200))]
    pub description: Option<String>,
    /// Value of the Database's `spec.members`. Defaults to the default of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 999))]
    pub members: Option<u32>,
    /// Value of the Database's `spec.resources`.
    #[serde(default)]
    pub resources: Resources,
    /// Value of the Database's `spec.storage.size`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub storage_size: Option<Scalar>,
}

/// How thoroughly an image has been tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Tier {
    /// A complete, supported engine that has passed all tests.
    Stable,
    /// Tested only partly, or on a reduced or old build of the engine.
    Preview,
    /// Never run with the real engine.
    Untested,
}

/// Reference to an image pull Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PullSecretRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

impl PullSecretRef {
    /// Returns the names of the referenced Secrets.
    pub fn names(references: &[Self]) -> Vec<String> {
        references.iter().map(|it| it.name.clone()).collect()
    }
}

/// A version of a database type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClassVersion {
    /// Name that a Database uses in `spec.version`, for example "18" or "18.6".
    #[schemars(length(min = 1, max = 63))]
    pub version: String,
    /// Container image reference. A tag is resolved once and pinned by digest. Changing the
    /// reference updates all Databases on this version.
    #[schemars(length(min = 1, max = 512))]
    pub image: String,
    /// Marks the version as deprecated. Databases that use it keep running and report
    /// `UpToDate=False`. Defaults to false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deprecated: bool,
    /// How thoroughly the image has been tested: Stable, Preview or Untested. It is informational,
    /// and unset by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tier: Option<Tier>,
}

impl DatabaseClassSpec {
    /// Returns the version for a new Database that does not set `spec.version`.
    pub fn default_version(&self) -> Option<&ClassVersion> {
        let named = self.default_version.as_ref();
        self.versions
            .iter()
            .max_by_key(|it| (named == Some(&it.version), !it.deprecated))
    }
}

/// Observed state of a DatabaseClass.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseClassStatus {
    /// The `metadata.generation` that this status was computed from.
    pub observed_generation: Option<i64>,
    /// Name of the engine, from the image manifests.
    pub engine: Option<String>,
    /// Support tier of the default version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<Tier>,
    /// Human-readable list of the usable versions.
    pub versions_summary: Option<String>,
    /// Inspection result for each version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<InspectedVersion>,
    /// `Ready` is true when every version has been inspected and at least one is usable.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// Result of inspecting an image. The manifest is stored in the DatabaseImage of `pinnedImage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InspectedVersion {
    /// Name of the version in `spec.versions`.
    pub version: String,
    /// Image reference from `spec.versions` that was inspected.
    pub image: String,
    /// Image reference, pinned by digest, that members run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned_image: Option<String>,
    /// Name of the engine in the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
    /// Version of the engine in the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine_version: Option<String>,
    /// Reason why the image cannot be used. Unset for a usable image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Version of the image standard that the image requires. Set only if the operator does not
    /// support that version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required_standard: Option<String>,
}
