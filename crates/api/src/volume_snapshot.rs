//! The subset of `VolumeSnapshot` that Backlot uses. The CSI snapshot controller provides the
//! definition.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, ResourceExt as _};
use serde::{Deserialize, Serialize};

use crate::{Scalar, labels};

/// Source and class of a snapshot.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "snapshot.storage.k8s.io",
    version = "v1",
    kind = "VolumeSnapshot",
    namespaced,
    status = "VolumeSnapshotStatus",
    derive = "PartialEq",
    schema = "disabled",
    doc = "A point-in-time copy of a volume, managed by a storage driver."
)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeSnapshotSpec {
    /// Name of the VolumeSnapshotClass.
    pub volume_snapshot_class_name: String,
    /// Volume to snapshot.
    pub source: Source,
}

/// Source volume of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Source {
    /// Name of the PersistentVolumeClaim.
    pub persistent_volume_claim_name: String,
}

/// Progress reported by the storage driver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeSnapshotStatus {
    /// Time when the driver took the snapshot.
    pub creation_time: Option<Time>,
    /// Whether volumes can be restored from the snapshot.
    pub ready_to_use: bool,
    /// Minimum size of a restored volume.
    pub restore_size: Option<Scalar>,
    /// Most recent error. The driver retries automatically.
    pub error: Option<Failure>,
}

/// An error reported by the storage driver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failure {
    /// Error message.
    pub message: String,
}

/// Metadata of a snapshot, stored as JSON in the [`labels::CONTENT`] annotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Content {
    /// UID of the DatabaseBackup that requested the snapshot.
    pub backup: String,
    /// Name of the engine.
    pub engine: String,
    /// Version of the engine.
    pub version: String,
    /// Name of the source member, which was the leader.
    pub member: String,
    /// The election term in which the source member was the leader, if the engine has terms.
    pub term: Option<u64>,
    /// Unique ID of the member's volume.
    pub incarnation: Option<String>,
    /// Whether log archiving was enabled.
    pub has_log: bool,
}

impl VolumeSnapshot {
    /// Returns the metadata of a snapshot that Backlot created.
    pub fn content(&self) -> Option<Content> {
        serde_json::from_str(self.annotations().get(labels::CONTENT)?).ok()
    }

    /// Returns a time by which the snapshot had been taken. Set only once the source member is
    /// confirmed to have been the leader until then. The times that storage drivers report are
    /// imprecise.
    pub fn cut_by(&self) -> Option<jiff::Timestamp> {
        self.annotations().get(labels::CUT_BY)?.parse().ok()
    }

    /// Returns the creation time if the snapshot can be restored.
    pub fn moment(&self) -> Option<&Time> {
        let status = self.status.as_ref().filter(|it| it.ready_to_use)?;
        let stays = self.metadata.deletion_timestamp.is_none();
        status
            .creation_time
            .as_ref()
            .filter(|_| stays && self.cut_by().is_some())
    }
}
