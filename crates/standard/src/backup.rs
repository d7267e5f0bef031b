//! Backups: manifest declarations and verb outputs (SPEC.md §5.6), and the protocol between the
//! mover and the agent (appendix A).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::result::Exit;
use crate::segment_names::SegmentNames;
pub use crate::segment_names::is_segment_name;

/// HTTP path prefix of the verbs that a mover (backup or restore pod) calls. The verb's name is
/// appended.
pub const DATA_PATH: &str = "/v1/data/";
/// HTTP path that lists a member's unarchived log segments. A segment's path is `/v1/log/<name>`.
pub const LOG_PATH: &str = "/v1/log";
/// HTTP path at which the log archiver waits for a member to terminate, and confirms that its final
/// log segments are archived. Since 0.12.
pub const LOG_TAIL_PATH: &str = "/v1/log-tail";
/// HTTP path to which a mover sends a [`TransferReport`]. Since 0.13.
pub const TRANSFER_PATH: &str = "/v1/transfer";
/// Header with a verb's parameters, a JSON object.
pub const PARAMS_HEADER: &str = "backlot-params";
/// Name of the HTTP trailer that carries a backup's outcome: a [`Report`] as base64-encoded JSON.
pub const REPORT_TRAILER: &str = "backlot-report";
/// Maximum size of a log segment, in bytes. A mover (backup or restore pod) buffers a whole segment
/// in memory.
pub const MAX_SEGMENT_BYTES: usize = 64 << 20;
/// Prefix of the names under which the output of the part `commit` of a backup set is stored.
pub const COMMIT_PREFIX: &str = "commit.";

/// How an image's data is backed up and restored (SPEC.md §5.6).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Backup methods. New backups use the first method, and `restore` must support all of them.
    pub methods: Vec<Method>,
    /// Whether a backup is restored before the new cluster is bootstrapped or after its members are
    /// running.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore_phase: RestorePhase,
    /// Volume space that the bootstrap member needs for a restore, as a multiple of the backup's
    /// size. Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub restore_space_factor: Option<u8>,
    /// Whether running clients must be restarted after an in-place restore, because they remember
    /// the cluster's identity or a counter that the restore sets back. Since 0.12.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore_needs_client_restart: bool,
    /// Whether a crash-consistent snapshot of the leader's volume can be restored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volume_snapshots: bool,
    /// Directory on a volume where the engine writes finished log segments, as long as the
    /// directory exists. Absent if the image does not support point-in-time recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool: Option<String>,
    /// How the engine's log segments are numbered, so that gaps are detected before a restore.
    /// Since 0.12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment_names: Option<SegmentNames>,
    /// Language of the masking scripts that `restore` applies, such as `SQL`. Absent if `restore`
    /// does not support masking.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub masks: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Whether a backup is restored before the new cluster is bootstrapped or after its members are
/// running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum RestorePhase {
    /// The bootstrap member restores the backup before the cluster is bootstrapped.
    #[default]
    Founding,
    /// The backup is restored once all members are running.
    Running,
}

/// Whether one member streams the whole backup, or several members provide a set of files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// A single stream contains all data.
    #[default]
    Cluster,
    /// Several members provide a set of files. Since 0.13.
    Files,
}

/// A method of taking a full backup of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Method {
    /// Name of the method, passed to `backup` and `restore` as `params.method`.
    pub name: String,
    /// Whether one member streams the whole backup, or several members provide a set of files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scope: Scope,
    /// The member that takes the backup.
    #[serde(default)]
    pub from: Source,
    /// The consistency guarantee of the backup.
    pub consistency: Consistency,
    /// Whether the backup contains credentials or their hashes.
    #[serde(default)]
    pub contains_secrets: bool,
    /// User data that the backup does not contain, such as `queued messages`. It is shown in the
    /// status of every Database that has backups. Since 0.13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excludes: Option<String>,
}

/// The member that takes a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// A follower takes the backup, if one is ready.
    #[default]
    Follower,
    /// The leader takes the backup.
    Leader,
}

/// The consistency guarantee of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Consistency {
    /// All data is from a single point in time.
    Exact,
    /// Each shard, partition or index is from its own point in time.
    PerShard,
    /// Each member's data is from its own point in time.
    PerMember,
    /// The backup may be incomplete and does not represent any point in time.
    Sample,
}

/// Output of the image's `backup` verb.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupOutput {
    /// Human-readable position of the backup in the engine's history. At most 64 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// The first log segment needed to roll the backup forward. Segments whose names sort earlier
    /// are not needed. Set only if log archiving is active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_from: Option<String>,
    /// The value at which the low digits of a log segment's number wrap to zero. Overrides the
    /// manifest's `backup.segmentNames.rollover`, for engines where it differs between clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segment_rollover: Option<u64>,
    /// Position of the backup's end in the engine's history. Set together with `logFrom`. It is
    /// passed to `rotate-log` to detect a diverged history. Since 0.12.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
    /// Disk space that the restored data needs, if it differs from the stream's size. Since 0.13.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_space: Option<RestoreSpace>,
}

