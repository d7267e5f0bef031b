//! The voter and follower roles: granting votes, accepting heartbeats and attaching to a leader.

use std::collections::BTreeMap;

use crate::participant::{Effects, Lease, Participant, Promised, Role};
use crate::{
    Chain, Claim, Epoch, Heartbeat, HeartbeatAck, MemberId, Message, Millis, Order, Position,
    Promise, RECOVERY_GAP, Register, Replica, Stored, Version, Voters,
};

/// How long a member that is copying the leader's data keeps waiting after that leader's lease has
/// expired.
const REBUILD_SOURCE_TIMEOUT: Millis = 30_000;

impl Participant {
    pub(crate) fn on_pre_vote(
        &self,
        from: MemberId,
        version: Version,
        now: Millis,
        out: &mut Effects,
    ) {
        // A member that is unaware of its removal would otherwise campaign forever.
        let removed =
            |register: &Register| register.version() > version && !register.voters.contains(from);
        let removed = self.register().is_some_and(removed);
        if !removed && self.may_vote(from, Claim::LeaseOver, now) {
            let promised = self.stored.promised.epoch;
            out.send(from, Message::PreVoteGranted { promised });
        }
    }

    /// Grants a vote, unless a lease or an earlier promise forbids it. The response is deferred
    /// until the engine is fenced (see [`Self::vote`]).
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
            // Resend the vote, which may have been lost.
            self.last_sent = None;
        }
        if epoch == promised || !self.may_vote(from, claim, now) {
            return;
        }
        self.promise_to(from, epoch, now, out);
        self.wait_for_successor(claim, now);
        self.role = Role::Follower;
        // A renewal by the leader that this member already follows needs no fencing.
        if !(claim == Claim::Renewal && self.follows(from)) {
            self.set_order(Order::Fence);
        }
    }

    /// Whether this member may vote for `candidate`. It must not be the leader, and any lease that
    /// it granted to another member must have expired or been released.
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

    /// Records this member's vote. The member then briefly rejects other candidates, so that they
    /// cannot keep interrupting each other.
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
        // Disks may be slow, so each failed election gives the next candidate more time.
        let timeout =
            self.register().map_or(0, Register::candidate_timeout) << self.failed_votes.min(3);
        self.failed_votes += 1;
        // A leader that renews its epoch relies on its existing lease, so do not shorten it.
        let granted = if self.lease.holder == to {
            self.lease.until
        } else {
            0
        };
        self.lease = Lease {
            holder: to,
            epoch,
            until: granted.max(now + timeout),
        };
        self.campaign_after(timeout, now);
    }

    fn follows(&self, member: MemberId) -> bool {
        matches!(&self.order.1, Order::Follow { leader, .. } if *leader == member)
    }

    /// Builds this member's vote. The replication position is final only once the engine is fenced.
    pub(crate) fn promise(&self) -> Promise {
        let is_complete = !self.stored.rebuilding || self.is_copied();
        let position = self.engine.offset.filter(|_| is_complete);
        let position = position.map(|offset| self.stored.chain.position(offset));
        let is_replaced = self.stored.rebuilding && position.is_none();
        Promise {
            epoch: self.stored.promised.epoch,
            register: self.stored.register.clone(),
            position,
            given_up: is_replaced.then_some(self.stored.given_up),
        }
    }

    /// Whether the engine has finished replacing its data with a copy of the leader's.
    fn is_copied(&self) -> bool {
        let newest = self.stored.chain.newest().map(|(term, _)| term);
        newest.is_some() && self.engine.copied_in == newest
    }

    /// Returns the time at which this member stops waiting for a copy of the leader's data, unless
    /// a heartbeat arrives first.
    pub(crate) fn rebuild_deadline(&self) -> Option<Millis> {
        matches!(self.order.1, Order::Follow { rebuild: true, .. })
            .then(|| self.lease.until + REBUILD_SOURCE_TIMEOUT)
    }

    /// Stops waiting for a copy from a lost leader. If the old data is intact, the engine starts
    /// with it, and a forced recovery can choose this member. The next heartbeat resumes the
    /// rebuild.
    pub(crate) fn suspend_rebuild_if_due(&mut self, now: Millis) {
        if self.rebuild_deadline().is_some_and(|due| now >= due) {
            self.last_heartbeat = None;
            self.set_order(Order::Fence);
        }
    }

    /// Whether `message` is a request from a member that has missed a forced recovery. Such a
    /// request must be ignored: the sender may still have a majority of the old voters, and could
    /// use the epoch in a response to override the recovery. The sender learns that epoch from the
    /// new leader's heartbeat, which also removes it from the voters.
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

    /// Whether the operator has reported a forced recovery that this member missed. Such a member
    /// must not lead, because its writes would later be discarded.
    pub fn is_history_replaced(&self) -> bool {
        self.register().is_some()
            && is_earlier_history(self.stored.promised.epoch, self.view.newest_term)
    }

    /// Prevents a member that has missed a forced recovery from leading or starting an election.
    pub(crate) fn abstain_if_replaced(&mut self, now: Millis) {
        if self.is_history_replaced() {
            self.last_heartbeat = None;
            self.step_down(now);
            self.campaign_after(self.register().map_or(0, |it| it.lease), now);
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
            .last_heartbeat
            .as_ref()
            .map(|latest| (latest.register.version(), latest.sent));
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
        (self.failed_votes, self.campaign_not_before) = (0, 0);
        self.lease = Lease {
            holder: Some(from),
            epoch,
            until: now + lease,
        };
        self.campaign_after(lease, now);
        self.last_heartbeat = Some(heartbeat);
    }

    /// Ends the lease of a leader or candidate that has resigned.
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
        let timeout = self.register().map_or(0, Register::candidate_timeout);
        match successor {
            Some(successor) if successor == self.id => {
                self.become_candidate(epoch + 1, Claim::Succession { from, epoch }, now, out);
            }
            // Fence now, so that the vote is ready when the successor requests it.
            Some(_) => {
                self.last_heartbeat = None;
                self.set_order(Order::Fence);
                self.campaign_after(timeout, now);
            }
            None => self.campaign_after(0, now),
        }
    }

    /// Releases any lease that this member held before its restart, once its engine is fenced.
    fn resign_after_restart(&mut self, out: &mut Effects) {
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

    /// Performs the follower's pending work: attaches to the leader, sends an acknowledgement or a
    /// vote, or starts a pre-vote after the election timeout.
    pub(crate) fn follow(&mut self, now: Millis, out: &mut Effects) {
        self.resign_after_restart(out);
        if now >= self.campaign_at {
            self.role = Role::PreCandidate(BTreeMap::new());
            return self.run_pre_vote(now, out);
        }
        let response = match self.last_heartbeat.take() {
            Some(latest) if latest.register.epoch >= self.stored.promised.epoch => {
                self.attach(&latest, out);
                let ack = Message::HeartbeatAck(self.ack(&latest));
                let leader = latest.register.leader;
                self.last_heartbeat = Some(latest);
                Some((leader, ack))
            }
            // Stop acknowledging a leader whose epoch is below the promised epoch.
            _ => self.vote(),
        };
        if let Some((to, message)) = response
            && !self
                .last_sent
                .as_ref()
                .is_some_and(|last_sent| is_duplicate(last_sent, to, &message))
        {
            self.last_sent = Some((to, message.clone()));
            out.send(to, message);
        }
    }

    /// Returns this member's vote and the candidate to send it to. Returns `None` while the engine
    /// could still receive data from another leader.
    fn vote(&self) -> Option<(MemberId, Message)> {
        let candidate = self.stored.promised.to.filter(|to| *to != self.id)?;
        let final_data = self.is_fenced() || self.follows(candidate);
        final_data.then(|| (candidate, Message::Promise(self.promise())))
    }

    /// Makes the engine replicate from the leader that sent the heartbeat `latest`. First stops
    /// writes and replication, then checks whether the data has diverged and needs a rebuild.
    fn attach(&mut self, latest: &Heartbeat, out: &mut Effects) {
        let (leader, term) = (latest.register.leader, latest.register.term);
        let stays_behind = self.is_too_far_behind(latest) && !self.stored.rebuilding;
        if self.is_ordered_to_follow(leader, term) && !stays_behind {
            if self.stored.rebuilding && self.has_caught_up(latest) {
                self.stored.rebuilding = false;
                out.store = true;
                // Clear `rebuild`, so that an engine restart does not trigger another rebuild.
                self.set_order(Order::Follow {
                    leader,
                    term,
                    rebuild: false,
                });
            }
            return;
        }
        self.set_order(Order::Fence);
        let (true, Some(chain)) = (self.is_fenced(), &latest.chain) else {
            return;
        };
        let Some(diverges) = self.diverges(latest) else {
            return;
        };
        if diverges && !latest.rebuild {
            return;
        }
        self.stored.given_up = if diverges {
            self.highest_position()
        } else {
            Position::default()
        };
        self.stored.rebuilding = diverges;
        self.stored.chain = chain.clone();
        out.store = true;
        self.set_order(Order::Follow {
            leader,
            term,
            rebuild: diverges,
        });
    }

    fn is_ordered_to_follow(&self, member: MemberId, since: Epoch) -> bool {
        matches!(&self.order.1, Order::Follow { leader, term, .. } if (*leader, *term) == (member, since))
    }

    /// Whether the engine has applied its role assignment and has all data from before the leader's
    /// term.
    fn has_caught_up(&self, latest: &Heartbeat) -> bool {
        let begun = latest.chain.as_ref().and_then(Chain::newest);
        self.order_done() && begun.is_some_and(|(_, start)| self.engine.offset >= Some(start))
    }

    /// Returns an upper bound for the replication position that this member has, or had before its
    /// rebuild.
    fn highest_position(&self) -> Position {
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

    /// Whether this member needs a rebuild to follow the leader, and the leader has not permitted
    /// it yet.
    #[must_use]
    pub fn awaits_rebuild(&self) -> bool {
        let awaits = |latest: &Heartbeat| !latest.rebuild && self.diverges(latest) == Some(true);
        self.is_fenced() && self.last_heartbeat.as_ref().is_some_and(awaits)
    }

    fn is_too_far_behind(&self, latest: &Heartbeat) -> bool {
        self.engine.too_far_behind == Some(latest.register.term)
    }

    /// Whether the data must be replaced before this member can follow. `None` if not known yet.
    fn diverges(&self, latest: &Heartbeat) -> Option<bool> {
        let is_partial = self.stored.rebuilding && !self.is_copied();
        // Wait for a running engine to report its offset, to record how much data is discarded.
        let is_reported = self.engine.offset.is_some() || !self.engine.running;
        if is_partial || is_reported && self.is_too_far_behind(latest) {
            return Some(true);
        }
        let (offset, chain) = (self.engine.offset?, latest.chain.as_ref()?);
        Some(self.stored.chain.diverges(offset, chain))
    }

    fn ack(&self, latest: &Heartbeat) -> HeartbeatAck {
        let register = &latest.register;
        let follows = self.is_ordered_to_follow(register.leader, register.term);
        let replica = if follows && self.has_caught_up(latest) && !self.stored.rebuilding {
            Replica::InSync
        } else if self.is_fenced() && self.diverges(latest) == Some(true) {
            Replica::Diverged
        } else {
            Replica::CatchingUp
        };
        HeartbeatAck {
            version: register.version(),
            sent: latest.sent,
            offset: self.engine.offset,
            replica,
            unfit: self.engine.unfit,
        }
    }
}

/// Whether a forced recovery happened between `epoch` and `newest`. The threshold is half of
/// [`RECOVERY_GAP`], because partitioned members may have raised their epochs in the meantime.
fn is_earlier_history(epoch: Epoch, newest: Epoch) -> bool {
    newest.saturating_sub(epoch) > RECOVERY_GAP / 2
}

/// Whether `message` repeats the last message sent to `to`. Messages that differ only in the
/// replication offset count as duplicates.
fn is_duplicate(last_sent: &(MemberId, Message), to: MemberId, message: &Message) -> bool {
    last_sent.0 == to
        && match (&last_sent.1, message) {
            (Message::HeartbeatAck(last_sent), Message::HeartbeatAck(ack)) => {
                (last_sent.version, last_sent.sent, last_sent.replica)
                    == (ack.version, ack.sent, ack.replica)
            }
            (last_sent, message) => last_sent == message,
        }
}
