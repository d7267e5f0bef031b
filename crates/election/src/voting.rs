//! A member as voter and as follower.

use std::collections::BTreeMap;

use crate::participant::{Effects, Lease, Participant, Promised, Role};
use crate::{
    Chain, Claim, Epoch, Heartbeat, HeartbeatAck, MemberId, Message, Millis, Order, Position,
    Promise, RECOVERY, Register, Replica, Stored, Version, Voters,
};

/// How long a rebuild waits for a leader whose lease has expired.
const REBUILD_SOURCE_TIMEOUT: Millis = 30_000;

impl Participant {
    pub(crate) fn on_pre_vote(
        &self,
        from: MemberId,
        version: Version,
        now: Millis,
        out: &mut Effects,
    ) {
        // Who was removed and has not heard of it would stand for ever.
        let removed =
            |register: &Register| register.version() > version && !register.voters.contains(from);
        let removed = self.register().is_some_and(removed);
        if !removed && self.may_vote(from, Claim::LeaseOver, now) {
            let promised = self.stored.promised.epoch;
            out.send(from, Message::PreVoteGranted { promised });
        }
    }

    /// Votes, unless it helps somebody else to lead or has promised not to. The answer waits until
    /// the engine is fenced: see [`Self::vote`].
    pub(crate) fn on_prepare(
        &mut self,
        from: MemberId,
        epoch: Epoch,
        claim: Claim,
        now: Millis,
        out: &mut Effects,
    ) {
        let Promised {
            epoch: promised,
            to,
        } = self.stored.promised;
        if let Some(to) = to
            && (epoch < promised || epoch == promised && to != from)
        {
            return out.send(from, Message::Refused { promised, to });
        }
        if epoch == promised {
            // The answer may have been lost.
            self.told = None;
        }
        if epoch == promised || !self.may_vote(from, claim, now) {
            return;
        }
        self.promise_to(from, epoch, now, out);
        self.wait_for_successor(claim, now);
        self.role = Role::Follower;
        // Only to the leader whose data it receives anyway, a vote changes nothing.
        if !(claim == Claim::Renewal && self.follows(from)) {
            self.give_order(Order::Fence);
        }
    }

    /// Whether it is free to help `candidate`.
    fn may_vote(&self, candidate: MemberId, claim: Claim, now: Millis) -> bool {
        let resigned = match claim {
            Claim::Succession { from, epoch } => {
                self.lease.holder == Some(from) && self.lease.epoch <= epoch
            }
            Claim::LeaseOver | Claim::Renewal => false,
        };
        let leads = matches!(self.role, Role::Leader(_));
        !leads && (now >= self.lease.until || self.lease.holder == Some(candidate) || resigned)
    }

    /// Stores a vote. It is a short lease as well, so that one candidate at a time is served.
    pub(crate) fn promise_to(
        &mut self,
        candidate: MemberId,
        epoch: Epoch,
        now: Millis,
        out: &mut Effects,
    ) {
        let to = Some(candidate);
        self.stored.promised = Promised { epoch, to };
        out.store = true;
        // Disks may be slow: each vote that brings no leader gives the next candidate more time.
        let patience = self.register().map_or(0, Register::patience) << self.votes_in_vain.min(3);
        self.votes_in_vain += 1;
        // A leader that asks for a higher epoch counts on the lease that it has.
        let granted = if self.lease.holder == to {
            self.lease.until
        } else {
            0
        };
        self.lease = Lease {
            holder: to,
            epoch,
            until: granted.max(now + patience),
        };
        self.stand_after(patience, now);
    }

    fn follows(&self, member: MemberId) -> bool {
        matches!(&self.order.1, Order::Follow { leader, .. } if *leader == member)
    }

