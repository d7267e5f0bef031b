//! `spec.importFrom` and `status.import` of a Database.

pub use backlot_standard::import::ImportMode;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::progress::Progress;

/// An existing server whose data a new Database imports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportFrom {
    /// Name of a Secret with the label `backlot.dev/readable=true` and the source's `host`, `port`,
    /// `username`, `password` and `database`. The key `sslmode` is `verify-full` (the default),
    /// `verify-ca`, `require` or `disable`, and `ca.crt` replaces the public CAs. The host must be
    /// listed in the chart value `allow.importSources`.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// Name of a Database of the same engine in this namespace, instead of `secretName`. The import
    /// connects with that Database's binding, and needs no entry in `allow.importSources`.
    #[schemars(length(min = 1, max = 32))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_name: Option<String>,
    /// Live copies the data while the source accepts writes. Offline copies it during the cutover.
    /// Defaults to Live if the image supports it. A change before the cutover discards the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<ImportMode>,
    /// Keeps the import from starting after the preflight check, which only reads from the source.
    /// It does not stop an import that has started. Defaults to false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preflight_only: bool,
    /// Before the cutover, a value above `status.import.attempt` discards the copy and starts again
    /// with the preflight check. Defaults to 0.
    #[serde(default)]
    pub attempt: u32,
}

/// The phase of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ImportPhase {
    /// The source is being checked, and has not been changed.
    #[default]
    Preflight,
    /// The initial copy is in progress.
    Copying,
    /// A cutover can begin. A live import replicates the source's changes meanwhile.
    AwaitingCutover,
    /// A cutover is comparing the data. The source can still accept writes.
    Comparing,
    /// The data is equal, and the cutover waits for `writesStopped`.
    AwaitingWriteStop,
    /// The cutover is copying the remaining data.
    Finalizing,
    /// The cutover is enabling client access, and can no longer be cancelled.
    Opening,
    /// Clients have access, and the import's objects are being removed from the source.
    CleaningUp,
    /// The import has succeeded.
    Completed,
    /// The import was cancelled, and its objects are being removed from the source.
    Cancelling,
    /// The import was cancelled. Clients get no access to the incomplete data.
    Cancelled,
}

impl ImportPhase {
    /// Whether a cutover has succeeded, so that clients have access.
    pub fn is_open(self) -> bool {
        matches!(self, Self::CleaningUp | Self::Completed)
    }

    /// Whether a cutover can begin, or is in progress and can be aborted.
    pub fn accepts_cutover(self) -> bool {
        use ImportPhase::{AwaitingCutover, AwaitingWriteStop, Comparing, Finalizing};
        matches!(
            self,
            AwaitingCutover | Comparing | AwaitingWriteStop | Finalizing
        )
    }
}

/// Observed state of an import.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImportStatus {
    /// Identifies this attempt. The import's objects at the source are named after it.
    pub id: String,
    /// The `spec.importFrom.attempt` that this status describes.
    pub attempt: u32,
    /// The phase of the import.
    pub phase: ImportPhase,
    /// Time at which the phase began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<Time>,
    /// Human-readable state and next step.
    pub message: String,
    /// Whether the latest preflight check found no blockers.
    pub preflight_passed: bool,
    /// What currently prevents progress. The import retries by itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blockers: Vec<String>,
    /// What the import omits, and how it affects the source. Read these before the cutover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Progress of the current copy or comparison.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// Replication lag behind the source, in the engine's unit. Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Commands that remove the import's objects from the source. Present while any may exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manual_cleanup: Option<String>,
    /// Internal, not covered by API compatibility. The latest cutover that was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_cutover: Option<CutoverRequest>,
    /// Internal, not covered by API compatibility. The latest cutover that was processed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cutover: Option<CutoverState>,
}

/// What a cutover operation requests from the Database's controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CutoverRequest {
    /// UID of the DatabaseOperation.
    pub operation_uid: String,
    /// The operation's `spec.cutover.writesStopped`.
    pub writes_stopped: bool,
    /// Set if the operation was cancelled or has passed its deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abort_message: Option<String>,
}

/// A cutover that the Database's controller has processed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CutoverState {
    /// UID of the DatabaseOperation.
    pub operation_uid: String,
    /// Why the cutover was aborted. It is never resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}
