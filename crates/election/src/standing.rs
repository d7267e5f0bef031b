//! A member that stands for election.

use std::collections::{BTreeMap, BTreeSet};

use crate::candidacy::Candidacy;
use crate::leadership::Leadership;
use crate::participant::{Effects, Participant, Role};
use crate::{Claim, Epoch, MemberId, Message, Millis, Order, Position, Register};

/// After how many votes in vain any copy will do under [`Durability::Async`](crate::Durability::Async): some ten
/// leases, in which a longer one can tell how long it is.
const VERY_LATE: u32 = 6;

impl Participant {
    /// Asks who would vote, and stands once a majority would.
    pub(crate) fn ask(&mut self, now: Millis, out: &mut Effects) {
        let (Role::Asking(granted), Some(register)) = (&self.role, &self.stored.register) else {
            return;
        };
        if register
            .voters
            .have_majority(|voter| voter == self.id || granted.contains_key(&voter))
        {
            let known = granted.values().max().copied().unwrap_or_default();
            self.stand(known + 1, Claim::LeaseOver, now, out);
            self.conclude(now, out);
        } else if now >= self.stand_at {
            self.stand_at = now + register.patience() / 5;
            for voter in register.voters.iter().filter(|voter| *voter != self.id) {
                let version = register.version();
                out.send(voter, Message::PreVote { version });
            }
        }
    }

    /// Votes for itself and asks for votes, in `epoch` or a higher one.
    pub(crate) fn stand(&mut self, epoch: Epoch, claim: Claim, now: Millis, out: &mut Effects) {
        let Some(asked) = self.register().map(|register| register.voters.clone()) else {
            return;
        };
        let epoch = epoch.max(self.stored.promised.epoch + 1);
        let willing = match &self.role {
            Role::Asking(granted) => granted.keys().copied().collect(),
            _ => BTreeSet::new(),
        };
        self.promise_to(self.id, epoch, now, out);
        self.wait_for_successor(claim, now);
        self.give_order(Order::Fence);
        for voter in asked.iter().filter(|voter| *voter != self.id) {
            out.send(voter, Message::Prepare { epoch, claim });
        }
        self.role = Role::Candidate(Candidacy {
            claim,
            asked,
            willing,
            votes: BTreeMap::new(),
        });
    }

    /// Leads if no vote knows more data than it has; makes way for whoever has the most.
    pub(crate) fn conclude(&mut self, now: Millis, out: &mut Effects) {
        let (fenced, own, epoch) = (self.is_fenced(), self.promise(), self.stored.promised.epoch);
        let late = now >= self.stand_at;
        // Nobody else is better only because this engine takes a moment to tell how much it has.
        let may_tell = own.position.is_none() && own.given_up.is_none() && self.engine.running;
        let decides = fenced && (late || !may_tell);
        let Role::Candidate(candidacy) = &mut self.role else {
            return;
        };
        if fenced {
            candidacy.count(self.id, own);
        }
        let register = candidacy.newest_register().cloned();
        if let Some(register) = register.filter(|_| decides) {
            // Voters that were admitted without its knowledge.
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
            // Who resigned in its favour had waited as well.
            let waited = late || matches!(candidacy.claim, Claim::Succession { .. });
            let very_late = waited && self.votes_in_vain >= VERY_LATE;
            match candidacy.best(self.id, &register, late, very_late) {
                Some(best) if best == self.id => return self.win(register, now, out),
                Some(best) => return self.make_way(best, now, out),
                None => {}
            }
        }
        if late && fenced {
            self.role = Role::Asking(BTreeMap::new());
            self.ask(now, out);
        } else if late {
            // Its engine hangs: others get a chance.
            self.role = Role::Follower;
            let lease = self.register().map_or(0, |register| register.lease);
            self.stand_after(lease, now);
        }
    }

    fn win(&mut self, register: Register, now: Millis, out: &mut Effects) {
        let epoch = self.stored.promised.epoch;
        self.stored.register = Some(Register {
            epoch,
            revision: 1,
            leader: self.id,
            term: epoch,
            recovered: false,
            ..register
        });
        // Its copy is whole, or it could not have won; the term that begins would hide that.
        (self.stored.rebuilding, self.stored.given_up) = (false, Position::default());
        out.store = true;
        self.told = None;
        self.role = Role::Leader(Leadership::begin(now));
        self.lead(now, out);
    }

    fn make_way(&mut self, best: MemberId, now: Millis, out: &mut Effects) {
        let Role::Candidate(candidacy) = &self.role else {
            return;
        };
        let (epoch, successor) = (self.stored.promised.epoch, Some(best));
        for voter in candidacy.asked.iter().filter(|voter| *voter != self.id) {
            out.send(voter, Message::Resign { epoch, successor });
        }
        self.step_down(now);
        self.stand_after(self.register().map_or(0, Register::patience), now);
    }
}