/// Disk space that a backup needs when it is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSpace {
    /// Size of one copy of the data, in bytes.
    pub unreplicated_bytes: u64,
    /// Size of all replicas together, in bytes.
    pub replicated_bytes: u64,
}

/// A file of a backup set, as a member announces it in the part `list`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListedFile {
    /// The file's name, which is unique in the set. It has 1 to 200 letters, digits and `-._`.
    pub name: String,
    /// Whether to take the file with this name from the previous backup, instead of reading it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reuse: bool,
    /// Estimated size in bytes, for progress reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Any information that the image needs to read or restore the file.
    #[serde(default)]
    pub attributes: Map<String, Value>,
}

/// A file of a backup set that has been stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoredFile {
    /// The name under which the file was listed, or `commit.MEMBER`.
    pub name: String,
    /// The member that provided the file.
    pub member: String,
    /// Size in bytes.
    pub bytes: u64,
    /// The listed attributes, and the output of the call that wrote the file.
    pub attributes: Map<String, Value>,
}

/// The description of a complete backup set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SetIndex {
    /// What the part `begin` wrote.
    pub plan: Value,
    /// The files, sorted by name.
    pub files: Vec<StoredFile>,
}

/// Whether a member may list a file of a backup set under this name.
pub fn is_file_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    (1..=200).contains(&name.len())
        && name.bytes().all(is_plain)
        && !name.starts_with(COMMIT_PREFIX)
}

/// Output of the image's `rotate-log` verb.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotateLogOutput {
    /// Name of a log segment. Every write acknowledged before the call is in this or an earlier
    /// segment.
    pub segment: String,
    /// The position in the database's history at which the leader's current timeline began. It is
    /// used to detect a diverged history. Since 0.12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
    /// Log files whose names sort at or after this value belong to the leader's current timeline.
    /// Since 0.12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline_from: Option<String>,
    /// Whether the leader has diverged from the archived log: its history lacks a position listed
    /// in `params.lineages`. Since 0.12.
    #[serde(default, skip_serializing_if = "is_default")]
    pub diverged: bool,
}

/// The outcome of a verb that a mover (backup or restore pod) called.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// Meaning of the verb's exit code.
    pub exit: Exit,
    /// The verb's output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<Value>,
    /// The reason if the verb did not succeed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// A member's log archiving status. It changes only when `state` does, not with every segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogStatus {
    /// When the engine began to keep its log segments for archiving, in Unix seconds.
    pub since: i64,
    /// Whether the archive in the backup store is up to date.
    pub state: LogState,
}

/// A terminating member's request to archive the log segments that its engine wrote during
/// shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LogTail {
    /// The time, in Unix seconds, up to which the final log segments contain all writes. Only a
    /// leader that shut down cleanly reports it.
    pub complete_until: Option<i64>,
}

/// Progress of a backup or restore, as measured by its mover. Sizes are uncompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransferReport {
    /// Time of the measurement, in Unix seconds.
    pub time: i64,
    /// Bytes that the current attempt has transferred.
    pub done_bytes: u64,
    /// Estimated number of bytes to transfer. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
    /// Average rate of the current attempt.
    pub bytes_per_second: u64,
    /// Whether all data has been transferred. The backup or restore is not complete yet.
    pub is_complete: bool,
}

/// Result of the archiver's latest check of the store. Times are Unix seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ArchiveReport {
    /// When the backups in the store were last read.
    pub checked_at: Option<i64>,
    /// Completion time of the newest backup that has an archived log, as of `checkedAt`.
    pub newest_backup: Option<i64>,
    /// Approximate disk space needed to restore the log archived since the newest backup, in bytes.
    pub log_bytes: u64,
    /// Earliest recoverable time: the end of the oldest backup whose log continues to the newest
    /// backup without a gap.
    pub recoverable_from: Option<i64>,
    /// Why the database's latest state cannot be restored from the newest backup and the archived
    /// log.
    pub problem: Option<ArchiveProblem>,
    /// Whether the database cluster is stopping and the archiver is collecting the log segments
    /// written during shutdown.
    pub draining: bool,
    /// Whether the agent is about to exit without confirmation that its final log segments were
    /// archived. Set by the agent.
    pub drain_failed: bool,
}

/// Damage to the newest backup or to the log after it. Times are Unix seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveProblem {
    /// Completion time of the affected backup. A later backup resolves the problem.
    pub backup_finished: i64,
    /// The latest recoverable time before a gap in the archived log.
    pub recoverable_to: Option<i64>,
    /// A message that names the damaged backup file or log segment.
    pub message: String,
}

/// Whether the log archive in the backup store is up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LogState {
    /// The log archiver has not reported progress yet.
    New,
    /// The archive lags by at most a few minutes.
    Current,
    /// The archive is complete only up to this time, in Unix seconds.
    Behind(i64),
}
