//! Replication links between clusters: manifest declarations, verb input and output, and member
//! status (SPEC.md §5.12, §5.13).

use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Directory under `$DB_SECRETS` that contains the link's secrets.
pub const DIRECTORY: &str = "link";
/// File in [`DIRECTORY`] with the password that the peer's engine logs in with.
pub const PASSWORD: &str = "password";
/// File in [`DIRECTORY`] with the agents' tunnel key: an Ed25519 seed in base64.
pub const KEY: &str = "key";
/// The loopback address that the tunnel forwards to the peer's leader.
pub const TO_LEADER: Ipv4Addr = Ipv4Addr::new(127, 2, 0, 1);
/// The address from which the peer's connections reach the engine.
pub const FROM_PEER: Ipv4Addr = Ipv4Addr::new(127, 3, 0, 1);

/// The replication topology of a link between two databases.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Topology {
    /// One database accepts writes, and the other is a read-only replica.
    #[default]
    Mirror,
    /// One cluster spans both sites. Members at the target site do not vote.
    Stretch,
    /// Both databases accept writes and replicate them to each other.
    Peer,
}

/// The link topology that an image supports (SPEC.md §5.12, §5.13).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Links {
    /// Configuration for mirror links. Absent if they are unsupported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Mechanism>,
    /// Configuration for stretch links, in which members join the peer's cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stretch: Option<Mechanism>,
    /// Configuration for peer links, which replicate writes in both directions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<Mechanism>,
    /// The alternative to suggest to users for each unsupported topology.
    pub instead: BTreeMap<Topology, String>,
}

impl Links {
    /// Returns the declared topologies. A valid manifest declares at most one.
    pub fn offered(&self) -> impl Iterator<Item = (Topology, &Mechanism)> {
        [
            (Topology::Mirror, &self.mirror),
            (Topology::Stretch, &self.stretch),
            (Topology::Peer, &self.peer),
        ]
        .into_iter()
        .filter_map(|(family, it)| Some((family, it.as_ref()?)))
    }
}

/// How an image implements a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Mechanism {
    /// The engine's name for the replication mechanism. It must match in both clusters.
    pub mechanism: String,
    /// Port on 127.0.0.1 to which the peer's connections are forwarded.
    pub port: u16,
    /// Up to three additional engine ports, reached through the tunnel ports 7447 to 7449.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_ports: Vec<u16>,
    /// The unit of `lag`, such as `bytes`.
    pub lag_unit: String,
    /// The component that replicates the data, if the engine does not do so itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The kind of objects that `include` selects, such as `topics`. Absent if all data is
    /// mirrored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selects: Option<String>,
    /// Whether both clusters must run the same release line.
    #[serde(default)]
    pub same_line: bool,
    /// Overrides for `binding.extra` in a cluster that has or had the `Guest` role in a stretch
    /// link. `{link}` expands to that link's ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub guest_binding: BTreeMap<String, String>,
}

impl Mechanism {
    /// Returns the engine's ports in the order of the corresponding tunnel ports.
    pub fn ports(&self) -> Vec<u16> {
        [&[self.port][..], &self.other_ports].concat()
    }
}

/// The role of a cluster in its link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LinkRole {
    /// The cluster accepts client writes.
    #[default]
    Writer,
    /// The cluster accepts neither client writes nor replicated data.
    Fenced,
    /// The cluster's data is being replaced.
    Seeding,
    /// The cluster replicates from the peer and rejects client writes.
    Mirror,
    /// The members are part of the peer's cluster (a stretch link) and accept client writes.
    Guest,
    /// The link has ended, and the cluster accepts client writes.
    Unlinked,
}

impl LinkRole {
    /// Whether clients may write.
    pub fn accepts_writes(self) -> bool {
        self.is_independent() || self == Self::Guest
    }

    /// Whether the cluster operates independently of its peer.
    pub fn is_independent(self) -> bool {
        matches!(self, Self::Writer | Self::Unlinked)
    }
}

