//! Replication links between clusters: manifest declarations, verb input and output, and member
//! status (SPEC.md §5.12, §5.13).

use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Directory under `$DB_SECRETS` that contains the replication link's secrets.
pub const DIRECTORY: &str = "link";
/// File in [`DIRECTORY`] with the password that the linked database's engine logs in with.
pub const PASSWORD: &str = "password";
/// File in [`DIRECTORY`] with the agents' tunnel key: an Ed25519 seed in base64.
pub const KEY: &str = "key";
/// The loopback address that the tunnel forwards to the linked database's leader.
pub const TO_LEADER: Ipv4Addr = Ipv4Addr::new(127, 2, 0, 1);
/// The address from which the linked database's connections reach the engine.
pub const FROM_PEER: Ipv4Addr = Ipv4Addr::new(127, 3, 0, 1);

/// The replication topology of a link between two databases.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Topology {
    /// One database accepts writes, and the other is a read-only replica.
    #[default]
    Mirror,
    /// Both databases accept writes and replicate them to each other.
    Peer,
}

/// The replication link topology that an image supports (SPEC.md §5.12, §5.13).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Links {
    /// Configuration for mirror links, in which one database is a read-only replica of another.
    /// Absent if they are unsupported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Mechanism>,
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
            (Topology::Peer, &self.peer),
        ]
        .into_iter()
        .filter_map(|(family, it)| Some((family, it.as_ref()?)))
    }
}

/// How an image implements replication between two databases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Mechanism {
    /// The engine's name for the replication mechanism. It must match in both clusters.
    pub mechanism: String,
    /// Port on 127.0.0.1 to which the linked database's connections are forwarded.
    pub port: u16,
    /// Up to three additional engine ports, reached through the tunnel ports 7447 to 7449.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_ports: Vec<u16>,
    /// The unit in which the image reports replication lag, such as `bytes`.
    pub lag_unit: String,
    /// The component that replicates the data, if the engine does not do so itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The kind of objects that users can select for replication with `include`, such as `topics`.
    /// Absent if all data is mirrored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selects: Option<String>,
    /// Whether both linked databases must run the same engine version, apart from the patch number.
    #[serde(default)]
    pub same_line: bool,
}

impl Mechanism {
    /// Returns the engine's ports in the order of the corresponding tunnel ports.
    pub fn ports(&self) -> Vec<u16> {
        [&[self.port][..], &self.other_ports].concat()
    }
}

/// The role of a cluster in its replication link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LinkRole {
    /// The cluster accepts client writes.
    #[default]
    Writer,
    /// The cluster accepts neither client writes nor replicated data.
    Fenced,
    /// The cluster's data is being replaced, so that it can replicate from the linked database.
    Seeding,
    /// The cluster replicates from the linked database and rejects client writes.
    Mirror,
    /// The replication link has ended, and the cluster accepts client writes.
    Unlinked,
}

impl LinkRole {
    /// Whether clients may write.
    pub fn accepts_writes(self) -> bool {
        matches!(self, Self::Writer | Self::Unlinked)
    }
}

/// The desired state of a replication link, as passed to verbs (SPEC.md §5.12).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// ID of the replication link: twelve hexadecimal digits.
    pub id: String,
    /// The replication topology.
    #[serde(default)]
    pub family: Topology,
    /// Sequence number of the assignment of roles, such as writer and mirror, to the linked
    /// databases. It never decreases.
    pub epoch: u64,
    /// The role of this cluster in the replication link, such as writer or mirror.
    pub role: LinkRole,
    /// Whether the linked database may replicate from this cluster.
    pub serves: bool,
    /// During a switchover, the replication position at which the linked database stopped accepting
    /// writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Names or patterns of the objects to mirror. An empty list selects all objects.
    #[serde(default)]
    pub include: Vec<String>,
}

impl Link {
    /// Whether a switchover is waiting for this cluster's status. Neither cluster accepts writes
    /// during that time.
    pub fn is_switchover_pending(&self) -> bool {
        self.token.is_some() || self.role == LinkRole::Fenced && self.serves
    }

    /// Whether the tunnel forwards outgoing connections to the linked database.
    pub fn dials(&self) -> bool {
        match self.family {
            Topology::Mirror => matches!(self.role, LinkRole::Seeding | LinkRole::Mirror),
            Topology::Peer => self.serves,
        }
    }
}

/// The replication link configuration that agents receive in the cluster view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkView {
    /// The replication link settings that are passed to the image's verbs.
    pub link: Link,
    /// A counter that increases whenever a replication link of this cluster is created or removed.
    /// Agents reject a configuration with a lower value, or with the same value and a lower
    /// [`Link::epoch`].
    pub serial: u64,
    /// The latest request to replace this database's data so that it can replicate from the linked
    /// database.
    pub seed: Option<Seed>,
    /// Cluster UID of the linked database.
    pub peer: String,
    /// The linked database's replication endpoints, each as `host:port`.
    pub addresses: Vec<String>,
    /// Ed25519 public keys accepted from the other end of a tunnel, in base64.
    pub trusted: Vec<String>,
}

/// A request to replace a cluster's data so that it can replicate from the linked database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// Identifies the replication link for which the data replacement was requested. See
    /// [`LinkView::serial`].
    pub serial: u64,
    /// The link's role assignment number when the data replacement was requested. See
    /// [`Link::epoch`].
    pub epoch: u64,
    /// The member that replaces its data by running the `link-seed` verb.
    pub member: String,
}

/// The replication state of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ReplicationState {
    /// The linked database is not responding.
    Connecting,
    /// The initial copy is not complete yet.
    CatchingUp,
    /// The linked database is responding, and data is arriving or the replica is up to date.
    Replicating,
    /// The replica is behind, and no data is arriving.
    Stalled,
    /// Replication cannot continue from the existing data. The replica must be reseeded.
    Diverged,
}

/// Output of the image's `link-status` verb (SPEC.md §5.12). A field is absent if the member cannot
/// determine it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct LinkOutput {
    /// Whether the cluster contains no client data, so that making it a replica would lose nothing.
    pub empty: Option<bool>,
    /// The final replication position of a cluster that has stopped accepting writes: 1 to 200
    /// letters, digits and `-._:/`.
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

/// The replication link status that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkReport {
    /// The replication link state that the member received.
    pub link: Link,
    /// Sequence number that identifies the replication link to which this report refers. See
    /// [`LinkView::serial`].
    pub serial: u64,
    /// Whether `link` is stored on the member's volume and applied to its running engine.
    pub applied: bool,
    /// The last request to replace its data (`link-seed`) that the member completed.
    pub seeded: Option<Seed>,
    /// The replication state and lag that the `link-status` verb reported.
    pub output: LinkOutput,
}

/// Whether `text` is a well-formed replication position (token). Tokens must be validated because
/// they come from another cluster and are passed to verbs.
pub fn is_token(text: &str) -> bool {
    let is_valid_char = |it: char| it.is_ascii_alphanumeric() || "-._:/".contains(it);
    (1..=200).contains(&text.len()) && text.chars().all(is_valid_char)
}
