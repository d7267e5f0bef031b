//! The messages of the election protocol. Any message may be delayed, duplicated or lost.

use serde::{Deserialize, Serialize};

use crate::{Chain, Epoch, MemberId, Millis, Position, Register, Version};

/// A message between two members. The transport must authenticate the sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender (Raft's pre-vote). It changes no state,
    /// so a member that has only lost its own connections cannot disrupt the group.
    PreVote {
        /// Version of the newest group configuration that the sender has accepted.
        version: Version,
    },
    /// Grants a pre-vote.
    PreVoteGranted {
        /// The highest epoch that the voter has promised. The candidate requests a higher epoch.
        promised: Epoch,
    },
    /// Requests a vote: a promise to reject leaders of lower epochs (Paxos phase 1a).
    Prepare {
        /// The requested epoch.
        epoch: Epoch,
        /// Why the receiver is allowed to vote.
        claim: Claim,
    },
    /// Grants a vote (Paxos phase 1b).
    Promise(Promise),
    /// Proposes the leader's group configuration and requests a lease (Paxos phase 2a).
    Heartbeat(Heartbeat),
    /// Accepts the group configuration and grants the lease (Paxos phase 2b).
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
        /// The `term` of the request.
        term: Epoch,
        /// The `sent` time of the request.
        sent: Millis,
        /// The lease that the voter honors even if it restarts now.
        lease: Millis,
    },
    /// The sender is writing a vote to disk, so the election needs more time.
    VotePending {
        /// The epoch of the vote.
        epoch: Epoch,
    },
    /// Rejects a `Prepare` or a heartbeat that conflicts with the sender's promise.
    Refused {
        /// The epoch that the sender has promised.
        promised: Epoch,
        /// The member that received the promise.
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

/// The justification for a vote request, with regard to the previous leader's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Claim {
    /// The previous leader's lease has expired.
    LeaseOver,
    /// The previous leader or candidate resigned and nominated the sender.
    Succession {
        /// The member that resigned.
        from: MemberId,
        /// The epoch in which that member resigned.
        epoch: Epoch,
    },
    /// The sender is the leader, and needs an epoch above one that a voter has promised.
    Renewal,
}

/// A vote, sent in response to [`Message::Prepare`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promise {
    /// The promised epoch.
    pub epoch: Epoch,
    /// The newest group configuration that the voter has accepted.
    pub register: Option<Register>,
    /// The voter's replication position, which is final once its engine is fenced. `None` if the
    /// position is unknown or the copy is incomplete.
    pub position: Option<Position>,
    /// The voter's replication position before its rebuild started, while the new copy is
    /// incomplete.
    pub given_up: Option<Position>,
}

/// The leader's periodic message. It renews the lease and replicates the group configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The leader's newest group configuration.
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
    /// Version of the group configuration that the follower has persisted.
    pub version: Version,
    /// The `sent` time of the newest heartbeat.
    pub sent: Millis,
    /// End offset of the follower's data, if known.
    pub offset: Option<u64>,
    /// The follower's replication state.
    pub replica: Replica,
    /// Whether the follower's engine reports that it cannot serve.
    #[serde(default)]
    pub unfit: bool,
}

/// A follower's replication state. Acknowledgements can be reordered, so the highest variant wins
/// among those for the same heartbeat.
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
