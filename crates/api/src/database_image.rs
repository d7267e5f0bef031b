//! `DatabaseImage`: the manifest of an inspected image, identified by digest. It outlives the
//! DatabaseClass that listed the image, because Databases may still run that image.

use backlot_standard::manifest::Manifest;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Shared;
use crate::database_class::PullSecretRef;

/// Result of inspecting an image. The operator recreates a deleted DatabaseImage while members
/// still run the image.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "DatabaseImage",
    plural = "databaseimages",
    shortname = "dbi",
    category = "backlot",
    derive = "PartialEq",
    doc = "DatabaseImage stores the manifest of an inspected database image, including its \
           supported settings. The operator creates it. Do not edit it.",
    printcolumn(name = "Engine", type_ = "string", json_path = ".spec.manifest.engine"),
    printcolumn(
        name = "Version",
        type_ = "string",
        json_path = ".spec.manifest.version"
    ),
    printcolumn(
        name = "Image",
        type_ = "string",
        json_path = ".spec.image",
        priority = 1
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct DatabaseImageSpec {
    /// Image reference, pinned by digest.
    pub image: String,
    /// Image pull Secrets of the DatabaseClass at the time of the inspection.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<PullSecretRef>,
    /// Manifest of the image, as defined by the Database Image Standard.
    #[schemars(schema_with = "crate::schema::any_object")]
    pub manifest: Shared<Manifest>,
    /// Verbs (lifecycle hooks) that the image implements.
    #[serde(default)]
    pub verbs: Vec<String>,
}