    /// The vote, once the engine is fenced.
    pub(crate) fn promise(&self) -> Promise {
        let is_whole = !self.stored.rebuilding || self.is_copied();
        let position = self.engine.offset.filter(|_| is_whole);
        let position = position.map(|offset| self.stored.chain.position(offset));
        let is_replaced = self.stored.rebuilding && position.is_none();
        Promise {
            epoch: self.stored.promised.epoch,
            register: self.stored.register.clone(),
            position,
            given_up: is_replaced.then_some(self.stored.given_up),
        }
    }

    /// Whether the data that replaces an earlier one is whole, by the engine's word.
    fn is_copied(&self) -> bool {
        let newest = self.stored.chain.newest().map(|(term, _)| term);
        newest.is_some() && self.engine.copied_in == newest
    }

    /// When a running rebuild is suspended, unless a heartbeat arrives first.
    pub(crate) fn rebuild_deadline(&self) -> Option<Millis> {
        matches!(self.order.1, Order::Follow { rebuild: true, .. })
            .then(|| self.lease.until + REBUILD_SOURCE_TIMEOUT)
    }

    /// Stops waiting for a copy from a lost leader. If the old data is intact, the engine starts with it, and a forced
    /// recovery can choose this member. The next heartbeat resumes the rebuild.
    pub(crate) fn suspend_rebuild_if_due(&mut self, now: Millis) {
        if self.rebuild_deadline().is_some_and(|due| now >= due) {
            self.heard = None;
            self.give_order(Order::Fence);
        }
    }

    /// Whether `message` is a request from a history that a recovery has replaced. It must get no answer: the sender
    /// may still have a majority of the old voters, and would use the answer's epoch to overtake the recovery.
    /// The sender learns that epoch from the new leader's heartbeat, which also takes away its vote.
    pub(crate) fn is_from_replaced_history(&self, message: &Message) -> bool {
        let epoch = match message {
            Message::Heartbeat(heartbeat) => heartbeat.register.term,
            Message::PreVote {
                version: (epoch, _),
            }
            | Message::Prepare { epoch, .. } => *epoch,
            Message::PreVoteGranted { .. }
            | Message::Promise(_)
            | Message::HeartbeatAck(_)
            | Message::ExtendLease { .. }
            | Message::LeaseExtended { .. }
            | Message::VotePending { .. }
            | Message::Refused { .. }
            | Message::Resign { .. } => return false,
        };
        let newest = if self.is_history_replaced() {
            self.view.newest_term
        } else {
            self.register().map_or(0, |own| own.term)
        };
        is_earlier_history(epoch, newest)
    }

    /// Whether the operator knows of a recovery that this member has not joined. Writes that it accepted as a leader
    /// would be discarded when the recovered leader reaches it.
    pub fn is_history_replaced(&self) -> bool {
        self.register().is_some()
            && is_earlier_history(self.stored.promised.epoch, self.view.newest_term)
    }

    /// Keeps a member of a replaced history from leading or standing for election.
    pub(crate) fn abstain_if_replaced(&mut self, now: Millis) {
        if self.is_history_replaced() {
            self.heard = None;
            self.step_down(now);
            self.stand_after(self.register().map_or(0, |it| it.lease), now);
        }
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        from: MemberId,
        heartbeat: Heartbeat,
        now: Millis,
        out: &mut Effects,
    ) {
        let Promised {
            epoch: promised,
            to,
        } = self.stored.promised;
        let register = &heartbeat.register;
        if register.leader != from {
            return;
        }
        if register.epoch < promised {
            if let Some(to) = to {
                out.send(from, Message::Refused { promised, to });
            }
            return;
        }
        let known = self.register().map(Register::version);
        let newest = self
            .heard
            .as_ref()
            .map(|heard| (heard.register.version(), heard.sent));
        if known > Some(register.version()) || newest > Some((register.version(), heartbeat.sent)) {
            return;
        }
        let (epoch, lease) = (register.epoch, register.lease_of_voter());
        if known < Some(register.version()) {
            self.stored.register = Some(register.clone());
            self.stored.promised = Promised {
                epoch,
                to: Some(from),
            };
            out.store = true;
        }
        self.role = Role::Follower;
        (self.votes_in_vain, self.stand_not_before) = (0, 0);
        self.lease = Lease {
            holder: Some(from),
            epoch,
            until: now + lease,
        };
        self.stand_after(lease, now);
        self.heard = Some(heartbeat);
    }

