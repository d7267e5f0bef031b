//! What a verb is told: the JSON file `$DB_REQUEST` (SPEC §6).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::accounts::Account;
use crate::config::TypedSetting;
use crate::manifest::DurabilityLevel;
use crate::tls::Stage;
use crate::verb::Verb;

/// A verb's request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// Version of the standard that the caller speaks.
    pub standard: String,
    /// The verb called.
    pub verb: Verb,
    /// Stays the same when the call is repeated after a lost reply or *pending*.
    pub operation_id: String,
    /// 1 for the first call with this operation id.
    pub attempt: u32,
    /// Seconds until the call is killed.
    pub deadline_seconds: u32,
    /// The cluster.
    pub cluster: Cluster,
    /// Id of the member on which the verb runs; its entry is in `members`.
    #[serde(rename = "self")]
    pub self_id: String,
    /// Every member that the operator knows, of all components, dead and leaving ones too.
    pub members: Vec<Member>,
    /// Where the group is and where it goes.
    pub plan: Plan,
    /// What this member should be.
    pub intent: Intent,
    /// Id of the member acted on, when it is not `self`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Id of a healthy peer to work through.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// The container's limits.
    pub resources: Resources,
    /// What has happened on the member's first volume.
    #[serde(default)]
    pub volume: VolumeHistory,
    /// Every setting that the user gave, as written.
    pub config: BTreeMap<String, String>,
    /// Every setting of the manifest by key, typed: what the engine is to have.
    #[serde(default)]
    pub settings: BTreeMap<String, TypedSetting>,
    /// The settings with which the engine was started or last reconfigured; absent before the first
    /// start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_config: Option<BTreeMap<String, String>>,
    /// The durability level that the user chose.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<DurabilityLevel>,
    /// How far the engine is to be with TLS.
    #[serde(default)]
    pub tls: Stage,
    /// Every account.
    #[serde(default)]
    pub accounts: Vec<Account>,
    /// The link; absent where the cluster never had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<crate::link::Link>,
    /// Why the verb is called.
    pub reason: CallReason,
    /// The verb's own parameters.
    #[serde(default)]
    pub params: Map<String, Value>,
}

/// The cluster that a member belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// Identity of the cluster; a recreated Database has another.
    pub uid: String,
    /// Name of the Database.
    pub name: String,
    /// Immutable name for the engine: the Database's name and a short part of the uid.
    pub engine_name: String,
    /// Epoch of this group's leadership; verbs answer 23 to an older one than they have seen.
    pub epoch: u64,
    /// Whether the group was founded. An empty volume then never permits founding.
    pub founded: bool,
    /// Whether this member is the one that founds the group now: true only in calls that belong to
    /// the founding.
    pub founding: bool,
}

/// A member as the operator knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Identity: `<db>[-<component>][-<shard>]-<ordinal>`, also the pod's name.
    pub id: String,
    /// Number for engines that want one; never reused while data or registration of its former
    /// owner exists.
    pub numeric_id: u32,
    /// Immutable DNS name, resolvable before the member is ready.
    pub name: String,
    /// Last known IP address, of another member maybe that of before its last start; never identity.
    /// Empty while unknown.
    #[serde(default)]
    pub address: String,
    /// `host:port` at which clients outside Kubernetes reach it; only where the engine tells them that, and they are let in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertised: Option<String>,
    /// Component.
    pub component: String,
    /// Shard, 0 for components with one group.
    pub shard: u32,
    /// Ordinal in its group.
    pub ordinal: u32,
    /// Zone of the node on which its volume was first used. Empty where there are none, and before it is admitted.
    #[serde(default)]
    pub zone: String,
    /// Where it is in its life.
    pub state: MemberState,
    /// Whether it counts for quorum.
    pub vote: bool,
    /// Identity of its volume: a new volume has a new incarnation. Empty while unknown, and for a
    /// member without volumes; that of `self` is known in every call.
    #[serde(default)]
    pub incarnation: String,
    /// The engine's own id of it, as `found` or `join` answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine_id: Option<String>,
}

/// Where a member is in its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MemberState {
    /// Wanted; waits until the operator admits it.
    #[default]
    New,
    /// Admitted: it may start and join.
    Joining,
    /// Part of the engine's membership.
    Joined,
    /// `leave` was begun.
    Leaving,
    /// No longer part of it.
    Left,
    /// Lost with its volume.
    Dead,
}

/// Where the group is and where it goes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// Members joined now.
    pub current: u32,
    /// Members wanted.
    pub target: u32,
    /// Ids of members that come.
    pub joining: Vec<String>,
    /// Ids of members that go.
    pub leaving: Vec<String>,
}

/// What a member should be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Intent {
    /// The role wanted of `self`.
    pub role: IntentRole,
    /// Id of the group's leader, when one is decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Epoch in which that leader was decided.
    pub epoch: u64,
}

/// The role wanted of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum IntentRole {
    /// Take writes, after `promote`.
    Leader,
    /// Follow `intent.leader`.
    Follower,
    /// Not the caller's decision: members are equal, or the engine elects.
    None,
}

/// The container's limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Memory limit in bytes; 0 = none.
    pub memory_bytes: u64,
    /// CPU limit in thousandths of a core; 0 = none.
    pub cpu_millis: u64,
    /// Size of each volume in bytes, by name.
    pub volumes: BTreeMap<String, u64>,
}

/// What has happened on a volume, whatever it holds now. All are false for a member without
/// volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeHistory {
    /// An engine was up with it, or `clone` filled it.
    pub started: bool,
    /// `found` was done on it.
    pub founded: bool,
    /// `restore` has put a whole backup on it, which is what the cluster is founded with.
    pub restored: bool,
}

/// Why a verb is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CallReason {
    /// The member or cluster is made.
    Create,
    /// A restart, asked for or after a crash.
    Restart,
    /// Settings changed.
    Config,
    /// The engine's version changes.
    Upgrade,
    /// The member leaves.
    Leave,
    /// Every member stops.
    StopAll,
    /// The Database is deleted.
    Delete,
    /// The node is drained.
    Drain,
    /// A periodic look.
    Poll,
}

impl Request {
    /// The entry of the member on which the verb runs.
    pub fn self_member(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.id == self.self_id)
    }
}
