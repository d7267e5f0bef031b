//! The leader role: promotion, heartbeats, epoch renewal and leadership transfer.

use std::collections::BTreeSet;

use crate::leadership::{Leadership, Peer, Transfer};
use crate::participant::{Effects, Participant, Promised, Role};
use crate::{
    Acks, Chain, Claim, Durability, Epoch, Heartbeat, HeartbeatAck, MemberId, Message, Millis,
    Order, Promise, Register,
};

/// Number of lease periods within which a new leader's engine must become writable.
const LEASES_TO_PROMOTE: Millis = 20;
/// A switchover starts only if the successor's replication lag is below this number of bytes.
const MAX_SWITCHOVER_LAG: u64 = 16 << 20;

impl Participant {
    /// Runs the leader's duties, such as promoting the engine and sending heartbeats, after each
    /// election event.
    pub(crate) fn lead(&mut self, now: Millis, out: &mut Effects) {
        self.renew(now, out);
        let committed = self.commit_register();
        self.transfer_if_needed(now);
        if self.is_transferring() {
            if self.may_resign(now) {
                return self.resign(now, out);
            }
            if self.fence_timed_out(now) {
                return self.step_down(now);
            }
        } else if self.begin_term(now, out) {
            if committed {
                self.change_rule(now, out);
                self.change_lease(now, out);
            }
            self.order_to_lead();
        }
        self.send_heartbeats(now, out);
    }

    /// Starts a leadership transfer if the engine has exited, the promotion has timed out, or the
    /// leader is the last voter that remains to be removed.
    fn transfer_if_needed(&mut self, now: Millis) {
        let takes_writes = self.order_done() && matches!(self.order.1, Order::Lead { .. });
        let (runs, successor) = (self.engine.running, self.best_successor(now));
        let is_removed = successor.is_some() && self.is_last_to_leave();
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        leadership.writable |= takes_writes;
        let deadline = leadership.stored_at + LEASES_TO_PROMOTE * register.lease;
        let lease = register.lease;
        if leadership.transfer.is_some() {
        } else if !runs || !leadership.writable && now >= deadline {
            self.begin_transfer(successor, now, now);
        } else if is_removed {
            self.begin_transfer(successor, now + lease, now);
        }
    }

    /// Returns whether a quorum has accepted the leader's newest configuration. If so, records its
    /// voters and durability level as committed.
    fn commit_register(&mut self) -> bool {
        let id = self.id;
        let Some((leadership, register)) = self.leadership_mut() else {
            return false;
        };
        let has_accepted = |voter| {
            let peer = leadership.peers.get(&voter);
            voter == id || peer.is_some_and(|peer| peer.ack.version >= register.version())
        };
        let committed = register.voters.have_majority(has_accepted);
        if committed {
            leadership.committed = Some(register.rule());
            self.failed_votes = 0;
        }
        committed
    }

    /// Appends the leader's term to the term history, which must happen before the engine accepts
    /// writes. Returns whether the history now contains the term.
    ///
    /// The term is appended only after a quorum has accepted the leader. Otherwise the data of a
    /// failed candidate would look newer than it is.
    fn begin_term(&mut self, now: Millis, out: &mut Effects) -> bool {
        let offset = self.engine.offset.filter(|_| self.is_fenced());
        let begun = self.chain_of_term().is_some();
        let Some((leadership, register)) = self.leadership_mut() else {
            return false;
        };
        let (Some(offset), false) = (offset.filter(|_| leadership.committed.is_some()), begun)
        else {
            return begun;
        };
        let term = register.term;
        leadership.heartbeat_at = now;
        self.stored.chain = self.stored.chain.extended(term, offset);
        out.store = true;
        true
    }

    /// Returns the leader's term history if it already contains the leader's own term.
    fn chain_of_term(&self) -> Option<&Chain> {
        let (_, register) = self.leadership()?;
        let chain = &self.stored.chain;
        chain
            .newest()
            .filter(|(term, _)| *term == register.term)
            .map(|_| chain)
    }

    /// Returns the durability that is guaranteed for all past and future committed writes, or
    /// `None` unless this member is a leader that a quorum has accepted.
    pub fn guaranteed_durability(&self) -> Option<Durability> {
        let (leadership, register) = self.leadership()?;
        let committed = leadership.committed.as_ref()?.durability;
        Some(if committed == register.durability {
            committed
        } else {
            Durability::Async
        })
    }

