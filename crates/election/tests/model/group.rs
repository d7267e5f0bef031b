//! The state of a modeled group and its transitions.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem;
use std::sync::Arc;

use backlot_election::{
    Durability, Epoch, Input, MemberId, Message, Millis, Order, Participant, Stored, View, Voters,
};

use crate::database::{Database, Mode};

/// Limits on the explored state space, which grows very quickly.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The number of voters at the start of the model run.
    pub begin: u16,
    /// The number of voters that the operator requests during the model run.
    pub end: u16,
    /// Maximum number of election timeouts.
    pub elections: u8,
    /// Maximum number of periodic heartbeats.
    pub heartbeats: u8,
    /// Maximum number of epochs after the first leader's epoch.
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
pub struct Packet {
    from: MemberId,
    to: usize,
    content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Content {
    Message(Message),
    /// A follower's acknowledgement that it has replicated the receiving engine's log up to
    /// `length`.
    Confirm {
        process: u32,
        length: usize,
    },
}

/// A state transition. An enabled action may never run, which models message loss and partitions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Deliver(Arc<Packet>),
    /// The engine of a deposed leader stops taking writes.
    Stop(usize),
    Replicate(usize),
    Write(usize),
    /// Advances the clocks of all non-leaders until this member's election timeout.
    Campaign(usize),
    /// Advances a leader's clock to its next heartbeat.
    Heartbeat(usize),
    Crash(usize),
}

/// Packets keyed by fingerprint, because the set is compared and hashed millions of times.
#[derive(Clone, Debug, Default)]
struct Packets(BTreeMap<u64, Arc<Packet>>);

impl PartialEq for Packets {
    fn eq(&self, other: &Self) -> bool {
        self.0.keys().eq(other.0.keys())
    }
}

impl Eq for Packets {}

impl Hash for Packets {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.keys().for_each(|key| key.hash(state));
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Group {
    members: Vec<Member>,
    /// Every packet ever sent. Packets may be reordered, duplicated or lost.
    packets: Packets,
    /// Committed writes, each with the term of its leader.
    committed: BTreeSet<(u64, Epoch)>,
    first_term: Epoch,
    elections: u8,
    heartbeats: u8,
    crashes: u8,
    writes: u8,
}

fn id(ordinal: usize) -> MemberId {
    let ordinal = u16::try_from(ordinal).expect("the ordinal fits in u16");
    MemberId { ordinal, volume: 1 }
}

fn voters(count: u16) -> Voters {
    (0..usize::from(count)).map(id).collect()
}

impl Group {
    /// Returns a stable election group with `begin` voters and member 0 as the leader. The operator
    /// has just requested scaling the group to `end` voters.
    pub fn settled(begin: u16, end: u16) -> Self {
        let count = usize::from(begin.max(end));
        let member = |ordinal| {
            let disk = if ordinal == 0 {
                Stored::bootstrap(id(0), Durability::Quorum, 1500)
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
            packets: Packets::default(),
            committed: BTreeSet::new(),
            first_term: 0,
            elections: 0,
            heartbeats: 0,
            crashes: 0,
            writes: 0,
        };
        group.request_voters(1, begin);
        for _ in 0..200 {
            for member in 0..count {
                group.apply(Action::Replicate(member));
            }
            for packet in mem::take(&mut group.packets).0.values() {
                group.apply(Action::Deliver(Arc::clone(packet)));
            }
            let leads = group.members[0].participant.writable_until() > 0;
            group.apply(if leads {
                Action::Heartbeat(0)
            } else {
                Action::Campaign(0)
            });
        }
        group.packets = Packets::default();
        group.request_voters(2, end);
        (group.elections, group.heartbeats) = (0, 0);
        group.first_term = group.members[0]
            .disk
            .register
            .as_ref()
            .expect("member 0 has a register")
            .term;
        group
    }

    fn request_voters(&mut self, generation: u64, count: u16) {
        let learners = (0..self.members.len()).map(id).collect();
        for member in 0..self.members.len() {
            let (voters, learners) = (voters(count), BTreeSet::clone(&learners));
            self.step(
                member,
                Input::View(View {
                    expects_rebuilds: false,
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
        actions.extend(self.packets.0.values().cloned().map(Action::Deliver));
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
                actions.push(Action::Campaign(index));
            }
            if leads && self.heartbeats < bounds.heartbeats {
                actions.push(Action::Heartbeat(index));
            }
            if self.crashes < bounds.crashes {
                actions.push(Action::Crash(index));
            }
        }
    }

    pub fn apply(&mut self, action: Action) {
        match action {
            Action::Deliver(packet) => match &packet.content {
                Content::Message(message) => {
                    let (from, message) = (packet.from, message.clone());
                    self.step(packet.to, Input::Message { from, message });
                }
                Content::Confirm { process, length } => {
                    let database = &mut self.members[packet.to].database;
                    if database.process == *process {
                        database.confirm(packet.from, *length);
                        self.commit_writes(packet.to);
                    }
                }
            },
            Action::Stop(index) => self.apply_order(index),
            Action::Replicate(index) => self.replicate(index),
            Action::Write(index) => {
                self.writes += 1;
                self.members[index]
                    .database
                    .log
                    .push(u64::from(self.writes));
                self.commit_writes(index);
                self.step(index, Input::Tick);
            }
            Action::Campaign(index) => {
                self.elections += 1;
                for (other, member) in self.members.iter_mut().enumerate() {
                    let timeout_at = member.participant.wake_at();
                    if member.participant.writable_until() == 0 && timeout_at != Millis::MAX {
                        // The other members' leases expire, but their election timeouts do not.
                        let until = if other == index {
                            timeout_at
                        } else {
                            timeout_at - 1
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
                // Skip past any lease that the member granted before the crash.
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
            self.apply_order(index);
        }
    }

    fn send(&mut self, from: usize, to: usize, content: Content) {
        let from = id(from);
        // Deliver pre-votes immediately: they change no voter state, so their order is irrelevant.
        if let Content::Message(
            message @ (Message::PreVote { .. } | Message::PreVoteGranted { .. }),
        ) = content
        {
            return self.step(to, Input::Message { from, message });
        }
        let packet = Packet { from, to, content };
        let mut fingerprint = DefaultHasher::new();
        packet.hash(&mut fingerprint);
        self.packets
            .0
            .entry(fingerprint.finish())
            .or_insert_with(|| Arc::new(packet));
    }

    fn apply_order(&mut self, index: usize) {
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
        self.members[index].database.apply_order(
            number,
            &order,
            log.as_ref().map(|log| (&log[..], 0)),
        );
        self.commit_writes(index);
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

    fn commit_writes(&mut self, index: usize) {
        let database = &mut self.members[index].database;
        if let Mode::Leads { term } = database.mode {
            let committed = database.newly_committed();
            self.committed
                .extend(committed.iter().map(|write| (*write, term)));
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
                    let mut earlier = self.committed.iter().filter(|(_, of)| *of < term);
                    earlier.all(|(write, _)| member.database.log.contains(write))
                }
                _ => true,
            })
    }

    pub fn is_confirmed_by_a_new_leader(&self) -> bool {
        self.committed
            .iter()
            .any(|(_, term)| *term > self.first_term)
    }
}
