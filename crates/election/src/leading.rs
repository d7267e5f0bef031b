//! A member that leads.

use std::collections::BTreeSet;

use crate::leadership::{Leadership, Leaving, Peer};
use crate::participant::{Effects, Participant, Promised, Role};
use crate::{
    Acks, Chain, Claim, Durability, Epoch, Heartbeat, HeartbeatAck, MemberId, Message, Millis,
    Order, Promise, Register,
};

/// How many leases a leader's engine may take until it accepts writes.
const LEASES_TO_PROMOTE: Millis = 20;
/// How much a successor may lack when a leader without need hands over, in the unit of offsets: bytes.
const CLOSE: u64 = 16 << 20;

impl Participant {
    /// Does what is due as the leader.
    pub(crate) fn lead(&mut self, now: Millis, out: &mut Effects) {
        self.renew(now, out);
        let settled = self.settle();
        self.give_up_if_needed(now);
        if self.is_leaving() {
            if self.may_resign(now) {
                return self.resign(now, out);
            }
            if self.hangs(now) {
                return self.step_down(now);
            }
        } else if self.begin_term(now, out) {
            if settled {
                self.change_rule(now, out);
                self.change_lease(now, out);
            }
            self.order_to_lead();
        }
        self.send_heartbeats(now, out);
    }

    /// Leaves if the engine died or does not come to take writes, or if nobody wants this leader any
    /// more.
    fn give_up_if_needed(&mut self, now: Millis) {
        let takes_writes = self.order_done() && matches!(self.order.1, Order::Lead { .. });
        let (runs, successor) = (self.engine.running, self.best_successor(now));
        let unwanted = successor.is_some() && self.is_last_to_leave();
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        leadership.writable |= takes_writes;
        let patience = leadership.stored_at + LEASES_TO_PROMOTE * register.lease;
        let lease = register.lease;
        if leadership.leaving.is_some() {
        } else if !runs || !leadership.writable && now >= patience {
            self.leave(successor, now, now);
        } else if unwanted {
            self.leave(successor, now + lease, now);
        }
    }

    /// Whether a majority has accepted the newest value.
    fn settle(&mut self) -> bool {
        let id = self.id;
        let Some((leadership, register)) = self.leadership_mut() else {
            return false;
        };
        let has_it = |voter| {
            let peer = leadership.peers.get(&voter);
            voter == id || peer.is_some_and(|peer| peer.ack.version >= register.version())
        };
        let settled = register.voters.have_majority(has_it);
        if settled {
            leadership.settled = Some(register.rule());
            self.votes_in_vain = 0;
        }
        settled
    }

    /// Writes into the chain where its term begins, before the engine takes a write: but only after a
    /// majority accepted it as the leader, so that no failed candidate's data looks newer than it is.
    fn begin_term(&mut self, now: Millis, out: &mut Effects) -> bool {
        let offset = self.engine.offset.filter(|_| self.is_fenced());
        let begun = self.chain_of_term().is_some();
        let Some((leadership, register)) = self.leadership_mut() else {
            return false;
        };
        let (Some(offset), false) = (offset.filter(|_| leadership.settled.is_some()), begun) else {
            return begun;
        };
        let term = register.term;
        leadership.heartbeat_at = now;
        self.stored.chain = self.stored.chain.extended(term, offset);
        out.store = true;
        true
    }

    /// Its chain, once its own term is in it.
    fn chain_of_term(&self) -> Option<&Chain> {
        let (_, register) = self.leadership()?;
        let chain = &self.stored.chain;
        chain
            .newest()
            .filter(|(term, _)| *term == register.term)
            .map(|_| chain)
    }

    /// What holds for every write that is done from now on, and for every one before; `None`: this member does
    /// not lead.
    pub fn promises(&self) -> Option<Durability> {
        let (leadership, register) = self.leadership()?;
        let settled = leadership.settled.as_ref()?.durability;
        Some(if settled == register.durability {
            settled
        } else {
            Durability::Async
        })
    }

    /// The newest value, for others to see: a voter counts until a majority has accepted that it does not.
    pub fn register_to_report(&self) -> Option<Register> {
        let settled = self.leadership().and_then(|(it, _)| it.settled.as_ref());
        let mut known = self.stored.register.clone()?;
        let before = settled.iter().flat_map(|rule| rule.voters.iter());
        known.voters = known.voters.iter().chain(before).collect();
        Some(known)
    }

