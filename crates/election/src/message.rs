//! The messages of the election protocol. Any message may be delayed, duplicated or lost.

use serde::{Deserialize, Serialize};

use crate::{Chain, Epoch, MemberId, Millis, Position, Register, Version};

/// A message between two members. The transport must authenticate the sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender (Raft's pre-vote). It changes no state,
    /// so a member that has only lost its own connections cannot disrupt the group.
    PreVote {
        /// Version of the newest leader and voter configuration that the sender has accepted.
        version: Version,
    },
    /// Grants a pre-vote.
    PreVoteGranted {
        /// The highest election epoch in which the voter has voted. The candidate must request a
        /// higher epoch.
        promised: Epoch,
    },
    /// Requests a vote: a promise to reject leaders of lower epochs (Paxos phase 1a).
    Prepare {
        /// The election epoch (ballot number) for which the candidate requests a vote.
        epoch: Epoch,
        /// The reason why a voter may support a new vote request despite the lease that it granted
        /// to the previous leader.
        claim: Claim,
    },
    /// Grants a vote (Paxos phase 1b).
    Promise(Promise),
    /// Proposes the sender's configuration (leader and voters) and requests a lease (Paxos phase
    /// 2a).
    Heartbeat(Heartbeat),
    /// Accepts the leader and voter configuration and grants the lease (Paxos phase 2b).
    HeartbeatAck(HeartbeatAck),
    /// Requests a lease extension. Sent instead of heartbeats while the leader waits for a disk
    /// write.
    ExtendLease {
        /// The leader's term.
        term: Epoch,
        /// Send time on the leader's clock.
        sent: Millis,
    },
    /// Grants a lease extension in response to `ExtendLease`. A voter that is waiting for a disk
    /// write also sends this message in response to heartbeats.
    LeaseExtended {
        /// The leader's election term, copied from the lease request.
        term: Epoch,
        /// The time at which the leader sent the lease request, copied from that request.
        sent: Millis,
        /// The lease duration that the voter guarantees to the leader, even if the voter restarts
        /// now.
        lease: Millis,
    },
    /// The sender is writing a vote to disk, so the election needs more time.
    VotePending {
        /// The epoch of the vote.
        epoch: Epoch,
    },
    /// Rejects a vote request or a heartbeat because it conflicts with a vote that the sender has
    /// already cast.
    Refused {
        /// The election epoch of the sender's latest vote.
        promised: Epoch,
        /// The member that the sender voted for.
        to: MemberId,
    },
    /// Releases the sender's lease early. The sender is a leader whose engine is fenced, or a
    /// candidate that withdraws.
    Resign {
        /// The newest epoch in which the sender was the leader or a candidate.
        epoch: Epoch,
        /// The member that should start an election immediately.
        successor: Option<MemberId>,
    },
}

impl Message {
    /// Whether the epochs, revisions and times in the message leave room to be increased. A member
    /// that stored a larger epoch could never vote again.
    pub(crate) fn is_in_range(&self) -> bool {
        const MAX: u64 = 1 << 62;
        let of_register = |it: &Register| it.epoch.max(it.revision).max(it.term).max(it.lease);
        let largest = match self {
            Self::PreVote { version } => version.0.max(version.1),
            Self::PreVoteGranted { promised: epoch }
            | Self::Refused {
                promised: epoch, ..
            }
            | Self::Prepare { epoch, .. }
            | Self::VotePending { epoch }
            | Self::Resign { epoch, .. } => *epoch,
            Self::Promise(it) => it.epoch.max(it.register.as_ref().map_or(0, of_register)),
            Self::Heartbeat(it) => it.sent.max(of_register(&it.register)),
            Self::HeartbeatAck(it) => it.sent.max(it.version.0).max(it.version.1),
            Self::ExtendLease { term, sent } => *term.max(sent),
            Self::LeaseExtended { term, sent, lease } => *term.max(sent).max(lease),
        };
        largest <= MAX
    }
}

/// The reason why a voter may support a new vote request despite the lease that it granted to the
/// previous leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Claim {
    /// The previous leader's lease has expired.
    LeaseOver,
    /// The previous leader or candidate resigned and nominated the sender.
    Succession {
        /// The member that resigned.
        from: MemberId,
        /// The election epoch in which the previous leader or candidate resigned.
        epoch: Epoch,
    },
    /// The sender is already the leader. It requests a higher election epoch because a voter has
    /// voted in a later, failed election.
    Renewal,
}

/// A vote, sent in response to [`Message::Prepare`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promise {
    /// The election epoch (ballot number) in which the vote was cast.
    pub epoch: Epoch,
    /// The newest leader and voter configuration that the voter has accepted.
    pub register: Option<Register>,
    /// The voter's replication position, which is final once its engine is fenced. `None` if the
    /// position is unknown or the copy is incomplete.
    pub position: Option<Position>,
    /// The replication position of the data that the voter discarded to copy the leader's data. Set
    /// only while that copy is incomplete.
    pub given_up: Option<Position>,
}

/// The leader's periodic message. It renews the lease and replicates the leader and voter
/// configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The newest election configuration (leader, voters and durability level) that the sender has.
    pub register: Register,
    /// Send time on the leader's clock. The acknowledgement echoes it.
    pub sent: Millis,
    /// The leader's term history. `None` until the leader has appended its current term.
    pub chain: Option<Chain>,
    /// Whether the receiver may replace its data if that data has diverged.
    pub rebuild: bool,
    /// Whether the receiver is the successor in a leadership transfer. Writes are blocked until the
    /// receiver reports that it has caught up.
    #[serde(default)]
    pub hands_over: bool,
}

/// The response to a [`Heartbeat`]. It is sent again when the follower's [`Replica`] state changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HeartbeatAck {
    /// Version of the leader and voter configuration that the follower has persisted.
    pub version: Version,
    /// The time at which the leader sent the acknowledged heartbeat, copied from that heartbeat.
    pub sent: Millis,
    /// End offset of the follower's data, if known.
    pub offset: Option<u64>,
    /// The follower's replication state.
    pub replica: Replica,
    /// Whether the follower's engine reports that it cannot serve.
    #[serde(default)]
    pub unfit: bool,
}

/// A follower's replication state. If reordered acknowledgements of one heartbeat report different
/// states, the leader keeps the variant that is declared last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Replica {
    /// The follower is not in sync yet.
    CatchingUp,
    /// The follower is waiting for permission to rebuild. It has data that the leader lacks, needs
    /// log that the leader no longer retains, or has an incomplete copy.
    Diverged,
    /// The follower is replicating and has all data from before the leader's term. Its
    /// acknowledgements count towards the quorum.
    InSync,
}