    /// Returns the newest leader and voter configuration for status reports. A removed voter is
    /// still listed until a quorum has accepted its removal.
    pub fn register_to_report(&self) -> Option<Register> {
        let committed = self.leadership().and_then(|(it, _)| it.committed.as_ref());
        let mut known = self.stored.register.clone()?;
        let before = committed.iter().flat_map(|rule| rule.voters.iter());
        known.voters = known.voters.iter().chain(before).collect();
        Some(known)
    }

    /// Orders the engine to accept writes, with acknowledgements from the in-sync voters.
    fn order_to_lead(&mut self) {
        let Some((leadership, register)) = self.leadership() else {
            return;
        };
        let Some(rule) = leadership.rule() else {
            return;
        };
        let in_sync = |voter: &MemberId| *voter != self.id && leadership.in_sync(*voter);
        let acks = match rule.durability {
            Durability::Quorum => Acks {
                needed: rule.confirmations(),
                from: rule.voters.iter().filter(in_sync).collect(),
            },
            Durability::Async => Acks::default(),
        };
        let term = register.term;
        self.set_order(Order::Lead { term, acks });
    }

    fn send_heartbeats(&mut self, now: Millis, out: &mut Effects) {
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        if now < leadership.heartbeat_at {
            return;
        }
        // During a transfer, poll faster to detect promptly that the successor has caught up.
        let speedup = if leadership.transfer.is_some() { 6 } else { 1 };
        let interval = register
            .heartbeat()
            .min(leadership.shortest_lease(register) / 5);
        leadership.heartbeat_at = now + (interval / speedup).max(1);
        let Some((leadership, register)) = self.leadership() else {
            return;
        };
        let members: BTreeSet<MemberId> =
            register.voters.iter().chain(self.view.members()).collect();
        for member in members.into_iter().filter(|member| *member != self.id) {
            let heartbeat = Heartbeat {
                register: register.clone(),
                sent: now,
                chain: self.chain_of_term().cloned(),
                rebuild: leadership.may_rebuild(
                    member,
                    self.id,
                    register,
                    self.view.expects_rebuilds,
                    now,
                ),
                hands_over: (leadership.transfer)
                    .is_some_and(|transfer| transfer.successor == Some(member)),
            };
            out.send(member, Message::Heartbeat(heartbeat));
        }
    }

    pub(crate) fn on_heartbeat_ack(&mut self, from: MemberId, ack: HeartbeatAck, now: Millis) {
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        let known = leadership.peers.get(&from);
        let age = |ack: &HeartbeatAck| (ack.sent, ack.version, ack.replica, ack.offset);
        // Ignore acknowledgements from an earlier term and those that arrive out of order.
        if ack.version.0 < register.term || known.is_some_and(|peer| age(&peer.ack) > age(&ack)) {
            return;
        }
        let since = known.filter(|peer| peer.ack.replica == ack.replica);
        let since = since.map_or(now, |peer| peer.since);
        leadership.peers.insert(from, Peer { ack, since });
    }

    /// Handles a rejection from a voter that has voted in a later, failed election.
    ///
    /// A leader that a quorum has accepted requests a higher election epoch and keeps leading. Any
    /// other leader must not do so, because another member may have newer data by now.
    pub(crate) fn on_refused(
        &mut self,
        from: MemberId,
        promised: Epoch,
        to: MemberId,
        out: &mut Effects,
    ) {
        let id = self.id;
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        let claim = Claim::Renewal;
        let asked = leadership.renewal.as_ref().map(|(epoch, _)| *epoch);
        if let Some(epoch) = asked.filter(|epoch| promised < *epoch || to == id) {
            // The voter has not received the request, or its response was lost.
            return out.send(from, Message::Prepare { epoch, claim });
        }
        if to == id || promised <= register.epoch || leadership.committed.is_none() {
            return;
        }
        let epoch = promised + 1;
        leadership.renewal = Some((epoch, BTreeSet::from([id])));
        for voter in register.voters.iter().filter(|voter| *voter != id) {
            out.send(voter, Message::Prepare { epoch, claim });
        }
        let to = Some(id);
        self.stored.promised = Promised { epoch, to };
        out.store = true;
    }

    pub(crate) fn on_promise(&mut self, from: MemberId, vote: Promise, now: Millis) {
        if let Role::Candidate(candidacy) = &mut self.role
            && vote.epoch == self.stored.promised.epoch
        {
            return candidacy.record_vote(from, vote);
        }
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        let deposed = |newer: &Register| newer.version() > register.version();
        match &mut leadership.renewal {
            Some((epoch, _)) if *epoch != vote.epoch => {}
            Some(_) if vote.register.as_ref().is_some_and(deposed) => self.step_down(now),
            Some((_, votes)) => drop(votes.insert(from)),
            None => {}
        }
    }

