//! `/db/manifest.yaml`: the declarative description of a database type (SPEC.md §3).
//!
//! Unknown fields are ignored, so that an older operator can read a newer minor version. Unknown
//! enum values are rejected.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::accounts::Accounts;
use crate::backup::Backup;
use crate::binding::{Binding, Discovery, SecretSpec};
use crate::changes::{Resource, Task, Upgrade};
use crate::config::Setting;
use crate::metrics::Metrics;
use crate::pass_through::PassThrough;
use crate::refusal::Refusals;
use crate::tls::Tls;
use crate::verb::{Verb, VerbOverride};

/// The manifest of a database image (SPEC.md §3).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// Version of the standard that the image is written for, e.g. `"0.2"`.
    pub standard: String,
    /// Name of the engine, e.g. `acme`: lowercase letters, digits, dashes.
    pub engine: String,
    /// Version of the engine, e.g. `2.11.3`.
    pub version: String,
    /// Components of a cluster. Most database types have a single component, named `data`.
    #[serde(default = "default_components")]
    pub components: Vec<Component>,
    /// How the leader of a group is elected.
    #[serde(default)]
    pub elections: Elections,
    /// Supported durability levels. The first is the default for `spec.durability`.
    #[serde(default)]
    pub durability: Vec<Durability>,
    /// How members are added and removed.
    #[serde(default)]
    pub membership: Membership,
    /// Order of a rolling restart.
    #[serde(default)]
    pub roll: Roll,
    /// Ports of the engine.
    pub ports: Vec<Port>,
    /// Volumes of a member; the agent keeps its state at the root of the first.
    #[serde(default)]
    pub volumes: Vec<Volume>,
    /// Settings that users may change, by key.
    #[serde(default)]
    pub config: BTreeMap<String, Setting>,
    /// Rules for the settings that `config` does not declare. Absent if such settings are rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pass_through: Option<PassThrough>,
    /// Secrets that are generated once per cluster and passed to verbs as files.
    #[serde(default)]
    pub secrets: Vec<SecretSpec>,
    /// How applications connect.
    pub binding: Binding,
    /// How the engine announces its members to clients. Absent if clients use only the binding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Discovery>,
    /// How applications connect with TLS. Absent if the image does not support TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// Supported account features. Absent if the image does not support accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accounts: Option<Accounts>,
    /// Error texts by which tests recognize a refused client.
    #[serde(default, skip_serializing_if = "Refusals::is_empty")]
    pub refusals: Refusals,
    /// Kinds of objects that users can declare, keyed by the engine's name for each kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub objects: BTreeMap<String, crate::objects::ObjectKind>,
    /// The kinds of replication to other databases that the image supports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<crate::link::Links>,
    /// How the image imports the data of another server. Absent if it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<crate::import::ImportSupport>,
    /// Startup timeout and failure detection.
    #[serde(default)]
    pub startup: Startup,
    /// How the engine is stopped.
    #[serde(default)]
    pub stop: Stop,
    /// Security requirements of the container.
    #[serde(default)]
    pub security: Security,
    /// How often the agent checks the engine's role and health.
    #[serde(default)]
    pub poll: Poll,
    /// Where the engine's own Prometheus metrics are served.
    #[serde(default)]
    pub metrics: Option<Metrics>,
    /// How data is backed up. Absent if the image does not support backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    /// Supported upgrades from other release lines to this version.
    #[serde(default, skip_serializing_if = "Upgrade::is_absent")]
    pub upgrade: Upgrade,
    /// Resources that can be increased without a restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resize: Vec<Resource>,
    /// Maintenance tasks that users can request. The `maintain` verb runs them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub maintenance: Vec<Task>,
    /// Overrides of the default execution rules, by verb.
    #[serde(default)]
    pub verbs: BTreeMap<Verb, VerbOverride>,
}

fn default_components() -> Vec<Component> {
    vec![Component::default()]
}

/// A set of identically configured members of a cluster (SPEC.md §1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Component {
    /// Name of the component. It is part of member names, unless it is `data`.
    pub name: String,
    /// Whether a group of this component has a leader.
    pub leader: Leadership,
    /// How many members a group may have.
    pub members: MemberCount,
    /// Minimum memory that a member needs, in bytes.
    pub minimum_memory_bytes: u64,
    /// Components that must be ready before this one is bootstrapped.
    pub depends_on: Vec<String>,
    /// The component whose engine cluster these members join. If that component has members, this
    /// one is not bootstrapped and its members do not vote (SPEC.md §9.11).
    pub joins: Option<String>,
    /// Range of the numeric IDs that this component's members may have. Defaults to
    /// `membership.ids`.
    pub ids: Option<IdRange>,
    /// Whether members are stateless. They then have no volumes and skip `prepare` and `join`.
    pub stateless: bool,
    /// Set if the members only forward client connections, as a connection pooler does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Proxy>,
}