    /// Lets the engine take writes, confirmed by whoever is in sync.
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
        self.give_order(Order::Lead { term, acks });
    }

    fn send_heartbeats(&mut self, now: Millis, out: &mut Effects) {
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        if now < leadership.heartbeat_at {
            return;
        }
        // Whoever waits for a successor to receive everything wants to know at once.
        let hurry = if leadership.leaving.is_some() { 6 } else { 1 };
        let interval = register
            .heartbeat()
            .min(leadership.shortest_lease(register) / 5);
        leadership.heartbeat_at = now + (interval / hurry).max(1);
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
                rebuild: leadership.may_rebuild(member, self.id, register, now),
                hands_over: (leadership.leaving)
                    .is_some_and(|leaving| leaving.successor == Some(member)),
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
        // Of an earlier leadership, or overtaken.
        if ack.version.0 < register.term || known.is_some_and(|peer| age(&peer.ack) > age(&ack)) {
            return;
        }
        let since = known.filter(|peer| peer.ack.replica == ack.replica);
        let since = since.map_or(now, |peer| peer.since);
        leadership.peers.insert(from, Peer { ack, since });
    }

    /// A member promised a higher epoch to a candidate that did not win. The leader asks for a still
    /// higher one, and goes on meanwhile: nobody's data or confirmations change. Not so a leader that no
    /// majority has accepted yet: somebody else may have more data by now.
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
            // It has not heard of that, or its answer was lost.
            return out.send(from, Message::Prepare { epoch, claim });
        }
        if to == id || promised <= register.epoch || leadership.settled.is_none() {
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
            return candidacy.count(from, vote);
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

    /// Goes on in the higher epoch, once a majority granted it.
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
        // Writes stop until it has everything.
        let missing = self.engine.offset.zip(leadership.offset(to));
        let is_close = missing.is_some_and(|(own, its)| own.saturating_sub(its) < CLOSE);
        if is_close && register.voters.contains(to) && leadership.is_ready(to, register, now) {
            self.leave(Some(to), now + 2 * register.lease, now);
        }
    }

    /// The voter that is ready and has the most data; preferably one that can serve.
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

    fn leave(&mut self, successor: Option<MemberId>, until: Millis, now: Millis) {
        if let Role::Leader(leadership) = &mut self.role {
            leadership.leaving = Some(Leaving { successor, until });
            leadership.heartbeat_at = now;
            self.give_order(Order::Fence);
        }
    }

    fn is_leaving(&self) -> bool {
        matches!(&self.role, Role::Leader(leadership) if leadership.leaving.is_some())
    }

    /// Whether the engine takes no writes any more, and the successor has all of them.
    fn may_resign(&self, now: Millis) -> bool {
        let Role::Leader(leadership) = &self.role else {
            return false;
        };
        let Some(Leaving { successor, until }) = leadership.leaving else {
            return false;
        };
        let received = successor.is_none_or(|to| self.has_sent_all(to));
        // What was confirmed is with a majority, which finds out who has the most.
        let is_ended = !self.engine.running && self.promises() == Some(Durability::Quorum);
        self.is_fenced() && (received || is_ended || now >= until)
    }

    fn has_sent_all(&self, to: MemberId) -> bool {
        let data = self.engine.offset;
        let has_all = |leadership: &Leadership| data.is_some() && leadership.offset(to) >= data;
        matches!(&self.role, Role::Leader(leadership) if has_all(leadership))
    }

    /// Whether its engine cannot be ended: then the lease has to.
    fn hangs(&self, now: Millis) -> bool {
        self.leadership().is_some_and(|(leadership, register)| {
            let late = |leaving: Leaving| now >= leaving.until + 2 * register.lease;
            leadership.leaving.is_some_and(late)
        })
    }

    fn resign(&mut self, now: Millis, out: &mut Effects) {
        let Some((leadership, register)) = self.leadership() else {
            return;
        };
        let successor = leadership.leaving.and_then(|leaving| leaving.successor);
        // One that lacks some is not preferred, as long as this member can tell how much it has.
        let may_follow = |to: &MemberId| !self.engine.running || self.has_sent_all(*to);
        let successor = successor.filter(may_follow);
        let (epoch, patience) = (register.epoch, register.patience());
        for voter in register.voters.iter().filter(|voter| *voter != self.id) {
            out.send(voter, Message::Resign { epoch, successor });
        }
        self.step_down(now);
        if successor.is_some() {
            self.stand_after(patience, now);
        }
    }
}
