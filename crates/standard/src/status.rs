//! What an agent reports (SPEC appendix A): `GET /v1/status`, and a line on every change of `GET
//! /v1/watch`.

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

/// A member as its agent sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Version of the standard that the agent speaks.
    pub standard: String,
    /// Rises with every change of this report within one `boot_id`.
    pub revision: u64,
    /// Random name of this run of the container.
    pub boot_id: String,
    /// Version and SHA-256 of the running pilot.
    pub agent: AgentBuild,
    /// The member's id.
    pub member: String,
    /// The cluster's UID.
    pub cluster_uid: String,
    /// Identity of the volume, made by the agent when it first saw it empty; absent without a
    /// volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// Present address.
    pub address: String,
    /// Generation of the view held; absent before the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view_generation: Option<u64>,
    /// `digest` of the view held; absent before the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view_digest: Option<String>,
    /// Highest epoch of an operator that this agent has seen; an operator below it is refused.
    #[serde(default)]
    pub seen_epoch: u64,
    /// The engine.
    pub engine: EngineStatus,
    /// What `prepare` said last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<DataState>,
    /// Last answer of `role`; absent = unknown (engine not running, verb failed, answer too old).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleOutput>,
    /// Newest election that the member knows of, where members elect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub election: Option<ElectionStatus>,
    /// Last answer of `health`; absent = unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthOutput>,
    /// Settings.
    pub config: ConfigStatus,
    /// Volumes that are nearly full, by name: the highest mark reached, in percent. The marks are
    /// 80, 90, 95 and the view's `autoGrowPercent`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nearly_full: BTreeMap<String, u8>,
    /// Size of the file systems of those, in bytes: a report of before a volume grew tells by it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub full_at_bytes: BTreeMap<String, u64>,
    /// Whether a whole backup was restored on the volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
    /// Its spool, while the engine fills one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogStatus>,
    /// The archiver's latest report. Since 0.12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<crate::backup::ArchiveReport>,
    /// Its link, if its view has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<crate::link::LinkReport>,
    /// What keeps the member from going on, when something does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Blocked>,
    /// Current warnings and risks from the image's verbs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// Operations that are not yet done, and the last ones that ended (at most 8).
    #[serde(default)]
    pub operations: Vec<OperationReport>,
}

/// A warning or risk that a database image reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Warning {
    /// The member that reported it.
    pub member: String,
    /// The verb that reported it, such as `health` or `backup`.
    pub verb: String,
    /// The image's text.
    pub message: String,
    /// If set, the message describes a consequence of this disruption, not a current problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applies_to: Option<Disruption>,
}

/// What `backlot-agent status` prints for a person at a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Inspection {
    /// The report.
    pub status: MemberStatus,
    /// Thousandths of a core that the container used just now.
    pub cpu_millis: Option<u64>,
    /// Memory that it uses, without files that the kernel can drop.
    pub memory_bytes: Option<u64>,
    /// What is used of all its volumes.
    pub used_bytes: u64,
    /// What they can hold.
    pub volume_bytes: u64,
}

/// What the members of a group agreed on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ElectionStatus {
    /// Number of the election; only ever rises.
    pub term: u64,
    /// Who won it.
    pub leader: String,
    /// Who votes. A member that is to go must not be among them any more.
    pub voters: Vec<String>,
    /// The leader lease in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_milliseconds: Option<u64>,
}

/// Which build of the agent runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentBuild {
    /// Version.
    pub version: String,
    /// SHA-256 of the binary, lower case hex.
    pub sha256: String,
}

/// The engine's process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EngineStatus {
    /// Where it is.
    pub phase: EnginePhase,
    /// Starts since the container began.
    pub starts: u32,
    /// Unix seconds of the last start; absent when it never started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<i64>,
    /// How it last ended, with the tail of its output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_exit: Option<EngineExit>,
}

/// Where the engine is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EnginePhase {
    /// No view yet, or nothing permits a start (see `blocked`).
    Waiting,
    /// `prepare`, `found` or `clone` is at work.
    Preparing,
    /// Started, `health` does not answer *up* yet.
    Starting,
    /// Up.
    Running,
    /// A graceful stop is under way.
    Stopping,
    /// Stopped on order.
    Stopped,
    /// Ended by itself; the next start waits for its back-off.
    Crashed,
}

/// How the engine ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EngineExit {
    /// Exit code, when it exited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<i32>,
    /// Signal number, when a signal ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Unix seconds.
    pub at: i64,
    /// Last lines of its output, at most 2 KiB, without secrets; empty when it had been up, because
    /// engines print what their users say.
    pub output_tail: String,
}

/// Settings of the member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigStatus {
    /// Generation of the view whose settings the engine was started with or live settings were last
    /// applied from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_generation: Option<u64>,
    /// Keys whose wanted value waits for a restart; `durability`, `tls` and `exposure` stand for those fields of the spec.
    #[serde(default)]
    pub pending_restart: Vec<String>,
    /// The user's settings that the running engine has taken up.
    #[serde(default)]
    pub applied: BTreeMap<String, String>,
    /// Durability that the engine was started with, or that `reconfigure` has applied since. Where members
    /// elect: what their leader promises of every write, told by the leader only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<DurabilityLevel>,
    /// Memory that the engine was told of after its container got more; absent while it has what it began with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// TLS as `reconfigure` has read it back from the running engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<AppliedTls>,
    /// The `advertised` address that the engine was started with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertised: Option<String>,
    /// What `account` has done in it last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accounts: Option<AppliedAccounts>,
    /// What it has done about the view's rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<AppliedRotation>,
    /// Why the last `render` or `reconfigure` failed, or why the wanted settings are not in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Wanted settings that the engine refused at its start. It runs with the last ones that it
    /// took until others are wanted or a restart is asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<RefusedSettings>,
}

/// Settings with which an engine does not come up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RefusedSettings {
    /// Keys whose wanted value differs from the one in use.
    pub keys: Vec<String>,
    /// The engine's last words, or those of the verb that refused; without secrets.
    pub message: String,
}

/// Why a member does not go on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Blocked {
    /// The name of a [`BlockReason`](crate::block_reason::BlockReason).
    pub reason: String,
    /// What, why and what to do.
    pub message: String,
}
