//! Collects a candidate's votes and selects the member with the most up-to-date data.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::{Claim, Durability, MemberId, Position, Promise, Register, Voters};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Candidacy {
    pub claim: Claim,
    /// The voters from which the candidate has requested a vote.
    pub asked: Voters,
    /// The voters that granted a pre-vote.
    pub pre_voters: BTreeSet<MemberId>,
    pub votes: BTreeMap<MemberId, Promise>,
}

impl Candidacy {
    pub(crate) fn record_vote(&mut self, voter: MemberId, vote: Promise) {
        self.votes.insert(voter, vote);
    }

    /// Returns the newest leader and voter configuration that any voter has accepted. As in Paxos,
    /// this is the value that may already have been chosen.
    pub(crate) fn newest_register(&self) -> Option<&Register> {
        let accepted = self
            .votes
            .values()
            .filter_map(|vote| vote.register.as_ref());
        accepted.max_by_key(|register| register.version())
    }

    /// Returns the voter with the most up-to-date data, or `None` until a quorum has voted and
    /// enough positions are known.
    ///
    /// `timed_out` means that the election timeout has expired. `accepts_any_copy` means that so
    /// many elections have failed that `Async` durability stops waiting for unknown positions.
    pub(crate) fn best(
        &self,
        candidate: MemberId,
        register: &Register,
        timed_out: bool,
        accepts_any_copy: bool,
    ) -> Option<MemberId> {
        let voters = &register.voters;
        if !voters.have_majority(|voter| self.votes.contains_key(&voter)) {
            return None;
        }
        let copies: BTreeMap<MemberId, Position> = voters
            .iter()
            .filter_map(|voter| Some((voter, self.votes.get(&voter)?.position?)))
            .collect();
        let longest = copies.values().max().copied();
        // A voter that is being rebuilt counts as known if another copy covers its discarded data.
        let is_known = |voter: &MemberId| {
            let given_up = self.votes.get(voter).and_then(|vote| vote.given_up);
            copies.contains_key(voter) || given_up.is_some() && given_up <= longest
        };
        let lacks_position = |voter: &MemberId| self.votes.contains_key(voter) && !is_known(voter);
        // The leader of the newest term has all data of that term and of earlier terms.
        let leader_position = copies.get(&register.leader);
        let has_led = leader_position.is_some_and(|position| position.term == register.term);
        let complete = voters.iter().filter(is_known).count() >= voters.read_quorum()
            || has_led && (timed_out || !voters.iter().any(|voter| lacks_position(&voter)));
        let enough = match register.durability {
            Durability::Quorum if register.recovered => copies.len() == voters.len(),
            Durability::Quorum => complete,
            // Comparing more copies loses less data. Any copy is accepted as a last resort.
            Durability::Async => {
                accepts_any_copy
                    || complete
                        && self
                            .pre_voters
                            .iter()
                            .all(|voter| copies.contains_key(voter))
            }
        };
        let rank = |(member, position): &(&MemberId, &Position)| {
            (**position, **member == candidate, Reverse(**member))
        };
        let best = copies.iter().max_by_key(rank).map(|(member, _)| *member);
        best.filter(|_| enough)
    }
}
