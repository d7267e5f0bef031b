//! The leader's volatile state: follower progress, lease grants and pending changes.

use std::collections::{BTreeMap, BTreeSet};

use crate::register::{CommitRule, leader_share};
use crate::{Durability, Epoch, HeartbeatAck, MemberId, Millis, Register, Replica, Version};

/// Returns two delays, in lease periods, that protect a follower's data from being replaced while
/// no majority of voters is up to date. The first is how long a diverged follower waits before its
/// data is replaced anyway. The second is how long other followers wait for that copy to finish.
/// [`Durability::Async`] has no delay.
const fn leases_to_rebuild(durability: Durability) -> (Millis, Millis) {
    match durability {
        Durability::Quorum => (40, 1800),
        Durability::Async => (0, 150),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leadership {
    pub since: Millis,
    pub heartbeat_at: Millis,
    pub peers: BTreeMap<MemberId, Peer>,
    /// The newest voters and durability level that a quorum has accepted. `None` until a quorum has
    /// accepted this leader.
    pub committed: Option<CommitRule>,
    /// The voters and durability level to propose next. They differ from `committed` by at most one
    /// voter or by the durability level.
    pub next: Option<CommitRule>,
    /// When the pending change of voters or durability (`next`) was chosen.
    pub next_since: Millis,
    /// The replication offset that a majority of the new voters must reach before the leader
    /// proposes the pending change of voters or durability.
    pub barrier: Option<u64>,
    /// The higher election epoch that the leader has requested in order to stay leader, and the
    /// voters that have granted it.
    pub renewal: Option<(Epoch, BTreeSet<MemberId>)>,
    pub transfer: Option<Transfer>,
    pub writable: bool,
    /// When the leader last waited for its election state to be written to disk. The timeout for
    /// making its engine writable counts from this time.
    pub stored_at: Millis,
    /// The latest lease extension from each voter: when the leader requested it, and the duration
    /// granted.
    pub extensions: BTreeMap<MemberId, (Millis, Millis)>,
    /// The version of the election configuration ([`Register`]) that last changed the lease
    /// duration, and the shortest duration that this leader used before that change.
    pub lease_change: Option<(Version, Millis)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub ack: HeartbeatAck,
    /// When the follower's replication state ([`Replica`]) last changed.
    pub since: Millis,
}

/// A leadership transfer in progress. The leader fences its engine and then resigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    pub successor: Option<MemberId>,
    /// Deadline for the next leader to replicate all data during a switchover.
    pub until: Millis,
}

impl Leadership {
    pub(crate) fn begin(now: Millis) -> Self {
        Self {
            since: now,
            heartbeat_at: now,
            peers: BTreeMap::new(),
            committed: None,
            next: None,
            next_since: now,
            barrier: None,
            renewal: None,
            transfer: None,
            writable: false,
            stored_at: now,
            extensions: BTreeMap::new(),
            lease_change: None,
        }
    }

    /// Returns when the leader's lease expires. Until then, a quorum supports no other candidate.
    ///
    /// Each grant counts from the time that the acknowledged heartbeat was *sent*. The lease of a
    /// sole voter never expires.
    pub(crate) fn lease_until(&self, leader: MemberId, register: &Register) -> Millis {
        let granted = |voter| {
            if voter == leader {
                Millis::MAX
            } else {
                self.granted_until(voter, register)
            }
        };
        let mut granted: Vec<Millis> = register.voters.iter().map(granted).collect();
        granted.sort_unstable();
        granted[granted.len() - register.voters.majority()]
    }

    /// Returns when the lease that `voter` granted to the leader expires. An increased lease
    /// duration counts only after the voter has persisted it.
    fn granted_until(&self, voter: MemberId, register: &Register) -> Millis {
        let shortest = self.shortest_lease(register);
        let has_lease = |ack: &HeartbeatAck| {
            self.lease_change
                .is_none_or(|(version, _)| ack.version >= version)
        };
        let acknowledged = match self.peers.get(&voter) {
            Some(peer) if has_lease(&peer.ack) => peer.ack.sent + register.lease_of_leader(),
            Some(peer) => peer.ack.sent + leader_share(shortest),
            None => self.since + leader_share(shortest),
        };
        let extension = self.extensions.get(&voter);
        acknowledged
            .max(extension.map_or(0, |(sent, lease)| sent + leader_share(shortest.min(*lease))))
    }

    /// Returns the shortest lease duration that any voter may have on disk since this leader was
    /// elected.
    pub(crate) fn shortest_lease(&self, register: &Register) -> Millis {
        self.lease_change
            .map_or(register.lease, |(_, earlier)| earlier.min(register.lease))
    }

    pub(crate) fn wake_at(&self) -> Millis {
        self.heartbeat_at
    }

    pub(crate) fn heartbeat_now(&mut self, now: Millis) {
        self.heartbeat_at = now;
    }

    /// Whether the follower has caught up with the leader, so that its write acknowledgements count
    /// towards the quorum.
    pub(crate) fn in_sync(&self, member: MemberId) -> bool {
        let peer = self.peers.get(&member);
        peer.is_some_and(|peer| peer.ack.replica == Replica::InSync)
    }

    /// Starts changing the voters or the durability level to `next`.
    pub(crate) fn prepare(&mut self, next: CommitRule, now: Millis) {
        (self.next, self.next_since, self.barrier) = (Some(next), now, None);
        // A member that has just failed still looks healthy, so request new acknowledgements.
        self.heartbeat_at = now;
    }

    /// Whether a quorum of the proposed voters has responded since the pending change began.
    pub(crate) fn next_quorum_responded(&self, leader: MemberId) -> bool {
        let answered = |peer: &Peer| peer.ack.sent >= self.next_since;
        let is_reachable = |voter| voter == leader || self.peers.get(&voter).is_some_and(answered);
        let next = self.next.as_ref();
        next.is_some_and(|next| next.voters.have_majority(is_reachable))
    }

    /// Whether a quorum of the proposed voters has every write from before the pending change of
    /// voters or durability. `written` is the leader's replication offset, if known.
    pub(crate) fn next_quorum_caught_up(&mut self, leader: MemberId, written: Option<u64>) -> bool {
        self.barrier = self.barrier.or(written);
        let has_all =
            |voter| voter == leader || self.in_sync(voter) && self.offset(voter) >= self.barrier;
        let next = self.next.as_ref();
        self.barrier.is_some() && next.is_some_and(|next| next.voters.have_majority(has_all))
    }

    /// Returns the voters and durability level that determine when a write commits. During a
    /// change, returns the stricter of the old and the new configuration.
    pub(crate) fn rule(&self) -> Option<&CommitRule> {
        let committed = self.committed.as_ref()?;
        Some(
            self.next
                .as_ref()
                .map_or(committed, |next| committed.stricter(next)),
        )
    }

    /// Returns the offset that the member last reported.
    pub(crate) fn offset(&self, member: MemberId) -> Option<u64> {
        self.peers.get(&member).and_then(|peer| peer.ack.offset)
    }

    /// Whether the follower has caught up with the leader and has responded within the last lease
    /// period.
    pub(crate) fn is_ready(&self, member: MemberId, register: &Register, now: Millis) -> bool {
        let peer = self.peers.get(&member);
        self.in_sync(member) && peer.is_some_and(|peer| peer.ack.sent + register.lease >= now)
    }

    /// Whether the member's data may be replaced. A voter may be rebuilt while a quorum without it
    /// has all data. If there is no such quorum for a long time, voters are rebuilt one at a time.
    pub(crate) fn may_rebuild(
        &self,
        member: MemberId,
        leader: MemberId,
        register: &Register,
        is_expected: bool,
        now: Millis,
    ) -> bool {
        if !register.voters.contains(member) {
            // After a forced recovery, non-voters have the only usable data if the promotion fails.
            return self.writable;
        }
        let has_all =
            |voter| voter == leader || voter != member && self.is_ready(voter, register, now);
        let (delay, timeout) = leases_to_rebuild(register.durability);
        let delay = if is_expected && self.writable {
            0
        } else {
            delay
        };
        let voters = || {
            let responds = |peer: &Peer| peer.ack.sent + register.lease >= now;
            let responsive = self.peers.iter().filter(move |(_, peer)| responds(peer));
            responsive.filter(|(voter, _)| register.voters.contains(**voter))
        };
        let leases = |peer: &Peer| now.saturating_sub(peer.since) / register.base_interval();
        // Until a running rebuild completes, the next voter may have the only other copy.
        let is_copying =
            |peer: &Peer| peer.ack.replica == Replica::CatchingUp && leases(peer) < timeout;
        let waits = |peer: &Peer| peer.ack.replica == Replica::Diverged && leases(peer) >= delay;
        let first = voters().find(|(_, peer)| waits(peer));
        let is_next = first.is_some_and(|(first, _)| *first == member)
            && !voters().any(|(_, peer)| is_copying(peer));
        register.voters.have_majority(has_all) || is_next
    }
}
