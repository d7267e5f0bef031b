//! Changes the duration of the leader lease, and keeps the lease alive during slow disk writes.
//!
//! A member takes no step while it writes its state, and a write can take longer than a lease.
//! Keepalive messages bridge that time. They rely only on state that is already on disk, and change
//! nothing but timers.

use crate::participant::{Effects, Participant, Role};
use crate::{Claim, Epoch, MemberId, Message, Millis, Register, Stored};

/// Interval between lease keepalives during a disk write. See [`Participant::while_storing`].
pub const KEEPALIVE_INTERVAL: Millis = 150;
/// Delay before the first lease keepalive while the election state is being written to disk. It is
/// short so that the keepalive arrives before another voter starts an election.
pub const FIRST_KEEPALIVE: Millis = 25;

impl Participant {
    /// Returns the keepalive messages to send while the election state is being written to disk.
    /// `durable` is the state before that write.
    ///
    /// Call it every [`KEEPALIVE_INTERVAL`] and for each received message. The message must still
    /// be passed to [`Participant::step`] after the write. [`Participant::writable_until`] may
    /// advance.
    pub fn while_storing(
        &mut self,
        durable: &Stored,
        received: Option<(MemberId, &Message)>,
        now: Millis,
    ) -> Vec<(MemberId, Message)> {
        let (id, mut out) = (self.id, Effects::default());
        if self.leadership().is_some() && now >= self.writable_until() {
            return vec![];
        }
        if let Some((from, message)) = received {
            self.on_keepalive(durable, from, message, now, &mut out);
        } else if let Some((leadership, register)) = self.leadership_mut() {
            leadership.stored_at = now;
            let term = register.term;
            for voter in register.voters.iter().filter(|voter| *voter != id) {
                out.send(voter, Message::ExtendLease { term, sent: now });
            }
        } else {
            self.postpone_election(Register::candidate_timeout, now);
            let vote = self.stored.promised;
            if let Some(register) = self.register().filter(|_| vote != durable.promised) {
                for voter in register.voters.iter().filter(|voter| *voter != id) {
                    out.send(voter, Message::VotePending { epoch: vote.epoch });
                }
            }
        }
        out.messages
    }

    pub(crate) fn on_keepalive(
        &mut self,
        durable: &Stored,
        from: MemberId,
        message: &Message,
        now: Millis,
        out: &mut Effects,
    ) {
        let (term, sent) = match *message {
            _ if !message.is_in_range() => return,
            Message::ExtendLease { term, sent } => (term, sent),
            Message::Heartbeat(ref heartbeat) => (heartbeat.register.term, heartbeat.sent),
            Message::LeaseExtended { term, sent, lease } => {
                if let Some((leadership, register)) = self.leadership_mut()
                    && register.term == term
                {
                    let newest = leadership.extensions.entry(from).or_default();
                    *newest = (sent, lease).max(*newest);
                }
                return;
            }
            Message::VotePending { epoch } => return self.on_vote_pending(epoch, now),
            _ => return,
        };
        if let Some(lease) = self.grantable_lease(durable, from, term) {
            self.role = Role::Follower;
            self.postpone_election(Register::lease_of_voter, now);
            out.send(from, Message::LeaseExtended { term, sent, lease });
        }
    }

    /// Postpones the election timeout because another member is still writing its vote to disk. The
    /// candidate keeps waiting, and other members start no competing election.
    fn on_vote_pending(&mut self, epoch: Epoch, now: Millis) {
        let promised = self.stored.promised.epoch;
        match self.role {
            Role::Candidate(_) if epoch == promised => {
                self.postpone_election(Register::candidate_timeout, now);
            }
            Role::Follower | Role::PreCandidate(_) if epoch >= promised => {
                self.role = Role::Follower;
                let planned = self.campaign_at;
                self.campaign_after(self.register().map_or(0, Register::candidate_timeout), now);
                self.campaign_at = self.campaign_at.max(planned);
            }
            Role::Follower | Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => {}
        }
    }

    /// Returns the lease duration that this voter can guarantee to `leader`, even if a crash loses
    /// the disk write in progress.
    fn grantable_lease(&self, durable: &Stored, leader: MemberId, term: Epoch) -> Option<Millis> {
        let lease_in = |state: &Stored| {
            let has_voted = state.promised.to == Some(leader) && state.promised.epoch >= term;
            Some(state.register.as_ref().filter(|_| has_voted)?.lease)
        };
        Some(lease_in(durable)?.min(lease_in(&self.stored)?))
    }

    /// Extends this member's election timeout if the previous leader nominated the candidate, so
    /// that a slow candidate still wins the switchover.
    pub(crate) fn wait_for_successor(&mut self, claim: Claim, now: Millis) {
        if matches!(claim, Claim::Succession { .. }) {
            self.postpone_election(Register::base_interval, now);
        }
    }

    /// Prevents this member from starting an election or supporting another candidate for
    /// `duration`.
    fn postpone_election(&mut self, duration: fn(&Register) -> Millis, now: Millis) {
        let lease = self.register().map_or(0, duration);
        self.lease.until = self.lease.until.max(now + lease);
        self.campaign_after(self.lease.until - now, now);
    }

    /// Applies the lease duration that the operator requests. A shorter duration takes effect
    /// immediately, so the change waits until the voters have recently renewed the lease.
    pub(crate) fn change_lease(&mut self, now: Millis, out: &mut Effects) {
        let (id, generation) = (self.id, self.view.generation);
        let (Some(lease), Some((leadership, register))) = (self.view.lease, self.leadership_mut())
        else {
            return;
        };
        if lease == register.lease || generation < register.generation {
            return;
        }
        let next = Register {
            revision: register.revision + 1,
            generation,
            lease,
            ..register.clone()
        };
        let mut changed = leadership.clone();
        changed.lease_change = Some((next.version(), leadership.shortest_lease(register)));
        if changed.lease_until(id, &next) > now + changed.shortest_lease(&next) * 2 / 3 {
            changed.heartbeat_now(now);
            (*leadership, *register) = (changed, next);
            out.store = true;
        }
    }
}
