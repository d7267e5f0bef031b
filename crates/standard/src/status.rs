//! The member status that an agent reports (SPEC.md, appendix A). `GET /v1/status` returns it, and
//! `GET /v1/watch` streams one line per change.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::accounts::AppliedAccounts;
use crate::backup::LogStatus;
use crate::manifest::DurabilityLevel;
use crate::operation::OperationReport;
use crate::result::{DataState, Disruption, HealthOutput, RoleOutput};
use crate::rotation::AppliedRotation;
use crate::tls::AppliedTls;

/// The status of a member, as reported by its agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Version of the standard that the agent implements.
    pub standard: String,
    /// Increases with every status change within one `boot_id`.
    pub revision: u64,
    /// Random ID of this run of the container.
    pub boot_id: String,
    /// Version and SHA-256 of the running agent runtime.
    pub agent: AgentBuild,
    /// The member's id.
    pub member: String,
    /// The cluster's UID.
    pub cluster_uid: String,
    /// Identity of the volume, generated when the agent first found it empty. Absent if the member
    /// has no volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// The member's current IP address.
    pub address: String,
    /// Generation of the configuration (cluster view) last accepted from the operator, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view_generation: Option<u64>,
    /// Digest of the configuration (cluster view) last accepted from the operator, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view_digest: Option<String>,
    /// Highest fencing token (epoch) that the agent has received from an operator. The agent
    /// rejects requests with a lower epoch, because they come from an operator instance that was
    /// replaced.
    #[serde(default)]
    pub seen_epoch: u64,
    /// The state of the engine's process.
    pub engine: EngineStatus,
    /// The state of the data on the volume, as last reported by the image's `prepare` verb.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<DataState>,
    /// The latest output of `role`. Absent if the engine is not running, the verb failed or the
    /// output is stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleOutput>,
    /// The latest election known to the member, if the agents elect the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub election: Option<ElectionStatus>,
    /// The latest output of the image's `health` verb. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthOutput>,
    /// The applied and pending configuration.
    pub config: ConfigStatus,
    /// Volumes that are nearly full, by name, with the highest usage threshold reached in percent.
    /// The thresholds are 80, 90, 95 and the configured `autoGrowPercent`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nearly_full: BTreeMap<String, u8>,
    /// File system size of each nearly full volume, in bytes. The operator uses it to recognize a
    /// report that predates a volume expansion.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub full_at_bytes: BTreeMap<String, u64>,
    /// Whether a complete backup was restored on the volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
    /// Log archiving status, while the engine keeps log segments for archiving.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogStatus>,
    /// The log archiver's latest report on whether the backups and archived log are restorable.
    /// Since 0.12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<crate::backup::ArchiveReport>,
    /// The latest progress report of a backup or restore, which may have ended since. Since 0.13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<crate::backup::TransferReport>,
    /// The data that a running verb, such as `clone`, has written to the volumes. Since 0.13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loading: Option<crate::operation::Throughput>,
    /// Status of the replication link, if one is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<crate::link::LinkReport>,
    /// The state of the current import step, if this member runs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<Box<crate::import::ImportReport>>,
    /// Why the member cannot proceed, if it is blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Blocked>,
    /// Current warnings and risks from the image's verbs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// Running operations and the most recently finished ones (at most 8).
    #[serde(default)]
    pub operations: Vec<OperationReport>,
}

/// A warning or risk that a database image reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Warning {
    /// The member that reported the warning.
    pub member: String,
    /// The verb that reported the warning, such as `health` or `backup`.
    pub verb: String,
    /// The text of the warning, as reported by the database image.
    pub message: String,
    /// If set, the message describes a consequence of this disruption, not a current problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applies_to: Option<Disruption>,
}

