//! A model of an engine that replicates but cannot elect. Its data is a log of numbered writes.

use std::collections::BTreeMap;

use backlot_election::{Acks, Engine, Epoch, MemberId, Order};

/// Minimum number of writes that a leader retains for followers.
const RETAINED_WRITES: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Rejects writes and follows no leader.
    Fenced,
    Follows {
        leader: MemberId,
        term: Epoch,
    },
    Leads {
        term: Epoch,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Database {
    pub running: bool,
    /// Incremented at each process exit. Connections do not outlive a process.
    pub process: u32,
    pub mode: Mode,
    pub log: Vec<u64>,
    /// Sequence number of the last applied [`Order`] (fence, follow or lead), or 0 if there is
    /// none.
    pub order: u64,
    /// Log length at which a rebuilt copy is complete.
    pub complete_at: usize,
    pub acks: Acks,
    /// First log index that new followers can read.
    pub retained_from: usize,
    /// Number of times that the log retained for followers was trimmed.
    pub trims: u32,
    /// The leader's log trim count (`trims`) when this follower last read from it. The leader
    /// retains the log for this follower until it trims again.
    pub attached: Option<u32>,
    /// Term of the leader that this log was copied from. Reported once the copy is complete.
    pub copied_in: Option<Epoch>,
    /// Term of a leader that no longer retains the writes that this engine lacks.
    pub too_far_behind: Option<Epoch>,
    /// The log length that each follower has acknowledged.
    confirmed: BTreeMap<MemberId, usize>,
    /// Length of the committed log prefix.
    committed: usize,
}

impl Database {
    pub fn new() -> Self {
        Self {
            running: false,
            process: 0,
            mode: Mode::Fenced,
            log: vec![],
            order: 0,
            complete_at: 0,
            acks: Acks::default(),
            retained_from: 0,
            trims: 0,
            attached: None,
            copied_in: None,
            too_far_behind: None,
            confirmed: BTreeMap::new(),
            committed: 0,
        }
    }

    pub fn report(&self) -> Engine {
        let complete = self.running && self.log.len() >= self.complete_at;
        Engine {
            order: if complete || self.mode == Mode::Fenced {
                self.order
            } else {
                0
            },
            running: self.running,
            offset: complete.then_some(self.log.len() as u64),
            too_far_behind: self.too_far_behind,
            copied_in: self
                .copied_in
                .filter(|_| self.log.len() >= self.complete_at),
            unfit: false,
        }
    }

    pub fn die(&mut self) {
        self.running = false;
        self.process += 1;
        self.mode = Mode::Fenced;
        self.order = 0;
        (self.attached, self.too_far_behind) = (None, None);
    }

    /// Applies `order`. `leader` is the log and trim count of the leader to follow, if reachable.
    pub fn apply_order(&mut self, number: u64, order: &Order, leader: Option<(&[u64], u32)>) {
        match order {
            Order::Fence => (self.mode, self.attached) = (Mode::Fenced, None),
            Order::Follow {
                leader: id,
                term,
                rebuild,
            } => {
                if *rebuild {
                    let Some((log, trims)) = leader else {
                        return;
                    };
                    let pairs = self.log.iter().zip(log);
                    let shared = pairs.take_while(|(own, theirs)| own == theirs).count();
                    self.log.truncate(shared);
                    self.complete_at = log.len();
                    (self.attached, self.too_far_behind) = (Some(trims), None);
                    self.copied_in = Some(*term);
                }
                self.mode = Mode::Follows {
                    leader: *id,
                    term: *term,
                };
            }
            Order::Lead { term, acks } => {
                if self.mode != (Mode::Leads { term: *term }) {
                    self.mode = Mode::Leads { term: *term };
                    self.confirmed.clear();
                    self.trim_log();
                    self.committed = self.log.len();
                }
                self.acks = acks.clone();
            }
        }
        self.order = number;
    }

    /// Retains only the newest writes for followers.
    pub fn trim_log(&mut self) {
        self.retained_from = self.log.len().saturating_sub(RETAINED_WRITES);
        self.trims += 1;
    }

    /// Appends the new entries of the leader's log. Returns false if the logs have diverged.
    pub fn read(&mut self, theirs: &[u64]) -> bool {
        let length = self.log.len();
        let last = length.checked_sub(1).map(|last| self.log[last]);
        let continues =
            length <= theirs.len() && length.checked_sub(1).map(|at| theirs[at]) == last;
        if continues {
            self.log.extend(&theirs[length..]);
        }
        continues
    }

    pub fn confirm(&mut self, follower: MemberId, length: usize) {
        let known = self.confirmed.entry(follower).or_default();
        *known = length.max(*known);
    }

    /// Advances the commit index and returns the newly committed writes.
    pub fn newly_committed(&mut self) -> &[u64] {
        let before = self.committed;
        let has = |length: usize| {
            let confirmed =
                |id: &&MemberId| self.confirmed.get(*id).is_some_and(|has| *has >= length);
            self.acks.from.iter().filter(confirmed).count() >= self.acks.needed
        };
        let mut committed = before;
        while committed < self.log.len() && has(committed + 1) {
            committed += 1;
        }
        self.committed = committed;
        &self.log[before..committed]
    }
}
