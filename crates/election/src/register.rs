//! The replicated leader and voter configuration ([`Register`]), with its quorum sizes and
//! timeouts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Epoch, Millis};

/// Identifies a member and its volume. A new volume is a new identity and inherits no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The member's ordinal in its group.
    pub ordinal: u16,
    /// Fingerprint of the key that was generated on this volume.
    pub volume: u64,
}

/// Determines when a write is committed (SPEC.md §10).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Durability {
    /// A write is committed when a quorum has it. It survives every failover.
    #[default]
    Quorum,
    /// A write is committed when the leader has it. A failover can lose it.
    Async,
}

/// The version of the agreed leader and voter configuration ([`Register`]). Ordered by election
/// epoch, then by revision.
pub type Version = (Epoch, u64);

/// The value on which the members reach consensus: the leader and the group's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Register {
    /// Election epoch in which this leader and voter configuration was written.
    pub epoch: Epoch,
    /// Sequence number of this configuration within its election epoch. Starts at 1, and increases
    /// with each change by the leader.
    pub revision: u64,
    /// The only member whose engine may accept writes.
    pub leader: MemberId,
    /// Epoch in which the leader was elected. Unchanged when the same leader moves to a higher
    /// `epoch`.
    pub term: Epoch,
    /// The voting members.
    pub voters: Voters,
    /// Generation of the operator's request that last changed this election configuration.
    pub generation: u64,
    /// Determines when a write is committed.
    pub durability: Durability,
    /// How long a leader remains leader without a response from a quorum. The election timeouts and
    /// the heartbeat interval derive from it.
    pub lease: Millis,
    /// Whether an administrator has reduced the voters since the last election. A quorum of the
    /// remaining voters may lack committed writes, so the election needs every voter's replication
    /// position.
    #[serde(default)]
    pub recovered: bool,
}

/// The voters and the durability level, which determine the acknowledgements that a write needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CommitRule {
    pub voters: Voters,
    pub durability: Durability,
}

impl CommitRule {
    /// Returns the number of followers that must acknowledge a write.
    pub(crate) fn confirmations(&self) -> usize {
        match self.durability {
            Durability::Quorum => self.voters.confirmations(),
            Durability::Async => 0,
        }
    }

    /// Returns the stricter of two write acknowledgement rules: a write that satisfies it also
    /// satisfies the other. The rules may differ only by one voter or by the durability level.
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
    /// Returns the voters and durability level, which determine when a write is committed.
    pub(crate) fn rule(&self) -> CommitRule {
        CommitRule {
            voters: self.voters.clone(),
            durability: self.durability,
        }
    }

    /// Returns the epoch and revision. A higher version supersedes a lower version.
    pub fn version(&self) -> Version {
        (self.epoch, self.revision)
    }

    /// Returns how long a voter supports no other candidate after a heartbeat: the lease plus 1%
    /// for clock drift.
    pub fn lease_of_voter(&self) -> Millis {
        self.lease + self.lease / 100
    }

    /// Returns how long a leader may accept writes after sending a heartbeat that a quorum
    /// acknowledged: the lease minus 1% for clock drift and minus the time to kill an engine.
    pub fn lease_of_leader(&self) -> Millis {
        leader_share(self.lease)
    }

    /// Returns the interval from which the heartbeat interval and election timeouts derive. It is
    /// capped, so that a long lease does not slow down elections or switchovers.
    pub(crate) fn base_interval(&self) -> Millis {
        self.lease.min(2000)
    }

    /// Returns the heartbeat interval.
    pub fn heartbeat(&self) -> Millis {
        self.base_interval() / 5
    }

    /// Returns how long a candidate has to win before other members may start an election.
    pub fn candidate_timeout(&self) -> Millis {
        self.base_interval() / 3
    }

    /// Returns the delay added to a voter's election timeout. It differs for each voter to avoid
    /// split votes, and gives the other voters time to see the lease expire too.
    pub fn stagger(&self, member: MemberId) -> Millis {
        let place = self
            .voters
            .iter()
            .take_while(|voter| *voter <= member)
            .count();
        self.base_interval() / 25 * place as Millis
    }
}

/// Returns the part of `lease` in which a leader may accept writes. The rest is a margin for clock
/// drift and for killing the engine.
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

    /// Iterates over the voters by ordinal.
    pub fn iter(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.0.iter().copied()
    }

    /// Returns the number of voters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no voters.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns these voters with `member` added.
    #[must_use]
    pub fn with(&self, member: MemberId) -> Self {
        self.iter().chain([member]).collect()
    }

    /// Returns these voters with `member` removed.
    #[must_use]
    pub fn without(&self, member: MemberId) -> Self {
        self.iter().filter(|voter| *voter != member).collect()
    }

    /// Returns the quorum size: the smallest size at which any two sets of voters intersect.
    pub fn majority(&self) -> usize {
        self.len() / 2 + 1
    }

    /// Whether the voters for which `counts` returns true form a quorum.
    pub fn have_majority(&self, counts: impl Fn(MemberId) -> bool) -> bool {
        self.iter().filter(|voter| counts(*voter)).count() >= self.majority()
    }

    /// Returns the number of followers that must acknowledge a write for [`Durability::Quorum`].
    pub fn confirmations(&self) -> usize {
        self.len() / 2
    }

    /// Returns how many voters must be queried to be sure that at least one of them has every
    /// committed write.
    pub fn read_quorum(&self) -> usize {
        self.len() - self.confirmations()
    }
}

impl FromIterator<MemberId> for Voters {
    fn from_iter<T: IntoIterator<Item = MemberId>>(members: T) -> Self {
        Self(members.into_iter().collect())
    }
}

/// The voters, durability level and lease duration that the operator requests. A higher
/// `generation` supersedes a lower one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct View {
    /// Version number of the operator's requested configuration. Increases with every change.
    pub generation: u64,
    /// The members that may vote. If their number is even, one of them normally does not vote.
    pub voters: Voters,
    /// The members that replicate the data but do not vote.
    pub learners: BTreeSet<MemberId>,
    /// The desired durability level.
    pub durability: Durability,
    /// The desired duration of the leader lease. `None` keeps the current duration.
    pub lease: Option<Millis>,
    /// The highest term that any member has reported to the operator.
    pub newest_term: Epoch,
    /// Whether the followers' data is known to be unusable, so that the first rebuild need not wait.
    pub expects_rebuilds: bool,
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
    fn any_two_quorums_intersect() {
        for count in 1..=9 {
            let voters: Voters = (0..count)
                .map(|ordinal| MemberId { ordinal, volume: 1 })
                .collect();
            let (all, written) = (voters.len(), voters.confirmations() + 1);
            assert!(voters.majority() * 2 > all);
            assert!(written + voters.read_quorum() > all, "{count} voters");
            assert!(
                written + voters.read_quorum() - 1 <= all,
                "the read quorum is larger than necessary"
            );
        }
    }
}
