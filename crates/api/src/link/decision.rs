//! Replication link state that the hub exchanges with the operators of the linked Databases.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Identifies one of the two Databases of a replication link: the source or the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Side {
    /// The Database in `spec.source`.
    #[default]
    Source,
    /// The Database in `spec.target`.
    Target,
}

impl Side {
    /// The source and the target of a link, ordered by [`index`](Self::index).
    pub const BOTH: [Self; 2] = [Self::Source, Self::Target];

    /// Returns 0 for the source and 1 for the target.
    pub fn index(self) -> usize {
        self as usize
    }

    /// Returns `Target` for `Source`, and `Source` for `Target`.
    #[must_use]
    pub fn other(self) -> Self {
        Self::BOTH[1 - self.index()]
    }
}

/// The hub's choice of which linked Database accepts writes, and the phase of the replication link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Decision {
    /// Version of the link's writer and phase assignment. It never decreases.
    pub epoch: u64,
    /// The linked Database, Source or Target, whose data is authoritative.
    pub writer: Side,
    /// Phase of the link.
    pub phase: Phase,
    /// Time at which the hub assigned this writer and phase.
    #[schemars(length(max = 40))]
    pub start_time: Time,
}

/// Lifecycle phase of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    /// Both Databases are being validated. No data is changed.
    Proposed,
    /// The mirror's data is being replaced with a copy of the writer's data.
    Seeding,
    /// The read-only Database (the mirror) replicates from the writable Database.
    Mirroring,
    /// A switchover is in progress. Writes are blocked until the mirror has received all data.
    Switching,
    /// A failover was forced. The previous writer is blocked from accepting writes once it is
    /// reachable, and keeps its data.
    Forced,
    /// Both linked Databases accept writes (Peer topology).
    Joined,
    /// The link was deleted. A mirror rejects writes until a user promotes it.
    Ended,
}

/// Immutable identity of a linked Database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// UID of the database cluster.
    #[schemars(length(max = 64))]
    pub cluster_uid: String,
    /// Base64-encoded X25519 public key of the Database for this link.
    #[schemars(length(max = 44))]
    pub public_key: String,
}

/// Replication lag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Lag {
    /// Lag in seconds, if the engine reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// Lag measured in `unit`, if the engine reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amount: Option<u64>,
    /// Engine-specific unit of `amount`, for example bytes.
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
