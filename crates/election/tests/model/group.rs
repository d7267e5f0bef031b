//! A group of members, and everything that can happen to it next.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem;
use std::sync::Arc;

use backlot_election::{
    Durability, Epoch, Input, MemberId, Message, Millis, Order, Participant, Stored, View, Voters,
};

use crate::database::{Database, Mode};

/// How much may happen; the number of states grows very fast.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Voters in the beginning, and as the operator wants them.
    pub begin: u16,
    pub end: u16,
    /// How often a member stands for election.
    pub elections: u8,
    /// How often a leader says again what it said.
    pub heartbeats: u8,
    /// How many epochs there are after that of the first leader.
    pub epochs: Epoch,
    pub crashes: u8,
    pub writes: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Member {
    participant: Participant,
    disk: Stored,
    database: Database,
    now: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Letter {
    from: MemberId,
    to: usize,
    content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Content {
    Message(Message),
    /// Up to where the sender has the log of the receiver's process.
    Confirm {
        process: u32,
        length: usize,
    },
}

/// Whatever is not done may also never happen: that is what lost messages and cut networks are.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Deliver(Arc<Letter>),
    /// The engine of a deposed leader stops taking writes.
    Stop(usize),
    Replicate(usize),
    Write(usize),
    /// Time passes for everybody but leaders, until this member stands for election.
    Stand(usize),
    /// Time passes for a leader until its next heartbeat.
    Heartbeat(usize),
    Crash(usize),
}

/// By fingerprint: compared and hashed millions of times.
#[derive(Clone, Debug, Default)]
struct Letters(BTreeMap<u64, Arc<Letter>>);

impl PartialEq for Letters {
    fn eq(&self, other: &Self) -> bool {
        self.0.keys().eq(other.0.keys())
    }
}

impl Eq for Letters {}

impl Hash for Letters {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.keys().for_each(|key| key.hash(state));
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Group {
    members: Vec<Member>,
    /// Everything ever sent. It may arrive in any order, again, or never.
    letters: Letters,
    /// Confirmed writes, each with the term of its leader.
    done: BTreeSet<(u64, Epoch)>,
    first_term: Epoch,
    elections: u8,
    heartbeats: u8,
    crashes: u8,
    writes: u8,
}

fn id(ordinal: usize) -> MemberId {
    let ordinal = u16::try_from(ordinal).expect("few members");
    MemberId { ordinal, volume: 1 }
}

fn voters(count: u16) -> Voters {
    (0..usize::from(count)).map(id).collect()
}

impl Group {
    /// The first member leads and the others follow; then the operator wants `end` voters.
    pub fn settled(begin: u16, end: u16) -> Self {
        let count = usize::from(begin.max(end));
        let member = |ordinal| {
            let disk = if ordinal == 0 {
                Stored::founder(id(0), Durability::Quorum, 1500)
            } else {
                Stored::newcomer()
            };
            let mut database = Database::new();
            database.running = true;
            let participant = Participant::start(id(ordinal), disk.clone(), 0);
            Member {
                participant,
                disk,
                database,
                now: 0,
            }
        };
        let mut group = Self {
            members: (0..count).map(member).collect(),
            letters: Letters::default(),
            done: BTreeSet::new(),
            first_term: 0,
            elections: 0,
            heartbeats: 0,
            crashes: 0,
            writes: 0,
        };
        group.want(1, begin);
        for _ in 0..200 {
            for member in 0..count {
                group.act(Action::Replicate(member));
            }
            for letter in mem::take(&mut group.letters).0.values() {
                group.act(Action::Deliver(Arc::clone(letter)));
            }
            let leads = group.members[0].participant.writable_until() > 0;
            group.act(if leads {
                Action::Heartbeat(0)
            } else {
                Action::Stand(0)
            });
        }
        group.letters = Letters::default();
        group.want(2, end);
        (group.elections, group.heartbeats) = (0, 0);
        group.first_term = group.members[0].disk.register.as_ref().expect("led").term;
        group
    }

    fn want(&mut self, generation: u64, count: u16) {
        let learners = (0..self.members.len()).map(id).collect();
        for member in 0..self.members.len() {
            let (voters, learners) = (voters(count), BTreeSet::clone(&learners));
            self.step(
                member,
                Input::View(View {
                    lease: None,
                    newest_term: 0,
                    generation,
                    voters,
                    learners,
                    durability: Durability::Quorum,
                }),
            );
        }
    }

    pub fn actions(&self, bounds: &Bounds, actions: &mut Vec<Action>) {
        actions.extend(self.letters.0.values().cloned().map(Action::Deliver));
        for (index, member) in self.members.iter().enumerate() {
            if member.participant.order().0 != member.database.order {
                actions.push(Action::Stop(index));
            }
            match member.database.mode {
                Mode::Follows { leader, .. } => {
                    let theirs = &self.members[usize::from(leader.ordinal)].database.log;
                    if *theirs != member.database.log {
                        actions.push(Action::Replicate(index));
                    }
                }
                Mode::Leads { .. } if self.writes < bounds.writes => {
                    actions.push(Action::Write(index));
                }
                _ => {}
            }
            let leads = member.participant.writable_until() > 0;
            let votes = member.participant.wake_at() != Millis::MAX;
            if !leads && votes && self.elections < bounds.elections {
                actions.push(Action::Stand(index));
            }
            if leads && self.heartbeats < bounds.heartbeats {
                actions.push(Action::Heartbeat(index));
            }
            if self.crashes < bounds.crashes {
                actions.push(Action::Crash(index));
            }
        }
    }

    pub fn act(&mut self, action: Action) {
        match action {
            Action::Deliver(letter) => match &letter.content {
                Content::Message(message) => {
                    let (from, message) = (letter.from, message.clone());
                    self.step(letter.to, Input::Message { from, message });
                }
                Content::Confirm { process, length } => {
                    let database = &mut self.members[letter.to].database;
                    if database.process == *process {
                        database.confirm(letter.from, *length);
                        self.answer_clients(letter.to);
                    }
                }
            },
            Action::Stop(index) => self.obey(index),
            Action::Replicate(index) => self.replicate(index),
            Action::Write(index) => {
                self.writes += 1;
                self.members[index]
                    .database
                    .log
                    .push(u64::from(self.writes));
                self.answer_clients(index);
                self.step(index, Input::Tick);
            }
            Action::Stand(index) => {
                self.elections += 1;
                for (other, member) in self.members.iter_mut().enumerate() {
                    let stands_at = member.participant.wake_at();
                    if member.participant.writable_until() == 0 && stands_at != Millis::MAX {
                        // The others would help, and do not stand themselves.
                        let until = if other == index {
                            stands_at
                        } else {
                            stands_at - 1
                        };
                        member.now = member.now.max(until);
                    }
                }
                self.step(index, Input::Tick);
            }
            Action::Heartbeat(index) => {
                self.heartbeats += 1;
                let member = &mut self.members[index];
                member.now = member.now.max(member.participant.wake_at());
                self.step(index, Input::Tick);
            }
            Action::Crash(index) => {
                self.crashes += 1;
                let member = &mut self.members[index];
                member.database.die();
                member.database.running = true;
                member.participant = Participant::start(id(index), member.disk.clone(), 0);
                // The leases that it may have granted are over.
                member.now = member.participant.wake_at().saturating_sub(1).min(10_000);
                self.step(index, Input::Tick);
            }
        }
    }

    fn step(&mut self, index: usize, input: Input) {
        for input in [Input::Engine(self.members[index].database.report()), input] {
            let member = &mut self.members[index];
            let effects = member.participant.step(input, member.now);
            if effects.store {
                member.disk = member.participant.stored().clone();
            }
            for (to, message) in effects.messages {
                self.send(index, usize::from(to.ordinal), Content::Message(message));
            }
        }
        let member = &self.members[index];
        let (number, order) = member.participant.order();
        let stops = *order == Order::Fence && matches!(member.database.mode, Mode::Leads { .. });
        if number != member.database.order && !stops {
            self.obey(index);
        }
    }

    fn send(&mut self, from: usize, to: usize, content: Content) {
        let from = id(from);
        // What changes nothing at its receiver needs no order of its own.
        if let Content::Message(
            message @ (Message::PreVote { .. } | Message::PreVoteGranted { .. }),
        ) = content
        {
            return self.step(to, Input::Message { from, message });
        }
        let letter = Letter { from, to, content };
        let mut fingerprint = DefaultHasher::new();
        letter.hash(&mut fingerprint);
        self.letters
            .0
            .entry(fingerprint.finish())
            .or_insert_with(|| Arc::new(letter));
    }

    fn obey(&mut self, index: usize) {
        let (number, order) = self.members[index].participant.order();
        let order = order.clone();
        let log = match &order {
            Order::Follow { leader, .. } => Some(
                self.members[usize::from(leader.ordinal)]
                    .database
                    .log
                    .clone(),
            ),
            _ => None,
        };
        self.members[index]
            .database
            .obey(number, &order, log.as_ref().map(|log| (&log[..], 0)));
        self.answer_clients(index);
        self.step(index, Input::Tick);
    }

    fn replicate(&mut self, index: usize) {
        let Mode::Follows { leader, .. } = self.members[index].database.mode else {
            return;
        };
        let source = usize::from(leader.ordinal);
        let (theirs, process) = {
            let database = &self.members[source].database;
            (database.log.clone(), database.process)
        };
        let database = &mut self.members[index].database;
        if database.read(&theirs) {
            let length = database.log.len();
            if length > 0 {
                self.send(index, source, Content::Confirm { process, length });
            }
        }
        self.step(index, Input::Tick);
    }

    fn answer_clients(&mut self, index: usize) {
        let database = &mut self.members[index].database;
        if let Mode::Leads { term } = database.mode {
            let done = database.newly_done();
            self.done.extend(done.iter().map(|write| (*write, term)));
        }
    }

    pub fn is_within(&self, bounds: &Bounds) -> bool {
        let promised = self.members.iter().map(|member| member.disk.promised.epoch);
        promised.max() <= Some(self.first_term + bounds.epochs)
    }

    pub fn epochs_have_one_leader(&self) -> bool {
        let registers = self
            .members
            .iter()
            .filter_map(|member| member.disk.register.as_ref());
        let led: BTreeSet<_> = registers
            .map(|register| (register.epoch, register.leader))
            .collect();
        let epochs: BTreeSet<_> = led.iter().map(|(epoch, _)| epoch).collect();
        led.len() == epochs.len()
    }

    pub fn later_leaders_have_everything(&self) -> bool {
        self.members
            .iter()
            .all(|member| match member.database.mode {
                Mode::Leads { term } => {
                    let mut earlier = self.done.iter().filter(|(_, of)| *of < term);
                    earlier.all(|(write, _)| member.database.log.contains(write))
                }
                _ => true,
            })
    }

    pub fn is_confirmed_by_a_new_leader(&self) -> bool {
        self.done.iter().any(|(_, term)| *term > self.first_term)
    }
}