/// The output of `backlot-agent status`: the member's status and resource usage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Inspection {
    /// The member's status.
    pub status: MemberStatus,
    /// Current CPU usage of the container, in millicores.
    pub cpu_millis: Option<u64>,
    /// Memory usage of the container in bytes, excluding reclaimable page cache.
    pub memory_bytes: Option<u64>,
    /// Used space on all of the member's volumes, in bytes.
    pub used_bytes: u64,
    /// Total capacity of the member's volumes, in bytes.
    pub volume_bytes: u64,
    /// The current value of each metric in the manifest's `metrics.panels`, summed over its labels.
    /// Only `backlot-agent metrics` reports them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub engine_metrics: BTreeMap<String, f64>,
}

/// The outcome of a group's leader election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ElectionStatus {
    /// The election term, which never decreases.
    pub term: u64,
    /// ID of the elected leader.
    pub leader: String,
    /// IDs of the voters. A member must leave this list before it can be removed.
    pub voters: Vec<String>,
    /// The current duration of the leader lease, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_milliseconds: Option<u64>,
}

/// Which build of the agent runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentBuild {
    /// Version of the agent.
    pub version: String,
    /// SHA-256 of the binary, lower case hex.
    pub sha256: String,
}

/// The engine's process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EngineStatus {
    /// The engine's lifecycle phase.
    pub phase: EnginePhase,
    /// Number of engine starts since the container started.
    pub starts: u32,
    /// Time of the last start, in Unix seconds. Absent if the engine has never started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<i64>,
    /// The engine's last exit, with the tail of its output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_exit: Option<EngineExit>,
}

/// The lifecycle phase of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EnginePhase {
    /// The operator has not sent a configuration yet, or the start is blocked (see `blocked`).
    Waiting,
    /// The data is being checked, initialized or cloned before the engine starts.
    Preparing,
    /// The engine has started, but `health` has not reported `up` yet.
    Starting,
    /// The engine is up.
    Running,
    /// A graceful stop is under way.
    Stopping,
    /// The engine was stopped on request.
    Stopped,
    /// The engine exited unexpectedly and will be restarted after a backoff.
    Crashed,
}

/// How the engine's process terminated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EngineExit {
    /// The exit code, if the process exited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<i32>,
    /// The signal number, if a signal terminated the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Time of the exit, in Unix seconds.
    pub at: i64,
    /// The last lines of output, at most 2 KiB, with secrets redacted. Empty if the engine had been
    /// up, because its output can then contain user data.
    pub output_tail: String,
}

/// The applied and pending configuration of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigStatus {
    /// Generation of the configuration whose settings were last applied, at a start or by the
    /// image's `reconfigure` verb.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_generation: Option<u64>,
    /// Keys whose desired value takes effect only after a restart. `durability`, `tls` and
    /// `exposure` refer to those fields of the spec.
    #[serde(default)]
    pub pending_restart: Vec<String>,
    /// The user's settings that are in effect in the running engine.
    #[serde(default)]
    pub applied: BTreeMap<String, String>,
    /// The durability level applied at the start or by the image's `reconfigure` verb. If the
    /// agents elect the leader, only the leader reports it, as the level guaranteed for every
    /// write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<DurabilityLevel>,
    /// The memory limit applied to the engine after an in-place resize, in bytes. Absent if the
    /// limit has not changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The TLS state in effect, as read from the running engine by the `reconfigure` verb.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<AppliedTls>,
    /// The `advertised` address that the engine was started with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertised: Option<String>,
    /// The result of the last attempt to apply user accounts to the engine with the `account` verb.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accounts: Option<AppliedAccounts>,
    /// The result of applying the current step of a secret rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<AppliedRotation>,
    /// Why the last `render` or `reconfigure` failed, or why the desired settings are not in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Desired settings that the engine rejected at startup. The engine runs with the last working
    /// settings until the desired settings change or a restart is requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<RefusedSettings>,
}

/// Settings that prevent the engine from starting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RefusedSettings {
    /// Keys whose desired value differs from the one in use.
    pub keys: Vec<String>,
    /// The last output of the engine or of the verb that failed, with secrets redacted.
    pub message: String,
}

/// Why a member cannot proceed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Blocked {
    /// The name of a [`BlockReason`](crate::block_reason::BlockReason).
    pub reason: String,
    /// The problem, its cause and the next step.
    pub message: String,
}
