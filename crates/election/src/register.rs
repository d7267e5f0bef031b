//! What members agree on.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Epoch, Millis};

/// A member together with its volume: on another volume it is another member, and inherits no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// Place in the group, by which people know it.
    pub ordinal: u16,
    /// Fingerprint of the key that was made on this volume.
    pub volume: u64,
}

/// When a write counts as done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Durability {
    /// When a majority of the voters has it: it survives every failover.
    #[default]
    Quorum,
    /// When the leader has it.
    Async,
}

/// Age of a register's value: epoch, then revision.
pub type Version = (Epoch, u64);

/// The value that members agree on: who leads, and who votes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Register {
    /// Epoch in which this value was written.
    pub epoch: Epoch,
    /// Counts values of one epoch, from 1; the first is the election's, later ones the leader's.
    pub revision: u64,
    /// The only member whose engine may take writes.
    pub leader: MemberId,
    /// Epoch in which the leader was elected. Leaders that renew themselves raise `epoch` only.
    pub term: Epoch,
    /// Who votes.
    pub voters: Voters,
    /// Newest view of the operator that led to these voters.
    pub generation: u64,
    /// When a write counts as done.
    pub durability: Durability,
    /// How long a leader stays one without hearing a majority; all other times follow from it.
    pub lease: Millis,
    /// Whether a person reduced the voters. Until the next leader is elected, no majority of them need have what
    /// was confirmed before, so everybody's data must be known.
    #[serde(default)]
    pub recovered: bool,
}

/// What decides how many followers must confirm a write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Rule {
    pub voters: Voters,
    pub durability: Durability,
}

impl Rule {
    /// How many followers must confirm a write.
    pub(crate) fn confirmations(&self) -> usize {
        match self.durability {
            Durability::Quorum => self.voters.confirmations(),
            Durability::Async => 0,
        }
    }

    /// The one of two by which every write is confirmed that is so by the other. They differ by one voter or
    /// by the level: a change takes one step after the other.
    pub(crate) fn stricter<'a>(&'a self, next: &'a Self) -> &'a Self {
        match (self.durability, next.durability) {
            (Durability::Quorum, Durability::Async) => self,
            (Durability::Async, Durability::Quorum) => next,
            _ if self.voters.len() % 2 == 1 => next,
            _ => self,
        }
    }
}

impl Register {
    /// By what writes are confirmed.
    pub(crate) fn rule(&self) -> Rule {
        Rule {
            voters: self.voters.clone(),
            durability: self.durability,
        }
    }

    /// Orders values: a higher one replaces a lower one.
    pub fn version(&self) -> Version {
        (self.epoch, self.revision)
    }

    /// How long a voter that heard the leader helps nobody else: the lease, by a clock that is up to
    /// 1 % fast.
    pub fn lease_of_voter(&self) -> Millis {
        self.lease + self.lease / 100
    }

    /// How long a leader may take writes after it sent the heartbeat that a majority answered: the
    /// lease, by a clock that is up to 1 % slow, without the time that killing an engine takes.
    pub fn lease_of_leader(&self) -> Millis {
        leader_share(self.lease)
    }

    /// The base of all times that do not affect safety. A long lease does not slow down elections or switchovers.
    pub(crate) fn pace(&self) -> Millis {
        self.lease.min(2000)
    }

    /// Pause between two heartbeats.
    pub fn heartbeat(&self) -> Millis {
        self.pace() / 5
    }

    /// How long a candidate is left alone.
    pub fn patience(&self) -> Millis {
        self.pace() / 3
    }

    /// Pause before a voter stands: nobody does at the same moment, and nobody before the others had
    /// the time to notice as well that the lease is over.
    pub fn stagger(&self, member: MemberId) -> Millis {
        let place = self
            .voters
            .iter()
            .take_while(|voter| *voter <= member)
            .count();
        self.pace() / 25 * place as Millis
    }
}

/// See [`Register::lease_of_leader`].
pub(crate) fn leader_share(lease: Millis) -> Millis {
    lease - lease / 100 - lease / 6
}

/// The members that vote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Voters(BTreeSet<MemberId>);

impl Voters {
    /// Whether `member` votes.
    pub fn contains(&self, member: MemberId) -> bool {
        self.0.contains(&member)
    }

    /// Every voter, by ordinal.
    pub fn iter(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.0.iter().copied()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// These and `member`.
    #[must_use]
    pub fn with(&self, member: MemberId) -> Self {
        self.iter().chain([member]).collect()
    }

    /// These but `member`.
    #[must_use]
    pub fn without(&self, member: MemberId) -> Self {
        self.iter().filter(|voter| *voter != member).collect()
    }

    /// Fewest voters of which any two such groups share one.
    pub fn majority(&self) -> usize {
        self.len() / 2 + 1
    }

    /// Whether those that `counts` make a majority.
    pub fn have_majority(&self, counts: impl Fn(MemberId) -> bool) -> bool {
        self.iter().filter(|voter| counts(*voter)).count() >= self.majority()
    }

    /// How many followers must confirm a write under [`Durability::Quorum`], so that a majority has it.
    pub fn confirmations(&self) -> usize {
        self.len() / 2
    }

    /// Fewest voters of which one has every confirmed write: as many as cannot all be without it.
    pub fn witnesses(&self) -> usize {
        self.len() - self.confirmations()
    }
}

impl FromIterator<MemberId> for Voters {
    fn from_iter<T: IntoIterator<Item = MemberId>>(members: T) -> Self {
        Self(members.into_iter().collect())
    }
}

/// Who shall take part, by the operator. The newest generation counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct View {
    /// Grows with every change.
    pub generation: u64,
    /// Who may vote; of an even number one does not.
    pub voters: Voters,
    /// Who only receives the data.
    pub learners: BTreeSet<MemberId>,
    /// When a write shall count as done.
    pub durability: Durability,
    /// The desired lease; `None` keeps the current one.
    pub lease: Option<Millis>,
    /// The highest term that any member has reported to the operator.
    pub newest_term: Epoch,
}

impl View {
    pub(crate) fn members(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.voters.iter().chain(self.learners.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_two_groups_that_decide_share_a_member() {
        for count in 1..=9 {
            let voters: Voters = (0..count)
                .map(|ordinal| MemberId { ordinal, volume: 1 })
                .collect();
            let (all, written) = (voters.len(), voters.confirmations() + 1);
            assert!(voters.majority() * 2 > all);
            assert!(written + voters.witnesses() > all, "{count} voters");
            assert!(
                written + voters.witnesses() - 1 <= all,
                "no more than needed"
            );
        }
    }
}
