//! What members tell each other. Every message may come late, twice, or never.

use serde::{Deserialize, Serialize};

use crate::{Chain, Epoch, MemberId, Millis, Position, Register, Version};

/// From one member to another, whose identity the transport has proven.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Would you help a new leader now? Changes nothing, so that a member that merely lost its own
    /// connections disturbs nobody.
    PreVote {
        /// The newest value that the sender has accepted.
        version: Version,
    },
    /// Yes; `promised` is the newest epoch that the voter knows.
    PreVoteGranted {
        /// The candidate asks for a higher one.
        promised: Epoch,
    },
    /// Vote for me: follow no leader of a lower epoch any more.
    Prepare {
        /// The epoch.
        epoch: Epoch,
        /// Why a voter may do so.
        claim: Claim,
    },
    /// I do.
    Promise(Promise),
    /// I lead.
    Heartbeat(Heartbeat),
    /// I heard.
    HeartbeatAck(HeartbeatAck),
    /// Replaces heartbeats while the leader waits for its disk.
    ExtendLease {
        /// The leader's term.
        term: Epoch,
        /// When it was sent, by the leader's clock.
        sent: Millis,
    },
    /// Answers `ExtendLease`, and heartbeats while the voter waits for its disk.
    LeaseExtended {
        /// From the request.
        term: Epoch,
        /// From the request.
        sent: Millis,
        /// The lease that the voter honors even if it restarts now.
        lease: Millis,
    },
    /// The sender is writing a vote to disk, so the election needs more time.
    VotePending {
        /// The epoch of the vote.
        epoch: Epoch,
    },
    /// I promised a higher epoch.
    Refused {
        /// That epoch.
        promised: Epoch,
        /// To whom.
        to: MemberId,
    },
    /// My engine takes no writes any more, or I give up standing: nobody has to wait for me.
    Resign {
        /// The newest epoch in which the sender led or stood.
        epoch: Epoch,
        /// Who shall stand at once.
        successor: Option<MemberId>,
    },
}

/// Why a voter may leave the leader that it heard last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Claim {
    /// Its lease is over.
    LeaseOver,
    /// It resigned for the sender's good.
    Succession {
        /// Who resigned.
        from: MemberId,
        /// In which epoch.
        epoch: Epoch,
    },
    /// The sender is that leader, and needs a higher epoch for a voter that promised one.
    Renewal,
}

/// A vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promise {
    /// The epoch that it is for.
    pub epoch: Epoch,
    /// The newest value that the voter has accepted.
    pub register: Option<Register>,
    /// Its data, final since it is cut off. `None`: not known, or not whole.
    pub position: Option<Position>,
    /// How much it had before its data began to be replaced, if there is no whole copy yet.
    pub given_up: Option<Position>,
}

/// The leader's sign of life; also how a new value of the register reaches the members.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The leader's newest value.
    pub register: Register,
    /// When it was sent, by the leader's clock. Comes back with the answer.
    pub sent: Millis,
    /// The leader's chain, as soon as its term is in it.
    pub chain: Option<Chain>,
    /// Whether the receiver may replace its data if it diverges.
    pub rebuild: bool,
    /// Whether the receiver is to lead next: writes stop until the sender hears that it has everything.
    #[serde(default)]
    pub hands_over: bool,
}

/// The answer; sent again when the member's copy changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HeartbeatAck {
    /// The register's value that is stored.
    pub version: Version,
    /// From the newest heartbeat.
    pub sent: Millis,
    /// Up to where it has data.
    pub offset: Option<u64>,
    /// How its data stands to the leader's.
    pub replica: Replica,
    /// Whether it says that it cannot serve.
    #[serde(default)]
    pub unfit: bool,
}

/// How a member's data stands to its leader's. Of answers to the same heartbeat the highest counts: they
/// may overtake each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Replica {
    /// Not there yet.
    CatchingUp,
    /// Has what the leader has not, lacks what the leader does not keep any more, or is not whole; waits for the
    /// leader's leave to be rebuilt.
    Diverged,
    /// Follows, and has everything from before the leader's election: its confirmations count.
    InSync,
}
