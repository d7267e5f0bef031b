//! Elections for engines that replicate but cannot elect a leader: the members do it among
//! themselves, and neither operator nor API server is asked.
//!
//! What members agree on is one small value, the [`Register`]: who leads since which election, and
//! who votes. A member is a [`Participant`]: [`Participant::step`] takes what happened and answers
//! what to store, to send, and what the engine must become. It has no clock, no disk and no network,
//! so the driver, the simulation and the model check run the same code.
//!
//! The rules that keep data, each with its place:
//! - A vote cuts the voter's engine off its leader *before* it tells how much data it has
//!   (`voting`). So nothing can be confirmed to a leader that a majority has left.
//! - The candidate leads only if no vote knows more data than it has (`candidacy`).
//! - Data is compared by the election it was written after, then by its length ([`Position`]); a
//!   follower stores the leader's [`Chain`] before it follows.
//! - Only followers that hold everything from before the leader's election confirm its writes
//!   (`leading`).
//! - Voters change one at a time, and the stricter rule for confirmations holds until they did
//!   (`membership`).
//!
//! Invariant: no IO, no clock, no chance; time comes as an argument.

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
mod standing;
pub mod storage;
mod voting;

pub use chain::{Chain, Position};
pub use engine::{Acks, Engine, Order};
pub use lease::{FIRST_KEEPALIVE, KEEPALIVE_INTERVAL};
pub use message::{Claim, Heartbeat, HeartbeatAck, Message, Promise, Replica};
pub use participant::{Effects, Input, Participant, Promised, Stored};
pub use register::{Durability, MemberId, Register, Version, View, Voters};

/// Milliseconds on a member's own clock, which never goes back and goes on while the machine
/// sleeps (`CLOCK_BOOTTIME`). Clocks of two members are never compared.
pub type Millis = u64;

/// Number of an election, from 1. An epoch has at most one leader.
pub type Epoch = u64;

/// The minimum distance between the epochs of two histories. A recovery or a seed starts a new history.
const RECOVERY: Epoch = 1 << 20;
