//! `DatabaseBackup`: a single on-demand or scheduled backup of a Database.

use backlot_standard::backup::{Consistency, RestoreSpace};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::progress::Progress;

/// Specification of the backup. Immutable.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "DatabaseBackup",
    plural = "databasebackups",
    shortname = "dbbackup",
    category = "backlot",
    namespaced,
    status = "DatabaseBackupStatus",
    derive = "PartialEq",
    doc = "A single backup of a Database. Deleting a completed DatabaseBackup does not delete the \
           backup data.",
    selectable = ".spec.databaseName",
    printcolumn(name = "Database", type_ = "string", json_path = ".spec.databaseName"),
    printcolumn(name = "Method", type_ = "string", json_path = ".spec.method"),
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
        json_path = ".status.result.consistency"
    ),
    printcolumn(
        name = "Position",
        type_ = "string",
        json_path = ".status.result.position"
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
        .message("spec is immutable. Create a new DatabaseBackup"),
    validation = Rule::new("(self.method == 'VolumeSnapshot') == has(self.volumeSnapshotClassName)")
        .message("spec.volumeSnapshotClassName must be set if and only if spec.method is VolumeSnapshot"),
    validation = Rule::new("self.method == 'Store' || !has(self.storeName)")
        .message("spec.storeName is only allowed if spec.method is Store")
)]
pub struct DatabaseBackupSpec {
    /// Name of the Database to back up, in the same namespace.
    #[schemars(length(min = 1, max = 32), regex(pattern = r"^[a-z][-a-z0-9]*$"))]
    pub database_name: String,
    /// Backup method. Store uploads the data to a BackupStore. VolumeSnapshot creates a
    /// VolumeSnapshot with the name of this object and uploads nothing. Defaults to Store.
    #[serde(default)]
    pub method: BackupMethod,
    /// Name of the destination BackupStore. Defaults to the Database's store. Only allowed if
    /// `method` is Store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub store_name: Option<String>,
    /// Name of a VolumeSnapshotClass that a BackupStore allows for this namespace. Required if
    /// `method` is VolumeSnapshot, and not allowed otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub volume_snapshot_class_name: Option<String>,
}

impl DatabaseBackupSpec {
    /// Requests a volume snapshot if a class is given, or else a backup to the Database's store.
    pub fn new(database_name: String, volume_snapshot_class_name: Option<String>) -> Self {
        let method = if volume_snapshot_class_name.is_some() {
            BackupMethod::VolumeSnapshot
        } else {
            BackupMethod::Store
        };
        Self {
            database_name,
            method,
            store_name: None,
            volume_snapshot_class_name,
        }
    }
}

/// Backup method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BackupMethod {
    /// Uploads the data to a BackupStore.
    #[default]
    Store,
    /// Creates a VolumeSnapshot of the leader's volume.
    VolumeSnapshot,
}

/// Progress and result of the backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseBackupStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Name of the destination BackupStore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_name: Option<String>,
    /// The Database's `status.clusterUid` at the time of the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_uid: Option<String>,
    /// UID of the namespace that owns the backup data in the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
    /// Progress of a backup that has been running for more than ten seconds. The total is the size
    /// of the previous backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// Details of the completed backup. For the Store method, set after the uploaded data has been
    /// read back and checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<BackupResult>,
    /// Conditions of the backup. Complete reports progress and success, Failed a permanent failure,
    /// and Verified the result of a restore verification.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// Details of a completed backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupResult {
    /// Short ID of the restic snapshot, or the name of the VolumeSnapshot.
    #[serde(default)]
    pub snapshot: String,
    /// Member that provided the data. If several members provided data, this is the member that
    /// started the backup.
    pub member: String,
    /// Time at which the backup started. It contains all writes acknowledged before this time.
    pub start_time: Time,
    /// Time at which the backup completed.
    pub completion_time: Time,
    /// Uncompressed size of the data, in bytes.
    pub bytes: u64,
    /// Number of bytes added to the store, after deduplication and compression.
    pub stored_bytes: u64,
    /// Scope within which the data represents a single point in time: the whole database (Exact),
    /// each shard (PerShard) or each record (Sample).
    #[serde(with = "crate::pascal_case")]
    #[schemars(schema_with = "crate::pascal_case::schema::<Consistency>")]
    pub consistency: Consistency,
    /// Engine version that wrote the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Position of the backup in the engine's log. The format depends on the engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// First log segment to replay after this backup. Unset if log archiving was disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_from: Option<String>,
    /// Disk space that a restore needs, if the image reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_space: Option<RestoreSpace>,
}

impl BackupResult {
    /// Returns the bytes that a member must hold when this backup is restored.
    ///
    /// `spread_over` is the number of members that share the data, or `None` if one member receives
    /// the whole backup. The stream's size does not predict the size of shared data, so the result
    /// is 0 unless the image reported that size.
    pub fn bytes_per_member(&self, spread_over: Option<u32>) -> u64 {
        match (self.restore_space, spread_over) {
            (Some(space), members) => {
                // A member never holds two replicas of the same data.
                let share = space.replicated_bytes / u64::from(members.unwrap_or(1).max(1));
                share.min(space.unreplicated_bytes)
            }
            (None, None) => self.bytes,
            (None, Some(_)) => 0,
        }
    }
}