    /// A leader or candidate that gave up: nobody has to wait for its lease.
    pub(crate) fn on_resign(
        &mut self,
        from: MemberId,
        epoch: Epoch,
        successor: Option<MemberId>,
        now: Millis,
        out: &mut Effects,
    ) {
        if self.lease.holder != Some(from) || self.lease.epoch > epoch {
            return;
        }
        self.lease.until = now;
        let patience = self.register().map_or(0, Register::patience);
        match successor {
            Some(successor) if successor == self.id => {
                self.stand(epoch + 1, Claim::Succession { from, epoch }, now, out);
            }
            // The successor will ask for its vote, which waits for that.
            Some(_) => {
                self.heard = None;
                self.give_order(Order::Fence);
                self.stand_after(patience, now);
            }
            None => self.stand_after(0, now),
        }
    }

    /// Who led or stood before it started lets nobody wait for a lease: its engine takes no writes.
    fn resign_late(&mut self, out: &mut Effects) {
        if !self.owes_resignation || !self.is_fenced() {
            return;
        }
        self.owes_resignation = false;
        let (epoch, successor) = (self.stored.promised.epoch, None);
        let voters = self.register().map(|register| register.voters.clone());
        for voter in voters.iter().flat_map(Voters::iter) {
            if voter != self.id && self.stored.promised.to == Some(self.id) {
                out.send(voter, Message::Resign { epoch, successor });
            }
        }
    }

    /// Goes on as a follower: towards the leader's data, with an answer to whom it serves.
    pub(crate) fn follow(&mut self, now: Millis, out: &mut Effects) {
        self.resign_late(out);
        if now >= self.stand_at {
            self.role = Role::Asking(BTreeMap::new());
            return self.ask(now, out);
        }
        let answer = match self.heard.take() {
            Some(heard) if heard.register.epoch >= self.stored.promised.epoch => {
                self.attach(&heard, out);
                let ack = Message::HeartbeatAck(self.ack(&heard));
                let leader = heard.register.leader;
                self.heard = Some(heard);
                Some((leader, ack))
            }
            // A leader of before its vote is served no more.
            _ => self.vote(),
        };
        if let Some((to, message)) = answer
            && !self
                .told
                .as_ref()
                .is_some_and(|told| says_the_same(told, to, &message))
        {
            self.told = Some((to, message.clone()));
            out.send(to, message);
        }
    }

    /// The vote that it owes to somebody, once nothing can be added to its data.
    fn vote(&self) -> Option<(MemberId, Message)> {
        let candidate = self.stored.promised.to.filter(|to| *to != self.id)?;
        let final_data = self.is_fenced() || self.follows(candidate);
        final_data.then(|| (candidate, Message::Promise(self.promise())))
    }

    /// Brings the engine behind the leader: cut off from whomever it followed, then compared, then attached.
    fn attach(&mut self, heard: &Heartbeat, out: &mut Effects) {
        let (leader, term) = (heard.register.leader, heard.register.term);
        let stays_behind = self.is_too_far_behind(heard) && !self.stored.rebuilding;
        if self.is_ordered_to_follow(leader, term) && !stays_behind {
            if self.stored.rebuilding && self.has_caught_up(heard) {
                self.stored.rebuilding = false;
                out.store = true;
                // An engine that starts again must not be rebuilt again.
                self.give_order(Order::Follow {
                    leader,
                    term,
                    rebuild: false,
                });
            }
            return;
        }
        self.give_order(Order::Fence);
        let (true, Some(chain)) = (self.is_fenced(), &heard.chain) else {
            return;
        };
        let Some(diverges) = self.diverges(heard) else {
            return;
        };
        if diverges && !heard.rebuild {
            return;
        }
        self.stored.given_up = if diverges {
            self.has_had()
        } else {
            Position::default()
        };
        self.stored.rebuilding = diverges;
        self.stored.chain = chain.clone();
        out.store = true;
        self.give_order(Order::Follow {
            leader,
            term,
            rebuild: diverges,
        });
    }

