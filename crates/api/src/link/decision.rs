//! What hub and sites tell each other of a link.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An end of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Side {
    /// The one that `spec.source` names.
    #[default]
    Source,
    /// The one that `spec.target` names.
    Target,
}

impl Side {
    /// Both, in the order of their [`index`](Self::index).
    pub const BOTH: [Self; 2] = [Self::Source, Self::Target];

    /// Its place in a pair.
    pub fn index(self) -> usize {
        self as usize
    }

    /// The other one.
    #[must_use]
    pub fn other(self) -> Self {
        Self::BOTH[1 - self.index()]
    }
}

/// Who writes, and what the other does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Decision {
    /// Its number; only rises.
    pub epoch: u64,
    /// Whose data counts.
    pub writer: Side,
    /// What goes on.
    pub phase: Phase,
    /// When it was made.
    #[schemars(length(max = 40))]
    pub since: Time,
}

/// What goes on in a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    /// Both are looked at, and nothing is changed.
    Proposed,
    /// The other's data is replaced by a copy of the writer's.
    Seeding,
    /// The other follows the writer.
    Mirroring,
    /// The writer is fenced, until the other has all its data.
    Switching,
    /// The writer was forced. The other is fenced, and keeps what it has.
    Forced,
    /// Both take writes, as a Stretch or as Peers.
    Joined,
    /// The link is deleted. A mirror or a guest is fenced.
    Ended,
}

/// Who an end is. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// UID of its cluster.
    #[schemars(length(max = 64))]
    pub cluster_uid: String,
    /// Its X25519 key for this link, in base64.
    #[schemars(length(max = 44))]
    pub public_key: String,
}

/// How far a mirror is behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Lag {
    /// In time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// In `unit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amount: Option<u64>,
    /// What the type counts, e.g. bytes.
    pub unit: String,
}

impl std::fmt::Display for Lag {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.seconds, self.amount) {
            (Some(seconds), Some(amount)) => write!(to, "{seconds} s ({amount} {})", self.unit),
            (Some(seconds), None) => write!(to, "{seconds} s"),
            (None, Some(amount)) => write!(to, "{amount} {}", self.unit),
            (None, None) => write!(to, "unknown"),
        }
    }
}
