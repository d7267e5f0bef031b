//! Leader election for engines that replicate but cannot elect a leader. The members of a group
//! elect one among themselves, without the operator or the API server (ADR 15, SPEC.md §5.4).
//!
//! The protocol is Paxos on a single value, the [`Register`], which names the leader and the
//! voters. It adds leader leases and three parts of Raft: pre-vote, the election restriction and
//! single-server membership changes. The engine replicates the data itself.
//!
//! Each member runs a [`Participant`]. [`Participant::step`] takes an [`Input`] and the time, and
//! determines what to persist, what to send and which role the engine must have. The caller, or
//! *driver*, performs these effects. This crate has no IO, clock or randomness, so the agent, the
//! simulation and the model checker run the same code.
//!
//! # Terminology
//!
//! - *Epoch*: a Paxos ballot number. A voter promises each epoch to at most one candidate.
//! - *Term*: the epoch in which the current leader was elected. A leader can move to a higher epoch
//!   without starting a new term.
//! - *Quorum*: a majority of the [`Voters`].
//! - *Lease*: the period after a heartbeat in which a voter supports no other candidate.
//! - *Fenced*: the engine rejects writes and replicates from no leader.
//!
//! # A failover, step by step
//!
//! 1. **The lease expires.** A quorum no longer acknowledges the leader's heartbeats. If the old
//!    leader's engine is still writable, its supervisor kills it at
//!    [`Participant::writable_until`], before the lease expires on the voters.
//! 2. **Pre-vote.** Election timeouts are staggered by ordinal. The first voter to time out sends
//!    [`Message::PreVote`], and voters whose lease has also expired grant it. This changes no
//!    state, so an isolated member cannot disrupt a healthy leader.
//! 3. **Prepare (Paxos phase 1a).** With a quorum of pre-votes, the member becomes a candidate. It
//!    persists a vote for itself in a higher epoch, fences its engine and sends
//!    [`Message::Prepare`].
//! 4. **Promise (phase 1b).** Each voter persists its vote and fences its engine. Only then does it
//!    send a [`Promise`] with its register and its [`Position`].
//! 5. **Positions are compared.** The candidate waits for a quorum of votes and for enough
//!    positions to cover every committed write. It wins if no voter is more up to date. Otherwise
//!    it sends [`Message::Resign`] to nominate the most up-to-date voter, which immediately starts
//!    at step 3.
//! 6. **Accept (phase 2).** The winner persists a register that names it as the leader, and sends
//!    it in a [`Heartbeat`]. A [`HeartbeatAck`] from a quorum commits the register and grants the
//!    lease.
//! 7. **Promotion.** The leader appends its term to its [`Chain`] and issues [`Order::Lead`].
//! 8. **Followers attach.** Each follower compares its chain with the leader's and issues
//!    [`Order::Follow`]. A diverged copy, such as the old leader's, is rebuilt when the leader
//!    permits it. With [`Durability::Quorum`], writes commit once enough followers are
//!    [`Replica::InSync`].
//!
//! A switchover skips steps 1 and 2. The leader fences its engine, waits for the successor to catch
//! up, and nominates it with [`Message::Resign`].
//!
//! # Safety rules
//!
//! With [`Durability::Async`], a failover can lose committed writes. With [`Durability::Quorum`],
//! these rules prevent that:
//! - A voter fences its engine *before* it reports its position (`voting`). A leader that has lost
//!   its quorum therefore cannot commit a write.
//! - A candidate wins only if no vote reports a higher position (`candidacy`).
//! - Positions are ordered by term and then by offset. A follower persists the leader's chain
//!   before it replicates (`chain`).
//! - Only followers that have all data from before the leader's term acknowledge writes
//!   (`leading`).
//! - Voters change one at a time, and the stricter commit rule applies until the change is
//!   committed (`membership`).
//!
//! # Example
//!
//! ```
//! use backlot_election::{Input, MemberId, Order, Participant, Stored};
//!
//! // A new member stays fenced and sends nothing until a leader contacts it.
//! let id = MemberId { ordinal: 1, volume: 7 };
//! let mut member = Participant::start(id, Stored::newcomer(), 0);
//! let effects = member.step(Input::Tick, 60_000);
//! assert!(effects.messages.is_empty());
//! assert_eq!(member.order().1, &Order::Fence);
//! ```

mod campaign;
mod candidacy;
mod chain;
mod engine;
mod leadership;
mod leading;
mod lease;
mod membership;
mod message;
mod participant;
mod register;
pub mod storage;
mod voting;

pub use chain::{Chain, Position};
pub use engine::{Acks, Engine, Order};
pub use lease::{FIRST_KEEPALIVE, KEEPALIVE_INTERVAL};
pub use message::{Claim, Heartbeat, HeartbeatAck, Message, Promise, Replica};
pub use participant::{Effects, Input, Participant, Promised, Stored};
pub use register::{Durability, MemberId, Register, Version, View, Voters};

/// Milliseconds on a member's monotonic clock, which keeps running while the machine is suspended
/// (`CLOCK_BOOTTIME`). The clocks of two members are never compared.
pub type Millis = u64;

/// A Paxos ballot number, starting at 1. An epoch has at most one leader.
pub type Epoch = u64;

/// Minimum increase of the election epoch when a forced recovery, or a copy from a linked database,
/// replaces the data. The increase is so large that members with the old data cannot reach it
/// through ordinary elections.
const RECOVERY_GAP: Epoch = 1 << 20;
