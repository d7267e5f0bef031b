//! `DatabaseAccount`: a database user for an application or a person.

use backlot_standard::accounts::Grant;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::database::{BindingReference, Rotation};

/// Desired state of a database user and its privileges.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "DatabaseAccount",
    plural = "databaseaccounts",
    shortname = "dbaccount",
    category = "backlot",
    namespaced,
    status = "DatabaseAccountStatus",
    derive = "PartialEq",
    doc = "DatabaseAccount is a user in a Database. The operator writes its credentials to the \
           Secret NAME-account.",
    validation = Rule::new("self.metadata.name.size() <= 63").message("metadata.name must have at most 63 characters"),
    selectable = ".spec.databaseName",
    printcolumn(name = "Database", type_ = "string", json_path = ".spec.databaseName"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].message"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.databaseName == oldSelf.databaseName && (has(self.username) ? has(oldSelf.username) && self.username == oldSelf.username : !has(oldSelf.username))")
        .message("spec.databaseName and spec.username are immutable. Create another DatabaseAccount")
)]
pub struct DatabaseAccountSpec {
    /// Name of the Database in the same namespace. Immutable.
    #[schemars(length(min = 1, max = 32))]
    pub database_name: String,
    /// Username in the engine. Defaults to `metadata.name`, with hyphens and dots replaced by
    /// underscores. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    pub username: Option<String>,
    /// Complete list of the user's privileges. Removing an entry revokes the privilege.
    #[schemars(length(min = 1, max = 32))]
    pub grants: Vec<Grant>,
    /// Password rotation settings. By default, the password is not rotated. With
    /// `passwordSecretRef`, only `overlap` may be set.
    #[serde(default, skip_serializing_if = "Rotation::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub rotation: Rotation,
    /// Secret that provides the password. By default, the operator generates one. The Secret must
    /// have the label `backlot.dev/account=NAME`, where NAME is the name of this DatabaseAccount.
    /// The password must have 16 to 128 letters, digits, `-`, `_` or `.`, and start with a letter
    /// or digit. Engines that use tokens require a UUID. Update the Secret to rotate the password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_secret_ref: Option<PasswordSecretRef>,
    /// Other namespaces that receive a copy of the credentials. Each namespace must opt in with an
    /// empty Secret `NAME-account` that has the labels `backlot.dev/account=NAME` and
    /// `backlot.dev/account-namespace=NAMESPACE` of this DatabaseAccount.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 63)))]
    pub binding_namespaces: Vec<String>,
}

/// Selects a key of a Secret in the namespace of the DatabaseAccount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PasswordSecretRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key that contains the password. Defaults to `password`.
    #[serde(default = "default_password_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn default_password_key() -> String {
    "password".to_owned()
}

/// Observed state of a DatabaseAccount.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseAccountStatus {
    /// The `metadata.generation` that this status was computed from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Secret with the user's connection details, in the Service Binding format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<BindingReference>,
    /// Time at which the binding Secret received its current password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_change_time: Option<Time>,
    /// `Ready` is true when the user in the engine matches the spec and the binding Secret contains
    /// its password.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl DatabaseAccount {
    /// Returns `spec.username`, or the default derived from `metadata.name`.
    pub fn username(&self) -> String {
        let own = || self.name_any().replace(['-', '.'], "_");
        self.spec.username.clone().unwrap_or_else(own)
    }
}
