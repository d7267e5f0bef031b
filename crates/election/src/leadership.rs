//! What a leader knows of the others.

use std::collections::{BTreeMap, BTreeSet};

use crate::register::{Rule, leader_share};
use crate::{Durability, Epoch, HeartbeatAck, MemberId, Millis, Register, Replica, Version};

/// After how many leases a diverged copy is rebuilt though no other majority has all data, and for how many others
/// wait until it is whole. Nothing that was confirmed under [`Durability::Async`] depends on the old copy.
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
    /// The rule of the newest value that a majority accepted; none before the first.
    pub settled: Option<Rule>,
    /// The next one: the same, or one step further.
    pub next: Option<Rule>,
    /// Since when that is so.
    pub next_since: Millis,
    /// What a majority of them must have before they vote.
    pub barrier: Option<u64>,
    /// The higher epoch that it asks for, and who granted it.
    pub renewal: Option<(Epoch, BTreeSet<MemberId>)>,
    pub leaving: Option<Leaving>,
    pub writable: bool,
    /// When it last waited for its own disk. The promotion timeout starts then.
    pub stored_at: Millis,
    /// Each voter's newest `LeaseExtended`: when it was requested, and the lease granted.
    pub extensions: BTreeMap<MemberId, (Millis, Millis)>,
    /// The version that last changed the lease, and the shortest lease of this leadership before it.
    pub lease_change: Option<(Version, Millis)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub ack: HeartbeatAck,
    /// Since when its copy is what it is to its leader.
    pub since: Millis,
}

/// Its engine gets fenced, then it resigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leaving {
    pub successor: Option<MemberId>,
    /// How long it waits until the successor has received everything.
    pub until: Millis,
}

impl Leadership {
    pub(crate) fn begin(now: Millis) -> Self {
        Self {
            since: now,
            heartbeat_at: now,
            peers: BTreeMap::new(),
            settled: None,
            next: None,
            next_since: now,
            barrier: None,
            renewal: None,
            leaving: None,
            writable: false,
            stored_at: now,
            extensions: BTreeMap::new(),
            lease_change: None,
        }
    }

    /// Until when a majority of the voters helps nobody else: counted from when the heartbeats were
    /// *sent* that they answered. A sole voter needs no lease.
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

    /// The end of one voter's grant. A longer lease counts only after the voter has stored it.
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

    /// The shortest lease that a voter may have stored during this leadership.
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

    /// Whether the member's confirmations count: it follows and lacks nothing.
    pub(crate) fn in_sync(&self, member: MemberId) -> bool {
        let peer = self.peers.get(&member);
        peer.is_some_and(|peer| peer.ack.replica == Replica::InSync)
    }

    /// Prepares a change to this rule.
    pub(crate) fn prepare(&mut self, next: Rule, now: Millis) {
        (self.next, self.next_since, self.barrier) = (Some(next), now, None);
        // Who died a moment ago still looks well: they are asked once more.
        self.heartbeat_at = now;
    }

    /// Whether a majority of the next voters has answered since they were chosen.
    pub(crate) fn next_are_there(&self, leader: MemberId) -> bool {
        let answered = |peer: &Peer| peer.ack.sent >= self.next_since;
        let is_there = |voter| voter == leader || self.peers.get(&voter).is_some_and(answered);
        let next = self.next.as_ref();
        next.is_some_and(|next| next.voters.have_majority(is_there))
    }

    /// Whether a majority of the next voters has everything that was confirmed under the old rule:
    /// all that was `written` when the new one came in force.
    pub(crate) fn next_have_all(&mut self, leader: MemberId, written: Option<u64>) -> bool {
        self.barrier = self.barrier.or(written);
        let has_all =
            |voter| voter == leader || self.in_sync(voter) && self.offset(voter) >= self.barrier;
        let next = self.next.as_ref();
        self.barrier.is_some() && next.is_some_and(|next| next.voters.have_majority(has_all))
    }

    /// The rule by which writes are confirmed: while it changes, the stricter of both.
    pub(crate) fn rule(&self) -> Option<&Rule> {
        let settled = self.settled.as_ref()?;
        Some(
            self.next
                .as_ref()
                .map_or(settled, |next| settled.stricter(next)),
        )
    }

    /// The offset up to which the member had data when it was heard last.
    pub(crate) fn offset(&self, member: MemberId) -> Option<u64> {
        self.peers.get(&member).and_then(|peer| peer.ack.offset)
    }

    /// Whether the member is in sync and answered within one lease.
    pub(crate) fn is_ready(&self, member: MemberId, register: &Register, now: Millis) -> bool {
        let peer = self.peers.get(&member);
        self.in_sync(member) && peer.is_some_and(|peer| peer.ack.sent + register.lease >= now)
    }

    /// Whether a copy may be replaced: only while a majority without it has all data, or, one after the other, if
    /// that has not been so for long.
    pub(crate) fn may_rebuild(
        &self,
        member: MemberId,
        leader: MemberId,
        register: &Register,
        now: Millis,
    ) -> bool {
        if !register.voters.contains(member) {
            // After a forced recovery, non-voters have the only usable data if the promotion fails.
            return self.writable;
        }
        let has_all =
            |voter| voter == leader || voter != member && self.is_ready(voter, register, now);
        let (patience, time) = leases_to_rebuild(register.durability);
        let voters = || {
            let answers = |peer: &Peer| peer.ack.sent + register.lease >= now;
            let heard = self.peers.iter().filter(move |(_, peer)| answers(peer));
            heard.filter(|(voter, _)| register.voters.contains(**voter))
        };
        let leases = |peer: &Peer| now.saturating_sub(peer.since) / register.pace();
        // Its old copy may be the only other one until the new one is whole.
        let is_copied =
            |peer: &Peer| peer.ack.replica == Replica::CatchingUp && leases(peer) < time;
        let waits = |peer: &Peer| peer.ack.replica == Replica::Diverged && leases(peer) >= patience;
        let first = voters().find(|(_, peer)| waits(peer));
        let is_its_turn = first.is_some_and(|(first, _)| *first == member)
            && !voters().any(|(_, peer)| is_copied(peer));
        register.voters.have_majority(has_all) || is_its_turn
    }
}
