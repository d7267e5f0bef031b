//! `Backup`: one backup of a Database, asked for by a person or made by a schedule.

use backlot_standard::backup::Consistency;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which Database is backed up.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "Backup",
    plural = "backups",
    shortname = "dbbackup",
    category = "backlot",
    namespaced,
    status = "BackupStatus",
    derive = "PartialEq",
    doc = "One backup of a Database. Deleting it deletes no data. kubectl wait --for=condition=Complete backup/NAME",
    printcolumn(name = "Database", type_ = "string", json_path = ".spec.database"),
    printcolumn(
        name = "Complete",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Complete\")].status"
    ),
    printcolumn(
        name = "Verified",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Verified\")].status"
    ),
    printcolumn(
        name = "Consistency",
        type_ = "string",
        json_path = ".status.taken.consistency"
    ),
    printcolumn(
        name = "Position",
        type_ = "string",
        json_path = ".status.taken.position"
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Complete\")].message"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self == oldSelf")
        .message("spec is immutable: a Backup is made once. Create another one"),
    validation = Rule::new("!(has(self.store) && has(self.volumeSnapshotClass))")
        .message("spec: name a store or a volumeSnapshotClass, not both")
)]
pub struct BackupSpec {
    /// Name of the Database, in the same namespace.
    #[schemars(length(min = 1, max = 32), regex(pattern = r"^[a-z][-a-z0-9]*$"))]
    pub database: String,
    /// Name of the BackupStore; that of the Database when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub store: Option<String>,
    /// Name of a VolumeSnapshotClass: the backup is a VolumeSnapshot of the same name, and goes into no store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub volume_snapshot_class: Option<String>,
}

/// How far a backup is, and what came of it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Name of the BackupStore that it goes to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// Identity of the cluster that it is of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_uid: Option<String>,
    /// UID of the namespace that owns its data in the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
    /// What the store has, once that was read back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taken: Option<Taken>,
    /// Complete; Failed when it never will be; Verified when a restore of it was tried.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// A backup as it lies in a store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Taken {
    /// Id of the snapshot in the restic repository, in its short form; or the name of the VolumeSnapshot.
    #[serde(default)]
    pub snapshot: String,
    /// The member that gave the data, or began the set.
    pub member: String,
    /// When it began. Every write that was confirmed before is in it.
    pub started: Time,
    /// When it ended.
    pub finished: Time,
    /// Size of the data, in bytes.
    pub bytes: u64,
    /// By how many bytes the store grew: what was new, compressed.
    pub stored_bytes: u64,
    /// Of which moment the data is.
    pub consistency: Consistency,
    /// Where in the engine's history it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// First segment of the log that goes on from it; absent when no log was archived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_from: Option<String>,
}
