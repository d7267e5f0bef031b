//! Links between clusters: what an image offers, is told, and answers (SPEC §5.12, §5.13).

use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Directory below `$DB_SECRETS`.
pub const DIRECTORY: &str = "link";
/// Its file with the password by which the peer's engine logs in.
pub const PASSWORD: &str = "password";
/// Its file with the agents' key for the tunnel: an Ed25519 seed in base64.
pub const KEY: &str = "key";
/// The address at which the tunnel leads to the peer's leader.
pub const TO_LEADER: Ipv4Addr = Ipv4Addr::new(127, 2, 0, 1);
/// The address from which the peer's connections reach the engine.
pub const FROM_PEER: Ipv4Addr = Ipv4Addr::new(127, 3, 0, 1);

/// What a link makes of two databases.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Family {
    /// One takes writes, the other has a copy.
    #[default]
    Mirror,
    /// One cluster with members at both sites; those of the target have no vote.
    Stretch,
    /// Two clusters that pass each other what their clients write.
    Peer,
}

/// The links of a type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Links {
    /// How it mirrors; absent where it cannot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Mechanism>,
    /// How its members become guests of another cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stretch: Option<Mechanism>,
    /// How two of its clusters pass each other what is written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<Mechanism>,
    /// What people can do in the place of a family that it lacks.
    pub instead: BTreeMap<Family, String>,
}

impl Links {
    /// The families that it names; a valid manifest has at most one.
    pub fn offered(&self) -> impl Iterator<Item = (Family, &Mechanism)> {
        [
            (Family::Mirror, &self.mirror),
            (Family::Stretch, &self.stretch),
            (Family::Peer, &self.peer),
        ]
        .into_iter()
        .filter_map(|(family, it)| Some((family, it.as_ref()?)))
    }
}

/// How a type makes a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Mechanism {
    /// The engine's word for it.
    pub mechanism: String,
    /// Port at 127.0.0.1 to which the peer's connections are passed.
    pub port: u16,
    /// Up to three more, to which the tunnel's next ports lead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_ports: Vec<u16>,
    /// What `lag` counts.
    pub lag_unit: String,
    /// The component that copies, where the engine does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// What `include` names; absent where all data is mirrored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selects: Option<String>,
    /// Whether both must have versions of one line.
    #[serde(default)]
    pub same_line: bool,
    /// What replaces entries of `binding.extra` in a cluster that is or was a guest; `{link}` is that link's id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub guest_binding: BTreeMap<String, String>,
}

impl Mechanism {
    /// The engine's ports, in the order of the tunnel's.
    pub fn ports(&self) -> Vec<u16> {
        [&[self.port][..], &self.other_ports].concat()
    }
}

/// What a cluster is in its link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LinkRole {
    /// Clients write.
    #[default]
    Writer,
    /// Its data stands still.
    Fenced,
    /// Its data is being replaced.
    Seeding,
    /// Its data comes from the peer.
    Mirror,
    /// Its members are a part of the peer's cluster, and clients write.
    Guest,
    /// The link is over, and clients write.
    Unlinked,
}

impl LinkRole {
    /// Whether clients may write.
    pub fn takes_writes(self) -> bool {
        self.stands_alone() || self == Self::Guest
    }

    /// Whether it would be the same without the link.
    pub fn stands_alone(self) -> bool {
        matches!(self, Self::Writer | Self::Unlinked)
    }
}

/// A link as verbs are told of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// Twelve hexadecimal digits.
    pub id: String,
    /// What it makes of the two.
    #[serde(default)]
    pub family: Family,
    /// Number of the decision that it follows; only rises.
    pub epoch: u64,
    /// What this cluster is.
    pub role: LinkRole,
    /// Whether the peer may read.
    pub serves: bool,
    /// The end of the fenced peer's data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// What is mirrored; nothing means all.
    #[serde(default)]
    pub include: Vec<String>,
    /// Id of the last stretch, this link or an earlier one, in which the cluster became a guest.
    #[serde(default, rename = "guestOf", skip_serializing_if = "Option::is_none")]
    pub guest_of: Option<String>,
}

impl Link {
    /// Whether a switchover waits for what this cluster answers, and nobody writes meanwhile.
    pub fn is_awaited(&self) -> bool {
        self.token.is_some() || self.role == LinkRole::Fenced && self.serves
    }

    /// Whether the tunnel leads to the peer.
    pub fn dials(&self) -> bool {
        match self.family {
            Family::Mirror => matches!(self.role, LinkRole::Seeding | LinkRole::Mirror),
            Family::Stretch | Family::Peer => self.serves,
        }
    }
}

/// A link as agents are told of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkView {
    /// What verbs are told.
    pub link: Link,
    /// Rises with each link of this cluster, and with its end. A view with a lower one, or then a lower epoch, is refused.
    pub serial: u64,
    /// The last replacement of the data.
    pub seed: Option<Seed>,
    /// UID of the peer's cluster.
    pub peer: String,
    /// Its door, each as `host:port`.
    pub addresses: Vec<String>,
    /// Ed25519 public keys that the other end of a tunnel may have, in base64.
    pub trusted: Vec<String>,
}

/// One replacement of a cluster's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// [`LinkView::serial`] when it was decided.
    pub serial: u64,
    /// [`Link::epoch`] then.
    pub epoch: u64,
    /// The member that does it; in a stretch all do.
    pub member: Option<String>,
}

impl Seed {
    /// Whether this member does it.
    pub fn is_for(&self, member: &str) -> bool {
        self.member.as_ref().is_none_or(|it| it == member)
    }
}

/// Whether data moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Flow {
    /// The peer does not answer.
    Connecting,
    /// The first copy is not whole.
    CatchingUp,
    /// The peer has answered just now, and data has arrived or none is missing.
    Replicating,
    /// Data is missing, and none arrives.
    Stalled,
    /// It cannot go on with the data that it has.
    Diverged,
}

/// Output of `link-status`; what is absent, this member cannot tell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct LinkOutput {
    /// Whether `link-seed` would discard nothing that a client has made.
    pub empty: Option<bool>,
    /// The end of the data of a cluster that is fenced; see [`is_token`].
    pub token: Option<String>,
    /// Whether it has all data up to the request's token.
    pub reached: Option<bool>,
    /// Whether data moves.
    pub flow: Option<Flow>,
    /// What the peer has more, in the manifest's `lagUnit`.
    pub lag: Option<u64>,
    /// For how long it has had that.
    pub lag_seconds: Option<u64>,
    /// What is wrong, and what to do.
    pub message: Option<String>,
}

/// What a member reports of its link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkReport {
    /// What it was told.
    pub link: Link,
    /// [`LinkView::serial`] of that.
    pub serial: u64,
    /// Whether that is on its volume, and in force in its running engine.
    pub applied: bool,
    /// The last seed that it has done.
    pub seeded: Option<Seed>,
    /// What `link-status` has answered to that.
    pub output: LinkOutput,
}

/// Whether a text may be a token. It comes from another cluster, and reaches verbs.
pub fn is_token(text: &str) -> bool {
    let fits = |it: char| it.is_ascii_alphanumeric() || "-._:/".contains(it);
    (1..=200).contains(&text.len()) && text.chars().all(fits)
}