/// How clients reach a component that forwards their connections (SPEC.md §5.15).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Proxy {
    /// Binding keys that are repeated as `COMPONENT-KEY`, with the component's Service as the host.
    pub binding_keys: Vec<String>,
}

impl Default for Component {
    fn default() -> Self {
        Self {
            name: "data".to_owned(),
            leader: Leadership::None,
            members: MemberCount::default(),
            minimum_memory_bytes: 64 * 1024 * 1024,
            depends_on: vec![],
            joins: None,
            ids: None,
            stateless: false,
            proxy: None,
        }
    }
}

/// Whether a component has no leader, one leader, or one leader per shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Leadership {
    /// Any healthy member serves reads and writes.
    #[default]
    None,
    /// A single group, whose leader accepts writes.
    One,
    /// Several groups (shards), a leader in each.
    PerShard,
}

/// Limits of the number of members in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberCount {
    /// Minimum number of members. Use 0 for an optional component.
    pub min: u32,
    /// Default number of members. For an optional component (`min` is 0), only a member count that
    /// the user sets on that component overrides this default.
    pub default: u32,
    /// Maximum number of members.
    pub max: u32,
    /// Whether the number of members must be odd.
    pub odd: bool,
}

impl Default for MemberCount {
    fn default() -> Self {
        Self {
            min: 1,
            default: 3,
            max: 999,
            odd: false,
        }
    }
}

/// How a group's leader is elected (SPEC.md §5.4).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Elections {
    /// There is no leader, and all members are equal.
    None,
    /// The engine elects the leader, and `role` reports the outcome.
    #[default]
    Engine,
    /// The agents elect the leader. After every start, the engine rejects writes until the
    /// `promote` verb has run.
    Agent,
}

/// A durability level that the image guarantees (SPEC.md §10).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Durability {
    /// The level, as users write it in `spec.durability`.
    pub level: DurabilityLevel,
    /// How a member has stored a write when it acknowledges the write.
    pub confirms: Confirms,
    /// Maximum seconds of acknowledged writes that a failover can lose. Absent for lossless levels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss_bound_seconds: Option<u32>,
}

/// A durability level. No level silently degrades to a weaker one.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum DurabilityLevel {
    /// An acknowledged write is on a majority of the voters.
    Quorum,
    /// An acknowledged write is on the leader.
    Async,
}

/// How a member has stored a write when it acknowledges the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Confirms {
    /// Written and flushed to stable storage.
    Flushed,
    /// Received in memory.
    Received,
}

/// How members are added and removed (SPEC.md §5.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Membership {
    /// Whether members join and leave one at a time or several at once.
    pub change: MembershipChange,
    /// Whether new members can start in parallel.
    pub start: StartOrder,
    /// Whether one member alone can create the engine's cluster.
    pub founding: BootstrapMode,
    /// Whether the engine needs a quorum. Scale-down and disruptions then preserve a majority of
    /// the engine's member list.
    pub quorum: bool,
    /// Whether a copy of a volume may start in another namespace: the engine uses no peer address
    /// stored in its data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub relocatable: bool,
    /// Range of the numeric ids that the engine accepts.
    pub ids: IdRange,
}

/// How many members may change at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MembershipChange {
    /// One join or leave at a time.
    #[default]
    One,
    /// Several members can join or leave at a time.
    Set,
}

/// How new members start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum StartOrder {
    /// New members start in parallel.
    #[default]
    Parallel,
    /// Each new member must join before the next one starts.
    Serial,
}

/// Which members must be running to bootstrap the engine's cluster (SPEC.md §9.5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BootstrapMode {
    /// Only the bootstrap member. The other members start once the cluster exists.
    #[default]
    Alone,
    /// The bootstrap member and the others start in parallel, for engines that need several members
    /// to form a cluster. `found` exits with code 10 until the cluster exists.
    Together,
}

/// Inclusive range of numeric ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdRange {
    /// Smallest id.
    pub min: u32,
    /// Largest id.
    pub max: u32,
}