    /// Moves the leader to the higher epoch that it requested, once a quorum has promised that
    /// epoch.
    fn renew(&mut self, now: Millis, out: &mut Effects) {
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        let granted = |(_, votes): &mut (Epoch, BTreeSet<MemberId>)| {
            register
                .voters
                .have_majority(|voter| votes.contains(&voter))
        };
        if let Some((epoch, _)) = leadership.renewal.take_if(granted) {
            (register.epoch, register.revision) = (epoch, 1);
            out.store = true;
            leadership.heartbeat_at = now;
        }
    }

    pub(crate) fn switch_over(&mut self, to: Option<MemberId>, now: Millis) {
        let is_fit = |to: &MemberId| {
            let leadership = self.leadership().map(|(leadership, _)| leadership);
            leadership.is_some_and(|it| it.peers.get(to).is_some_and(|peer| !peer.ack.unfit))
        };
        let to = to.or_else(|| self.best_successor(now).filter(is_fit));
        let Some((to, (leadership, register))) = to.zip(self.leadership()) else {
            return;
        };
        // Writes are blocked until the successor has caught up, so its lag must be small.
        let offsets = self.engine.offset.zip(leadership.offset(to));
        let is_close =
            offsets.is_some_and(|(own, peer)| own.saturating_sub(peer) < MAX_SWITCHOVER_LAG);
        if is_close && register.voters.contains(to) && leadership.is_ready(to, register, now) {
            self.begin_transfer(Some(to), now + 2 * register.lease, now);
        }
    }

    /// Returns the voter that should become the next leader: the in-sync, responsive voter with the
    /// most data. Voters whose engine can serve clients are preferred.
    pub(crate) fn best_successor(&self, now: Millis) -> Option<MemberId> {
        let (leadership, register) = self.leadership()?;
        let voters = register.voters.iter();
        let ready = voters.filter(|voter| leadership.is_ready(*voter, register, now));
        let is_fit = |voter| {
            leadership
                .peers
                .get(&voter)
                .is_some_and(|peer| !peer.ack.unfit)
        };
        ready.max_by_key(|voter| (is_fit(*voter), leadership.offset(*voter)))
    }

    fn begin_transfer(&mut self, successor: Option<MemberId>, until: Millis, now: Millis) {
        if let Role::Leader(leadership) = &mut self.role {
            leadership.transfer = Some(Transfer { successor, until });
            leadership.heartbeat_at = now;
            self.set_order(Order::Fence);
        }
    }

    fn is_transferring(&self) -> bool {
        matches!(&self.role, Role::Leader(leadership) if leadership.transfer.is_some())
    }

    /// Whether the leader can complete a switchover by resigning: its engine has stopped accepting
    /// writes, and the wait for the next leader to catch up is over.
    fn may_resign(&self, now: Millis) -> bool {
        let Role::Leader(leadership) = &self.role else {
            return false;
        };
        let Some(Transfer { successor, until }) = leadership.transfer else {
            return false;
        };
        let received = successor.is_none_or(|to| self.has_sent_all(to));
        // A quorum has every committed write, and the election finds the most up-to-date member.
        let can_skip_wait =
            !self.engine.running && self.guaranteed_durability() == Some(Durability::Quorum);
        self.is_fenced() && (received || can_skip_wait || now >= until)
    }

    fn has_sent_all(&self, to: MemberId) -> bool {
        let data = self.engine.offset;
        let has_all = |leadership: &Leadership| data.is_some() && leadership.offset(to) >= data;
        matches!(&self.role, Role::Leader(leadership) if has_all(leadership))
    }

    /// Whether fencing the engine has timed out. The leader must then let its lease expire.
    fn fence_timed_out(&self, now: Millis) -> bool {
        self.leadership().is_some_and(|(leadership, register)| {
            let is_overdue = |transfer: Transfer| now >= transfer.until + 2 * register.lease;
            leadership.transfer.is_some_and(is_overdue)
        })
    }

    fn resign(&mut self, now: Millis, out: &mut Effects) {
        let Some((leadership, register)) = self.leadership() else {
            return;
        };
        let successor = leadership.transfer.and_then(|transfer| transfer.successor);
        // Do not nominate a lagging successor while this member can still report its own position.
        let may_succeed = |to: &MemberId| !self.engine.running || self.has_sent_all(*to);
        let successor = successor.filter(may_succeed);
        let (epoch, timeout) = (register.epoch, register.candidate_timeout());
        for voter in register.voters.iter().filter(|voter| *voter != self.id) {
            out.send(voter, Message::Resign { epoch, successor });
        }
        self.step_down(now);
        if successor.is_some() {
            self.campaign_after(timeout, now);
        }
    }
}