    fn is_ordered_to_follow(&self, member: MemberId, since: Epoch) -> bool {
        matches!(&self.order.1, Order::Follow { leader, term, .. } if (*leader, *term) == (member, since))
    }

    /// Whether it receives the leader's data and has everything from before the leader's election.
    fn has_caught_up(&self, heard: &Heartbeat) -> bool {
        let begun = heard.chain.as_ref().and_then(Chain::newest);
        self.order_done() && begun.is_some_and(|(_, start)| self.engine.offset >= Some(start))
    }

    /// How much data it has or had at most.
    fn has_had(&self) -> Position {
        let Stored { chain, .. } = &self.stored;
        let newest = chain.newest().map_or(0, |(term, _)| term);
        let unknown = Position {
            term: newest,
            offset: u64::MAX,
        };
        match self.engine.offset {
            _ if self.stored.rebuilding => self.stored.given_up,
            Some(offset) => chain.position(offset),
            None => unknown,
        }
    }

    /// Whether this member's data cannot follow the leader, which does not permit a rebuild yet.
    #[must_use]
    pub fn awaits_rebuild(&self) -> bool {
        let awaits = |heard: &Heartbeat| !heard.rebuild && self.diverges(heard) == Some(true);
        self.is_fenced() && self.heard.as_ref().is_some_and(awaits)
    }

    fn is_too_far_behind(&self, heard: &Heartbeat) -> bool {
        self.engine.too_far_behind == Some(heard.register.term)
    }

    /// Whether its data must be replaced before it can follow; `None` as long as that is not known.
    fn diverges(&self, heard: &Heartbeat) -> Option<bool> {
        let is_partial = self.stored.rebuilding && !self.is_copied();
        // How much data is given up must be known first, if the engine can tell.
        let is_told = self.engine.offset.is_some() || !self.engine.running;
        if is_partial || is_told && self.is_too_far_behind(heard) {
            return Some(true);
        }
        let (offset, chain) = (self.engine.offset?, heard.chain.as_ref()?);
        Some(self.stored.chain.diverges(offset, chain))
    }

    fn ack(&self, heard: &Heartbeat) -> HeartbeatAck {
        let register = &heard.register;
        let follows = self.is_ordered_to_follow(register.leader, register.term);
        let replica = if follows && self.has_caught_up(heard) && !self.stored.rebuilding {
            Replica::InSync
        } else if self.is_fenced() && self.diverges(heard) == Some(true) {
            Replica::Diverged
        } else {
            Replica::CatchingUp
        };
        HeartbeatAck {
            version: register.version(),
            sent: heard.sent,
            offset: self.engine.offset,
            replica,
            unfit: self.engine.unfit,
        }
    }
}

/// Whether a recovery lies between two epochs. Half the jump allows for elections among members that were cut off.
fn is_earlier_history(epoch: Epoch, newest: Epoch) -> bool {
    newest.saturating_sub(epoch) > RECOVERY / 2
}

/// Whether `message` is no news to `to`. How far the data is goes along with other news only.
fn says_the_same(told: &(MemberId, Message), to: MemberId, message: &Message) -> bool {
    told.0 == to
        && match (&told.1, message) {
            (Message::HeartbeatAck(told), Message::HeartbeatAck(ack)) => {
                (told.version, told.sent, told.replica) == (ack.version, ack.sent, ack.replica)
            }
            (told, message) => told == message,
        }
}
