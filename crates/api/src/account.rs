//! `Account`: a user of its own in a Database, for an application or a person.

use backlot_standard::accounts::Grant;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::database::{BindingReference, Rotation};

/// A user, and what it may do.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "Account",
    plural = "accounts",
    shortname = "dbaccount",
    category = "backlot",
    namespaced,
    status = "AccountStatus",
    derive = "PartialEq",
    doc = "A user in a Database. Its credentials are in the Secret NAME-account.",
    validation = Rule::new("self.metadata.name.size() <= 63").message("metadata.name: at most 63 characters"),
    printcolumn(name = "Database", type_ = "string", json_path = ".spec.database"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].message"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.database == oldSelf.database && (has(self.username) ? has(oldSelf.username) && self.username == oldSelf.username : !has(oldSelf.username))")
        .message("spec.database and spec.username are immutable. Create another Account")
)]
pub struct AccountSpec {
    /// Name of the Database, in the same namespace. Immutable.
    #[schemars(length(min = 1, max = 32))]
    pub database: String,
    /// Name in the engine; when absent the Account's own, with _ for - and dots. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    pub username: Option<String>,
    /// All that it may do.
    #[schemars(length(min = 1, max = 32))]
    pub grants: Vec<Grant>,
    /// When it gets a new password; never when absent.
    #[serde(default, skip_serializing_if = "Rotation::is_absent")]
    pub rotation: Rotation,
    /// Secret with the key `password` and the label backlot.dev/account=NAME. Backlot makes the password when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub password_secret: Option<String>,
    /// Other namespaces that get the binding, too, once they have a Secret that asks for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 63)))]
    pub binding_namespaces: Vec<String>,
}

/// What members have confirmed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AccountStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Secret with everything that it needs to connect (Service Binding).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<BindingReference>,
    /// Since when the binding has its present password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_since: Option<Time>,
    /// Ready: the engine has the user as wanted, and the binding its password.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl Account {
    /// Its name in the engine.
    pub fn username(&self) -> String {
        let own = || self.name_any().replace(['-', '.'], "_");
        self.spec.username.clone().unwrap_or_else(own)
    }
}
