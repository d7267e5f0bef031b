//! The roles that the election assigns to the engine ([`Order`]), and the engine's reported status.
//!
//! The driver must guarantee the following, because this crate cannot detect a violation:
//! - An engine that exited is reported as not running at least once before the next order is
//!   applied.
//! - [`Order::Fence`] is complete only when the engine would also be fenced after any restart.
//! - [`Order::Lead`] is complete only when every follower connection uses the new [`Acks`].
//! - Followers replicate directly from the leader, never through another follower.
//! - [`Engine::offset`] is `None` until all surviving data is readable again, and during a full
//!   copy. If the engine resets its offset, the driver reports the cumulative value.
//! - A restarted leader process serves no data to followers before its next order. Otherwise the
//!   followers of a leader that restarted empty would discard their data too.
//! - The supervisor that kills the engine at the lease deadline also kills an engine that becomes
//!   writable after the deadline.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Epoch, MemberId};

/// The role that leader election assigns to the engine (SPEC.md §5.4).
///
/// Each assignment has a sequence number. The caller applies the newest assignment to the engine,
/// then reports its number in [`Engine::order`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Order {
    /// Reject writes and replicate from no leader. An engine that is not running counts as fenced,
    /// and is then restarted. Followers may continue to read from a fenced engine.
    #[default]
    Fence,
    /// Replicate from `leader`.
    Follow {
        /// The member to replicate from.
        leader: MemberId,
        /// The leader's term.
        term: Epoch,
        /// Whether the local data may be replaced, because it has diverged or is missing.
        rebuild: bool,
    },
    /// Accept writes.
    Lead {
        /// The leader's term, for the engine's own checks and for diagnostics.
        term: Epoch,
        /// The acknowledgements that a write needs before it is committed.
        acks: Acks,
    },
}

/// The followers that must acknowledge a write before the engine reports success to the client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Acks {
    /// Number of acknowledgements required.
    pub needed: usize,
    /// The followers whose acknowledgements count. Writes block if there are fewer than `needed`.
    pub from: BTreeSet<MemberId>,
}

/// The observed status of the engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Engine {
    /// Sequence number of the newest role assignment that the engine has applied.
    pub order: u64,
    /// Whether the engine is running.
    pub running: bool,
    /// End offset of the data that would survive a power failure, read after the role assignment
    /// was applied. `None` if unknown.
    pub offset: Option<u64>,
    /// Set to the leader's election term if this engine cannot catch up, because the leader has
    /// already deleted the log that it needs.
    pub too_far_behind: Option<Epoch>,
    /// Election term of the leader from which this member last copied all data.
    pub copied_in: Option<Epoch>,
    /// Whether the engine reports that it cannot serve, for example because its volume is full.
    pub unfit: bool,
}
