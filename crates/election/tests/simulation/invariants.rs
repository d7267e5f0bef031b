//! Invariants that must hold at every step of every simulation run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use backlot_election::{Durability, Epoch, MemberId, Millis, Stored, View};

use crate::database::Mode;
use crate::world::Member;

/// A write that was acknowledged to a client.
struct CommittedWrite {
    write: u64,
    /// Term of the leader that committed the write.
    term: Epoch,
    /// Whether the write must survive every failover.
    is_safe: bool,
}

#[derive(Default)]
pub struct Invariants {
    committed: Vec<CommittedWrite>,
    leaders: BTreeMap<Epoch, MemberId>,
    led: BTreeSet<Epoch>,
    /// The newest term whose leader guaranteed quorum durability for all earlier writes.
    promised_in: Epoch,
    /// Whether a supervisor was paused. Two engines may then be writable, but only one can commit.
    two_writable: bool,
}

impl Invariants {
    pub fn elections(&self) -> u64 {
        self.led.len() as u64
    }

    pub fn confirmed(&self) -> u64 {
        self.committed.len() as u64
    }

    pub fn allow_two_writable(&mut self) {
        self.two_writable = true;
    }

    pub fn record_commits(&mut self, term: Epoch, writes: &[u64], promises: Option<Durability>) {
        let is_safe = promises == Some(Durability::Quorum);
        if is_safe && self.promised_in < term {
            self.promised_in = term;
            let before = self
                .committed
                .iter_mut()
                .filter(|committed| committed.term <= term);
            before.for_each(|committed| committed.is_safe = true);
        }
        if !is_safe && self.led.last().is_some_and(|newest| *newest > term) {
            // These writes come from a deposed leader that was not killed.
            return;
        }
        self.committed
            .extend(writes.iter().map(|write| CommittedWrite {
                write: *write,
                term,
                is_safe,
            }));
    }

    /// Checks a change of a member's election state: its vote and configuration version never
    /// decrease, each epoch has one leader, and voters change one at a time.
    pub fn stored(&mut self, member: MemberId, old: &Stored, new: &Stored) {
        assert!(
            old.promised.epoch <= new.promised.epoch,
            "{member:?} forgot a promise"
        );
        let Some(register) = &new.register else {
            return;
        };
        let leader = *self
            .leaders
            .entry(register.epoch)
            .or_insert(register.leader);
        assert_eq!(
            leader, register.leader,
            "two leaders in epoch {}",
            register.epoch
        );
        assert!(register.epoch <= new.promised.epoch);
        if let Some(old) = &old.register {
            assert!(
                old.version() <= register.version(),
                "{member:?} accepted an older register"
            );
            let same = old.epoch == register.epoch && old.revision + 1 == register.revision;
            let changed = old
                .voters
                .iter()
                .filter(|id| !register.voters.contains(*id))
                .count()
                + register
                    .voters
                    .iter()
                    .filter(|id| !old.voters.contains(*id))
                    .count();
            assert!(!same || changed <= 1, "more than one voter changed at once");
            if old.durability == Durability::Quorum && register.durability == Durability::Async {
                // Lowering the durability waives the guarantee for earlier writes.
                self.promised_in = 0;
                self.committed
                    .iter_mut()
                    .for_each(|committed| committed.is_safe = false);
            }
        }
    }

    /// Checks that the new leader of `term` has every guaranteed write. Other writes may be lost.
    pub fn leads(&mut self, member: usize, term: Epoch, log: &[u64]) {
        if self.led.insert(term) {
            self.assert_complete(member, term, log);
            let log: BTreeSet<&u64> = log.iter().collect();
            self.committed
                .retain(|committed| committed.term >= term || log.contains(&committed.write));
        }
    }

    fn assert_complete(&self, member: usize, term: Epoch, log: &[u64]) {
        let log: BTreeSet<&u64> = log.iter().collect();
        let before = self
            .committed
            .iter()
            .filter(|committed| committed.is_safe && committed.term < term);
        let lost: Vec<_> = before
            .map(|committed| committed.write)
            .filter(|write| !log.contains(write))
            .collect();
        assert!(lost.is_empty(), "{member} leads without {lost:?}");
    }

    pub fn check(&self, now: Millis, members: &[Member]) {
        let writable = members.iter().filter(|member| member.writable(now)).count();
        assert!(
            writable <= 1 || self.two_writable,
            "two engines are writable: {}",
            state(now, members)
        );
    }

    /// Whether a leader accepts writes, all other members follow it with the same data, and every
    /// member's election configuration matches the operator's request `view`.
    pub fn has_converged(&self, now: Millis, members: &[Member], view: &View) -> bool {
        let Some(leader) = members.iter().position(|member| member.writable(now)) else {
            return false;
        };
        let Mode::Leads { term } = members[leader].database.mode else {
            return false;
        };
        let (id, log) = (members[leader].id, &members[leader].database.log);
        let follows = Mode::Follows { leader: id, term };
        let converged = members.iter().all(|member| {
            let database = &member.database;
            let same = member.id == id || database.mode == follows && database.log == *log;
            let register = member.disk.register.as_ref();
            let matches_view = register.is_some_and(|register| {
                (&register.voters, register.durability) == (&view.voters, view.durability)
            });
            database.running && same && matches_view
        });
        if converged {
            self.assert_complete(leader, term + 1, log);
        }
        converged
    }
}

/// Formats the state of all members for a failure message.
pub fn state(now: Millis, members: &[Member]) -> String {
    let mut text = String::new();
    for (index, member) in members.iter().enumerate() {
        let database = &member.database;
        let _ = write!(
            text,
            "\n{index} writable {} runs {} {:?} log {} {:?}\n  {:?}",
            member.writable(now),
            database.running,
            database.mode,
            database.log.len(),
            member.disk,
            member.participant,
        );
    }
    text
}
