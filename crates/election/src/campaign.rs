//! The pre-candidate and candidate roles: pre-vote, vote requests and the election result.

use std::collections::{BTreeMap, BTreeSet};

use crate::candidacy::Candidacy;
use crate::leadership::Leadership;
use crate::participant::{Effects, Participant, Role};
use crate::{Claim, Epoch, MemberId, Message, Millis, Order, Position, Register};

/// Number of failed votes after which [`Durability::Async`](crate::Durability::Async) may elect a
/// member with outdated data. A more up-to-date member has about ten lease periods to respond.
const MAX_FAILED_VOTES: u32 = 6;

impl Participant {
    /// Requests pre-votes, and becomes a candidate once a quorum has granted them.
    pub(crate) fn run_pre_vote(&mut self, now: Millis, out: &mut Effects) {
        let (Role::PreCandidate(granted), Some(register)) = (&self.role, &self.stored.register)
        else {
            return;
        };
        if register
            .voters
            .have_majority(|voter| voter == self.id || granted.contains_key(&voter))
        {
            let known = granted.values().max().copied().unwrap_or_default();
            self.become_candidate(known + 1, Claim::LeaseOver, now, out);
            self.tally_votes(now, out);
        } else if now >= self.campaign_at {
            self.campaign_at = now + register.candidate_timeout() / 5;
            for voter in register.voters.iter().filter(|voter| *voter != self.id) {
                let version = register.version();
                out.send(voter, Message::PreVote { version });
            }
        }
    }

    /// Votes for this member and requests votes, in `epoch` or a higher epoch.
    pub(crate) fn become_candidate(
        &mut self,
        epoch: Epoch,
        claim: Claim,
        now: Millis,
        out: &mut Effects,
    ) {
        let Some(asked) = self.register().map(|register| register.voters.clone()) else {
            return;
        };
        let epoch = epoch.max(self.stored.promised.epoch + 1);
        let pre_voters = match &self.role {
            Role::PreCandidate(granted) => granted.keys().copied().collect(),
            _ => BTreeSet::new(),
        };
        self.promise_to(self.id, epoch, now, out);
        self.wait_for_successor(claim, now);
        self.set_order(Order::Fence);
        for voter in asked.iter().filter(|voter| *voter != self.id) {
            out.send(voter, Message::Prepare { epoch, claim });
        }
        self.role = Role::Candidate(Candidacy {
            claim,
            asked,
            pre_voters,
            votes: BTreeMap::new(),
        });
    }

    /// Counts the votes. This candidate becomes the leader unless a voter has newer data, in which
    /// case it withdraws in favor of the most up-to-date voter. Starts over if the election times
    /// out.
    pub(crate) fn tally_votes(&mut self, now: Millis, out: &mut Effects) {
        let (fenced, own, epoch) = (self.is_fenced(), self.promise(), self.stored.promised.epoch);
        let timed_out = now >= self.campaign_at;
        // Do not withdraw just because the local engine is slow to report its position.
        let awaits_position =
            own.position.is_none() && own.given_up.is_none() && self.engine.running;
        let decides = fenced && (timed_out || !awaits_position);
        let Role::Candidate(candidacy) = &mut self.role else {
            return;
        };
        if fenced {
            candidacy.record_vote(self.id, own);
        }
        let register = candidacy.newest_register().cloned();
        if let Some(register) = register.filter(|_| decides) {
            // Request votes from any voters that were added without this candidate's knowledge.
            for voter in register
                .voters
                .iter()
                .filter(|voter| !candidacy.asked.contains(*voter))
            {
                let claim = candidacy.claim;
                out.send(voter, Message::Prepare { epoch, claim });
            }
            candidacy.asked = candidacy
                .asked
                .iter()
                .chain(register.voters.iter())
                .collect();
            // In a succession, the member that resigned has already waited.
            let waited = timed_out || matches!(candidacy.claim, Claim::Succession { .. });
            let accepts_any_copy = waited && self.failed_votes >= MAX_FAILED_VOTES;
            match candidacy.best(self.id, &register, timed_out, accepts_any_copy) {
                Some(best) if best == self.id => return self.become_leader(register, now, out),
                Some(best) => return self.withdraw_for(best, now, out),
                None => {}
            }
        }
        if timed_out && fenced {
            self.role = Role::PreCandidate(BTreeMap::new());
            self.run_pre_vote(now, out);
        } else if timed_out {
            // The engine is still not fenced. Let other members campaign.
            self.role = Role::Follower;
            let lease = self.register().map_or(0, |register| register.lease);
            self.campaign_after(lease, now);
        }
    }

    fn become_leader(&mut self, register: Register, now: Millis, out: &mut Effects) {
        let epoch = self.stored.promised.epoch;
        self.stored.register = Some(Register {
            epoch,
            revision: 1,
            leader: self.id,
            term: epoch,
            recovered: false,
            ..register
        });
        // Only a complete copy can win. Record that now: the new term invalidates `is_copied`.
        (self.stored.rebuilding, self.stored.given_up) = (false, Position::default());
        out.store = true;
        self.last_sent = None;
        self.role = Role::Leader(Leadership::begin(now));
        self.lead(now, out);
    }

    fn withdraw_for(&mut self, best: MemberId, now: Millis, out: &mut Effects) {
        let Role::Candidate(candidacy) = &self.role else {
            return;
        };
        let (epoch, successor) = (self.stored.promised.epoch, Some(best));
        for voter in candidacy.asked.iter().filter(|voter| *voter != self.id) {
            out.send(voter, Message::Resign { epoch, successor });
        }
        self.step_down(now);
        self.campaign_after(self.register().map_or(0, Register::candidate_timeout), now);
    }
}
