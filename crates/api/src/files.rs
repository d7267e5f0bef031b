//! Files that a Database takes from ConfigMaps and Secrets.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file in `/run/db/files` of every member. The ConfigMap or Secret must be in the Database's
/// namespace and have the label `backlot.dev/readable: "true"`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.configMapKeyRef) != has(self.secretKeyRef)")
        .message("spec.files: set exactly one of configMapKeyRef and secretKeyRef")
)]
pub struct File {
    /// File name: letters, digits, `.`, `_` and `-`, starting with a letter or digit.
    #[schemars(
        length(min = 1, max = 128),
        regex(pattern = r"^[A-Za-z0-9][-._A-Za-z0-9]*$")
    )]
    pub name: String,
    /// The ConfigMap key that holds the file's content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map_key_ref: Option<KeyRef>,
    /// The Secret key that holds the file's content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<KeyRef>,
}

/// Selects a key of a ConfigMap or Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyRef {
    /// Name of the ConfigMap or Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key to select.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}
