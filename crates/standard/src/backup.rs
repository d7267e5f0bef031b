//! Backups: what an image declares and answers (SPEC §5.6), and what mover and agent tell each other
//! (appendix A).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::result::Exit;
use crate::segment_names::SegmentNames;
pub use crate::segment_names::is_segment_name;

/// Paths of the verbs that a mover calls begin so; the verb's name follows.
pub const DATA_PATH: &str = "/v1/data/";
/// Path of a member's spool; that of a segment has `/` and its name after it.
pub const LOG_PATH: &str = "/v1/log";
/// Path at which the archiver waits for a member's [`LogTail`] and acknowledges it. Since 0.12.
pub const LOG_TAIL_PATH: &str = "/v1/log-tail";
/// Header with a verb's parameters, a JSON object.
pub const PARAMS_HEADER: &str = "backlot-params";
/// Trailer of a backup's stream: its [`Report`] as JSON in base64.
pub const REPORT_TRAILER: &str = "backlot-report";
/// Largest segment of a log, in bytes: a mover holds one in memory.
pub const SEGMENT_BYTES: usize = 64 << 20;
/// Most shares of a set.
pub const MOST_SHARES: usize = 64;

/// How an image's data is backed up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Ways to make a backup. The first is used; `restore` reads what any of them wrote.
    pub methods: Vec<Method>,
    /// When a backup is given to a new cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore_phase: RestorePhase,
    /// Volume space that the founder needs for a restore, as a multiple of the backup's size; 1 when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub restore_space_factor: Option<u8>,
    /// Whether running clients must be restarted after an in-place restore, because they remember the cluster's
    /// identity or a counter that the restore sets back. Since 0.12.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore_needs_client_restart: bool,
    /// Whether a copy of the leader's volume, as a power failure leaves it, can be restored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volume_snapshots: bool,
    /// Directory on a volume into which the engine puts its log while the directory exists; absent
    /// where there is no restore to a point in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool: Option<String>,
    /// How the segments in the spool are numbered, so that gaps are detected before a restore. Since 0.12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment_names: Option<SegmentNames>,
    /// Language of the masks that `restore` applies, e.g. `SQL`; absent where it applies none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub masks: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// When a backup is given to a new cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum RestorePhase {
    /// Before it is founded, to its founder.
    #[default]
    Founding,
    /// When all its members run.
    Running,
}

/// How many streams a backup has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// One, with all data.
    #[default]
    Cluster,
    /// A set: each of several members gives a share.
    Member,
}

/// A way to write all data of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Method {
    /// Name; `restore` is told it.
    pub name: String,
    /// How many streams it has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scope: Scope,
    /// Who is asked.
    #[serde(default)]
    pub from: Source,
    /// Of which moment the data is.
    pub consistency: Consistency,
    /// Whether credentials, or what proves them, are in the stream.
    #[serde(default)]
    pub contains_secrets: bool,
}

/// Which member makes a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// One that does not lead, if there is any that is ready.
    #[default]
    Follower,
    /// The leader.
    Leader,
}

/// Of which moment the data of a backup is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Consistency {
    /// All is of one moment.
    Exact,
    /// Each shard, partition or index is of one moment.
    PerShard,
    /// What each member had is of one moment.
    PerMember,
    /// Some of what there was, of no one moment.
    Sample,
}

/// Output of `backup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupOutput {
    /// Where in the engine's history the data is, for people; at most 64 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// While there is a spool: no segment whose name sorts before this one is needed to go on from the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_from: Option<String>,
    /// Replaces `backup.segmentNames.rollover` where that depends on the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segment_rollover: Option<u64>,
    /// With `logFrom`: identifies the end of the backup in the engine's history, for `rotate-log`. Since 0.12.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
}

/// Output of `backup` with the part `begin`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SetOutput {
    /// Into how many shares the data is cut.
    pub shares: usize,
    /// What the other parts are told: at most 512 letters, digits and `-._`.
    #[serde(default)]
    pub set: String,
}

/// Output of `rotate-log`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotateLogOutput {
    /// Every write that was confirmed before the call is in this segment or in one before it.
    pub segment: String,
    /// Identifies the start of the leader's timeline in the engine's history. Since 0.12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
    /// Names in the spool that do not sort before this one belong to the leader's timeline. Since 0.12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline_from: Option<String>,
    /// Whether the leader's history lacks one of `params.lineages`. Since 0.12.
    #[serde(default, skip_serializing_if = "is_default")]
    pub diverged: bool,
}

/// How a verb that a mover called has ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// Meaning of its exit code.
    pub exit: Exit,
    /// Its output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<Value>,
    /// Why it is not done.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// A member's part in the archive of the log. It is no gauge: it changes when `state` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogStatus {
    /// Unix seconds since which the engine puts its log into the spool.
    pub since: i64,
    /// How far the store has it.
    pub state: LogState,
}

/// A terminating member's request to archive the segments that its engine's shutdown has spooled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LogTail {
    /// Unix seconds until which all writes were spooled. Only a leader that shut down cleanly reports it.
    pub complete_until: Option<i64>,
}

/// Result of the archiver's latest check of the store. Times are Unix seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ArchiveReport {
    /// When the backups in the store were last read.
    pub checked_at: Option<i64>,
    /// End of the newest backup with a log that the store had then.
    pub newest_backup: Option<i64>,
    /// Approximate disk space that the log after that backup needs in a restore.
    pub log_bytes: u64,
    /// End of the oldest backup whose log reaches the newest backup without a gap.
    pub recoverable_from: Option<i64>,
    /// Why the present state cannot be restored from the newest backup.
    pub problem: Option<ArchiveProblem>,
    /// The cluster is stopping, and the archiver collects the segments that the shutdown writes.
    pub draining: bool,
    /// Set by the agent: it is about to exit, and the archiver has not confirmed those segments.
    pub drain_failed: bool,
}

/// Damage to the newest backup or to the log after it. Times are Unix seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveProblem {
    /// End of that backup. A later backup resolves the problem.
    pub backup_finished: i64,
    /// The last time before a gap in the log.
    pub recoverable_to: Option<i64>,
    /// Names the damaged object.
    pub message: String,
}

/// How far a store has a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LogState {
    /// No mover has said anything yet.
    New,
    /// All but the last minutes.
    Current,
    /// Up to these Unix seconds.
    Behind(i64),
}