/// The desired state of a link, as passed to verbs (SPEC.md §5.12).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// ID of the link: twelve hexadecimal digits.
    pub id: String,
    /// The replication topology.
    #[serde(default)]
    pub family: Topology,
    /// Sequence number of the role assignment. It never decreases.
    pub epoch: u64,
    /// The role of this cluster.
    pub role: LinkRole,
    /// Whether the peer may replicate from this cluster.
    pub serves: bool,
    /// The final data position of the fenced peer, during a switchover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Names or patterns of the objects to mirror. An empty list selects all objects.
    #[serde(default)]
    pub include: Vec<String>,
    /// ID of the most recent stretch link, current or past, in which this cluster became a `Guest`.
    #[serde(default, rename = "guestOf", skip_serializing_if = "Option::is_none")]
    pub guest_of: Option<String>,
}

impl Link {
    /// Whether a switchover is waiting for this cluster's status. Neither cluster accepts writes
    /// during that time.
    pub fn is_switchover_pending(&self) -> bool {
        self.token.is_some() || self.role == LinkRole::Fenced && self.serves
    }

    /// Whether the tunnel forwards outgoing connections to the peer.
    pub fn dials(&self) -> bool {
        match self.family {
            Topology::Mirror => matches!(self.role, LinkRole::Seeding | LinkRole::Mirror),
            Topology::Stretch | Topology::Peer => self.serves,
        }
    }
}

/// The link configuration that agents receive in the cluster view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkView {
    /// The part that is passed to verbs.
    pub link: Link,
    /// Increases whenever a link of this cluster begins or ends. Agents reject a configuration with
    /// a lower serial, or with the same serial and a lower link epoch.
    pub serial: u64,
    /// The most recently requested replacement of the data.
    pub seed: Option<Seed>,
    /// UID of the peer's cluster.
    pub peer: String,
    /// The peer's link endpoints, each as `host:port`.
    pub addresses: Vec<String>,
    /// Ed25519 public keys accepted from the other end of a tunnel, in base64.
    pub trusted: Vec<String>,
}

/// A request to replace a cluster's data so that it can replicate from its peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// [`LinkView::serial`] at the time of the request.
    pub serial: u64,
    /// [`Link::epoch`] at the time of the request.
    pub epoch: u64,
    /// The member that runs `link-seed`. Absent in a stretch link, where all members run it.
    pub member: Option<String>,
}

impl Seed {
    /// Whether `member` must run `link-seed`.
    pub fn is_for(&self, member: &str) -> bool {
        self.member.as_ref().is_none_or(|it| it == member)
    }
}

/// The replication state of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ReplicationState {
    /// The peer is not responding.
    Connecting,
    /// The initial copy is not complete yet.
    CatchingUp,
    /// The peer is responding, and data is arriving or the replica is up to date.
    Replicating,
    /// The replica is behind, and no data is arriving.
    Stalled,
    /// Replication cannot continue from the existing data. The replica must be reseeded.
    Diverged,
}

/// Output of `link-status` (SPEC.md §5.12). A field is absent if the member cannot determine it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct LinkOutput {
    /// Whether the cluster contains no client data that `link-seed` would discard.
    pub empty: Option<bool>,
    /// The final data position of a fenced cluster: 1 to 200 letters, digits and `-._:/`.
    pub token: Option<String>,
    /// Whether the mirror has all data up to the former writer's final position (`link.token` in
    /// the request).
    pub reached: Option<bool>,
    /// The replication state.
    pub flow: Option<ReplicationState>,
    /// Replication lag, in the manifest's `lagUnit`.
    pub lag: Option<u64>,
    /// Replication lag, in seconds.
    pub lag_seconds: Option<u64>,
    /// The current problem, if any, and the next step.
    pub message: Option<String>,
}

/// The link status that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkReport {
    /// The link state that the member received.
    pub link: Link,
    /// The [`LinkView::serial`] that came with `link`.
    pub serial: u64,
    /// Whether `link` is stored on the member's volume and applied to its running engine.
    pub applied: bool,
    /// The last request to replace its data (`link-seed`) that the member completed.
    pub seeded: Option<Seed>,
    /// The output of `link-status` for `link`.
    pub output: LinkOutput,
}

/// Whether `text` is a well-formed position token. Tokens must be validated because they come from
/// another cluster and are passed to verbs.
pub fn is_token(text: &str) -> bool {
    let is_valid_char = |it: char| it.is_ascii_alphanumeric() || "-._:/".contains(it);
    (1..=200).contains(&text.len()) && text.chars().all(is_valid_char)
}
