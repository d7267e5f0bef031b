//! The term history of a member's data. It determines which copy is the most up to date and whether
//! two copies have diverged.

use serde::{Deserialize, Serialize};

use crate::Epoch;

/// Number of leader terms to retain in the history of a member's data. A member that has missed
/// more terms is rebuilt.
const MAX_TERMS: usize = 64;

/// The replication position at which a member's data ends. As in Raft, positions are ordered by
/// term and then by offset, so a newer term outranks a longer log.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position {
    /// Term of the leader that wrote the newest data.
    pub term: Epoch,
    /// Replication offset in the engine's own unit (bytes or records). Grows with every write.
    pub offset: u64,
}

/// The terms in which a member's data was written, each with its start offset.
///
/// This corresponds to the leader epoch cache of KIP-101 and to the term of a Raft log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Chain(Vec<(Epoch, u64)>);

impl Chain {
    /// Returns the most recent leader term in this history, and the replication offset at which
    /// that term began.
    pub fn newest(&self) -> Option<(Epoch, u64)> {
        self.0.last().copied()
    }

    /// Returns the term and offset of data that ends at `offset`. Terms that start later are
    /// ignored, because a follower stores its leader's term history before it receives the data.
    pub fn position(&self, offset: u64) -> Position {
        let term = self.reached(offset).last().map_or(0, |(term, _)| *term);
        Position { term, offset }
    }

    /// Returns the term history of a leader that is elected for `term` with data up to `offset`.
    #[must_use]
    pub fn extended(&self, term: Epoch, offset: u64) -> Self {
        let mut chain: Vec<_> = self.reached(offset).copied().collect();
        chain.push((term, offset));
        Self(chain.split_off(chain.len().saturating_sub(MAX_TERMS)))
    }

    /// Whether data that has this term history and ends at `offset` includes writes that `leader`
    /// lacks.
    ///
    /// Two copies are identical up to the end of the last term that they share. Checking only the
    /// first newer term would miss the log tail of a leader that was deposed immediately.
    pub fn diverges(&self, offset: u64, leader: &Self) -> bool {
        let own: Vec<_> = self.reached(offset).collect();
        let Some(shared) = own.iter().rposition(|entry| leader.0.contains(entry)) else {
            return !own.is_empty() || offset > 0;
        };
        let own_end = own.get(shared + 1).map_or(offset, |(_, start)| *start);
        let following = leader
            .0
            .iter()
            .skip_while(|entry| *entry != own[shared])
            .nth(1);
        let leader_end = following.map_or(u64::MAX, |(_, start)| *start);
        offset > own_end.min(leader_end)
    }

    fn reached(&self, offset: u64) -> impl Iterator<Item = &(Epoch, u64)> {
        self.0.iter().filter(move |(_, start)| *start <= offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(entries: &[(Epoch, u64)]) -> Chain {
        Chain(entries.to_vec())
    }

    #[test]
    fn a_short_copy_never_outranks_a_complete_one() {
        let stored = chain(&[(1, 0), (4, 100)]);
        assert_eq!(
            stored.position(99),
            Position {
                term: 1,
                offset: 99
            }
        );
        assert!(stored.position(99) < stored.position(100));
        let deposed = chain(&[(1, 0)]).position(500);
        assert!(deposed < stored.position(100));
    }

    #[test]
    fn copies_diverge_past_the_last_term_that_they_share() {
        let leader = chain(&[(1, 0), (4, 100), (6, 150)]);
        let cases = [
            ("a prefix", chain(&[(1, 0)]), 80, false),
            ("to the end of a shared term", chain(&[(1, 0)]), 100, false),
            ("the deposed leader's tail", chain(&[(1, 0)]), 101, true),
            (
                "a leader that wrote nothing",
                chain(&[(1, 0), (3, 90)]),
                90,
                false,
            ),
            (
                "a leader that was deposed immediately",
                chain(&[(1, 0), (3, 90)]),
                95,
                true,
            ),
            (
                "a leader elected at the same offset",
                chain(&[(1, 0), (5, 100)]),
                101,
                true,
            ),
            ("newest term shared", leader.clone(), 9_000, false),
            ("nothing shared", chain(&[(2, 0)]), 10, true),
            ("empty", chain(&[]), 0, false),
            ("data of unknown origin", chain(&[]), 7, true),
        ];
        for (name, own, offset, diverges) in cases {
            assert_eq!(own.diverges(offset, &leader), diverges, "{name}");
        }
    }

    #[test]
    fn only_the_newest_terms_are_kept() {
        let mut chain = Chain::default();
        for term in 1..=100 {
            chain = chain.extended(term, term * 10);
        }
        assert_eq!(chain.0.len(), MAX_TERMS);
        assert_eq!(chain.newest(), Some((100, 1000)));
    }
}