impl Default for IdRange {
    fn default() -> Self {
        Self {
            min: 1,
            max: 65_535,
        }
    }
}

/// Order of a rolling restart within a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Roll {
    /// Which role restarts first.
    pub order: RollOrder,
}

/// Which role goes first in a rolling restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum RollOrder {
    /// Followers, then the leader.
    #[default]
    LeaderLast,
    /// The leader, then followers.
    LeaderFirst,
    /// Members restart in the order of their ordinals, regardless of role.
    Any,
}

/// A port of the engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Port {
    /// Name, a Kubernetes port name (at most 15 characters).
    pub name: String,
    /// Port number, from 1 to 65535. Ports 7443 and 7444 are reserved for the agent.
    #[schemars(range(min = 1, max = 65_535))]
    pub port: u16,
    /// Transport protocol of the port: TCP or UDP.
    #[serde(default)]
    pub protocol: Protocol,
    /// The kind of traffic that the port serves.
    pub purpose: PortPurpose,
}

/// Transport protocol of a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Protocol {
    /// TCP.
    #[default]
    #[serde(rename = "TCP")]
    Tcp,
    /// UDP.
    #[serde(rename = "UDP")]
    Udp,
}

/// The kind of traffic that a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PortPurpose {
    /// Application traffic. The port is included in the Services.
    Client,
    /// Traffic between members of the same cluster.
    Peer,
    /// Administrative traffic.
    Admin,
    /// Prometheus metrics scraping.
    Metrics,
}

/// A volume of every member of a stateful component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// Name of the volume. By convention, the first volume is named `data`.
    pub name: String,
    /// Absolute mount path. The engine must use a subdirectory; `.backlot` belongs to the agent.
    pub path: String,
    /// When the engine can use the additional space after a volume expansion.
    #[serde(default)]
    pub grow: Grow,
}

/// When the engine can use the additional space after a volume expansion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Grow {
    /// The engine can use an expanded volume without a restart.
    #[default]
    Online,
    /// The engine uses the additional space only after a restart.
    Restart,
}

/// Startup timeout and failure detection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Startup {
    /// Seconds after which the engine is restarted if the image's `health` verb has not yet
    /// reported `up`.
    pub max_seconds: u32,
    /// Texts that the engine prints when it cannot start because its data is corrupt.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub corruption_messages: Vec<String>,
}

impl Default for Startup {
    fn default() -> Self {
        Self {
            max_seconds: 300,
            corruption_messages: vec![],
        }
    }
}

/// How the engine is stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Stop {
    /// Signals to send, in order. `SIGKILL` follows when the last step times out.
    pub sequence: Vec<StopSignal>,
    /// Exit codes that count as a clean stop, besides 0 and termination by a signal in `sequence`.
    pub ok_exit_codes: Vec<i32>,
}

impl Default for Stop {
    fn default() -> Self {
        Self {
            sequence: vec![StopSignal {
                signal: Signal::Term,
                seconds: 60,
            }],
            ok_exit_codes: vec![],
        }
    }
}

impl Stop {
    /// Returns the total time that the engine has to shut down before it receives `SIGKILL`, in
    /// seconds.
    pub fn total_seconds(&self) -> u32 {
        self.sequence.iter().map(|step| step.seconds).sum()
    }
}

/// One step of the shutdown sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StopSignal {
    /// The signal to send to the engine.
    pub signal: Signal,
    /// Seconds to wait for the exit.
    pub seconds: u32,
}

/// A signal that the agent can send to stop the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Signal {
    /// SIGTERM.
    #[serde(rename = "SIGTERM")]
    Term,
    /// SIGINT.
    #[serde(rename = "SIGINT")]
    Int,
    /// SIGQUIT.
    #[serde(rename = "SIGQUIT")]
    Quit,
}

/// Security requirements of the container. The root file system is always read-only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Security {
    /// Writable directories (emptyDir), e.g. `/tmp`. `/run/db` is always available, in memory.
    pub scratch: Vec<String>,
    /// Minimum size of `/dev/shm`, which grows with the memory limit; 0 leaves the runtime's
    /// default.
    pub shared_memory_bytes: u64,
    /// Numeric user id when the platform assigns none; must not be 0.
    pub uid: Option<u32>,
}

/// How often the agent checks the engine's role and health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Poll {
    /// Seconds between polls while the member is stable; the agent polls faster during changes.
    pub seconds: u32,
}

impl Default for Poll {
    fn default() -> Self {
        Self { seconds: 5 }
    }
}
