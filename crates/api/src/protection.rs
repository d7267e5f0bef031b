//! What a Database says of backups, and what its status tells of them.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where a Database's backups go, and how they are made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSettings {
    /// Name of the BackupStore. List them with kubectl get backupstores.
    #[schemars(length(min = 1, max = 63))]
    pub store: String,
    /// When, how long, and what else.
    #[serde(flatten)]
    pub policy: Policy,
}

/// When backups are made, how long they are kept, and how they are tried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Policy {
    /// When backups are made: five fields of cron, in UTC. The first is made at once.
    #[serde(default = "every_night")]
    #[schemars(length(min = 1, max = 100))]
    pub schedule: String,
    /// Which of them stay; 7 daily and 5 weekly when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
    /// Whether the engine's log is stored every minute, so that any moment can be restored. Switching it
    /// on restarts members, one at a time.
    #[serde(default)]
    pub log_archive: bool,
    /// How often the newest backup is restored into a Database of its own, checked, and thrown away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<Interval>,
    /// Snapshots of the leader's volume, beside the backups in the store: quick to make and to restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_snapshots: Option<VolumeSnapshots>,
}

/// When volume snapshots are made, and how many stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeSnapshots {
    /// Name of a VolumeSnapshotClass that a BackupStore offers.
    #[schemars(length(min = 1, max = 253))]
    pub class_name: String,
    /// When they are made: five fields of cron, in UTC. The first is made at once.
    #[serde(default = "every_night")]
    #[schemars(length(min = 1, max = 100))]
    pub schedule: String,
    /// So many of the newest stay.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 72))]
    pub keep: u32,
}

fn three() -> u32 {
    3
}

fn every_night() -> String {
    "0 2 * * *".to_owned()
}

/// Which scheduled backups stay: each that any field names, and always the newest. Days, weeks and
/// months are those of UTC, and count only if they have a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Keep {
    /// So many of the newest.
    #[schemars(range(max = 72))]
    pub last: u32,
    /// The newest of each of so many days.
    #[schemars(range(max = 62))]
    pub daily: u32,
    /// The newest of each of so many weeks.
    #[schemars(range(max = 53))]
    pub weekly: u32,
    /// The newest of each of so many months.
    #[schemars(range(max = 36))]
    pub monthly: u32,
}

impl Keep {
    /// What stays where nobody says.
    pub const USUAL: Self = Self {
        last: 0,
        daily: 7,
        weekly: 5,
        monthly: 0,
    };
}

/// How often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Interval {
    /// Every 24 hours.
    Daily,
    /// Every seven days.
    Weekly,
}

/// What a new Database begins with. Without `backup` and `time`: the newest that the store has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreFrom {
    /// Name of the BackupStore.
    #[schemars(length(min = 1, max = 63))]
    pub store: String,
    /// Whose backup: `name` in this namespace, or `namespace/name`. It need not exist any more.
    #[schemars(
        length(min = 1, max = 96),
        regex(pattern = r"^([a-z0-9][-a-z0-9]*/)?[a-z][-a-z0-9]*$")
    )]
    pub database: String,
    /// Name of a Backup, or the id of its snapshot: its data, and with `time` the log after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub backup: Option<String>,
    /// Name of a Backup that is a VolumeSnapshot in this namespace: its data, and with `time` the log after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub volume_snapshot: Option<String>,
    /// A moment, e.g. "2026-12-17T03:10:00Z". Where no log was stored: the newest backup before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::moment")]
    pub time: Option<Timestamp>,
    /// A position in the engine's log, such as an LSN. The log after `backup` is replayed up to it, exclusively.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[-0-9A-Za-z./:_]+$"))]
    pub position: Option<String>,
    /// Statements that remove personal data, e.g. in SQL; they run before anybody can connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 16384))]
    pub mask: Option<String>,
    /// Name of one of the store's `masks`: an image that removes personal data as a client of the copy, before any
    /// other gets a route or a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub mask_image: Option<String>,
}

/// What can be restored of a Database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ProtectionStatus {
    /// What holds without `spec.backup`: the default of a BackupStore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited: Option<BackupSettings>,
    /// When the newest complete backup ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<Time>,
    /// Of which moment the newest volume snapshot is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_volume_snapshot: Option<Time>,
    /// When a backup was last restored and found sound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_verified_restore: Option<Time>,
    /// The earliest time from which every moment can be restored. Without a log: the end of the oldest backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recoverable_from: Option<Time>,
    /// The latest moment that can be restored. Absent while the log is stored as it comes: then that is a
    /// minute or two ago.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recoverable_to: Option<Time>,
    /// What this Database began with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// The volume snapshot that it begins with, from when that was found fit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<Volume>,
    /// Name of the mask image that has done its work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masked_by: Option<String>,
    /// Failed attempts of the restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_failures: Option<RestoreFailures>,
    /// Name of the Database in which an in-place restore is being prepared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staging_database: Option<String>,
    /// The last in-place restore, from the start of its switch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_place: Option<InPlace>,
    /// The last hourly check that the newest backup is still in the store. Not updated while a log is archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_check: Option<BackupCheck>,
}

/// A check that all objects of a backup exist in the store. It does not read their content.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BackupCheck {
    /// ID of the backup's restic snapshot.
    pub snapshot: String,
    /// When the check ended.
    pub time: Time,
    /// What the check found.
    pub result: BackupCheckResult,
    /// Description of the damage or the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Result of a backup check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BackupCheckResult {
    /// All objects exist.
    Present,
    /// The backup or one of its objects is missing.
    Damaged,
    /// The store could not be read.
    Failed,
}

/// Failed attempts of a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreFailures {
    /// Number of failed attempts.
    pub count: u32,
    /// When the last one failed.
    pub last: Time,
}

/// An in-place restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct InPlace {
    /// UID of the Operation.
    pub operation: String,
    /// Identity of the new cluster.
    pub cluster_uid: String,
    /// Identity of the cluster that is set aside.
    pub replaces: String,
    /// Description of the restored data.
    pub summary: String,
    /// When the switch was ordered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

/// What was restored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// Name of the backup.
    pub backup: String,
    /// The moment that the data is of.
    pub time: Time,
}

/// A volume snapshot that is restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// Its name.
    pub name: String,
    /// Identity of the cluster that it is of.
    pub cluster_uid: String,
    /// Version of the engine.
    pub version: String,
    /// The moment that it is of.
    #[schemars(schema_with = "crate::schema::moment")]
    pub time: Timestamp,
}

/// Progress of a stop.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StopStatus {
    /// When the operator observed `spec.stopped`.
    pub requested_at: Time,
    /// Whether every write before that time is in the log archive.
    #[serde(default)]
    pub log_archived: bool,
    /// Whether a member exited before the writes after that time were archived.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub final_archive_failed: bool,
}
