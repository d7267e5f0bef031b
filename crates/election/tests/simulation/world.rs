//! Members, their clocks and disks, the network between them, and what happens when.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use backlot_election::{
    Durability, Effects, Input, MemberId, Message, Millis, Order, Participant, Stored, View,
};
use slab::Slab;

use crate::chance::Chance;
use crate::database::{Database, Mode};
use crate::laws::{Laws, state};
use crate::stress::{SlowDisk, Stress};

pub const LEASE: Millis = 1500;
/// How long things go wrong; then everything must heal.
const FAULTS_UNTIL: Millis = 12_000;

#[derive(Clone)]
pub struct Member {
    pub slow_disk: SlowDisk,
    pub id: MemberId,
    pub disk: Stored,
    /// `None`: the process is down.
    pub participant: Option<Participant>,
    /// Counts starts; what was on its way to an earlier one is void.
    pub boot: u32,
    pub database: Database,
    /// Until when the keeper lets the engine take writes, by this member's clock.
    pub deadline: Millis,
    /// The pilot does not run until then.
    pub paused_until: Millis,
    /// The whole machine does not run until then.
    pub frozen_until: Millis,
    /// The keeper does not run: nobody ends the engine at its deadline.
    pub unguarded: bool,
    /// Parts in a million by which the clock is fast, and what it showed in the beginning.
    pub clock: (i64, Millis),
    ordered: u64,
    obeys_at: Millis,
    /// When it is woken, and when its keeper looks next; what was planned for other times is void.
    wakes_at: Millis,
    pub looks_at: Millis,
}

impl Member {
    pub fn time(&self, now: Millis) -> Millis {
        let now = i64::try_from(now).unwrap();
        let fast = now * self.clock.0 / 1_000_000;
        self.clock.1 + u64::try_from(now + fast).unwrap()
    }

    /// Whether a client could write now.
    pub fn writable(&self, now: Millis) -> bool {
        let in_time = self.unguarded || self.time(now) < self.deadline;
        let leads = matches!(self.database.mode, Mode::Leads { .. });
        leads && self.database.running && in_time && now >= self.frozen_until
    }
}

#[derive(Debug)]
pub enum Event {
    Deliver {
        to: usize,
        from: MemberId,
        message: Message,
    },
    Confirm {
        to: usize,
        process: u32,
        from: MemberId,
        length: usize,
    },
    Wake {
        member: usize,
        boot: u32,
    },
    Obey {
        member: usize,
        boot: u32,
        number: u64,
        order: Order,
    },
    EngineStarts {
        member: usize,
        boot: u32,
    },
    KeeperLooks {
        member: usize,
    },
    Start {
        member: usize,
    },
    Replicate {
        member: usize,
    },
    Write,
    Look {
        member: usize,
        generation: u64,
    },
    Fault,
    Stress(Stress),
}

pub struct World {
    pub now: Millis,
    /// How long members that start wait for the previous leader.
    pub cold_start: Millis,
    pub faults_until: Millis,
    pub time_to_heal: Millis,
    pub chance: Chance,
    pub members: Vec<Member>,
    /// Pairs from → to that hear nothing of each other.
    pub cut: BTreeSet<(usize, usize)>,
    pub view: View,
    pub laws: Laws,
    /// Time, number, and place in `pending`.
    events: BinaryHeap<Reverse<(Millis, u64, usize)>>,
    pending: Slab<Event>,
    counted: u64,
    pub writes: u64,
    told: bool,
}

/// What a life had in it.
pub struct Life {
    pub elections: u64,
    pub confirmed: u64,
}

impl World {
    pub fn new(seed: u64, told: bool) -> Self {
        let mut chance = Chance::new(seed);
        let count = if chance.percent(75) { 3 } else { 5 };
        let durability = if chance.percent(80) {
            Durability::Quorum
        } else {
            Durability::Async
        };
        let members: Vec<Member> = (0..count)
            .map(|ordinal| {
                let id = MemberId { ordinal, volume: 1 };
                let fast = i64::try_from(chance.between(0, 20_000)).unwrap() - 10_000;
                Member {
                    id,
                    disk: if ordinal == 0 {
                        Stored::founder(id, durability, LEASE)
                    } else {
                        Stored::newcomer()
                    },
                    participant: None,
                    slow_disk: SlowDisk::default(),
                    boot: 0,
                    database: Database::new(),
                    deadline: 0,
                    paused_until: 0,
                    frozen_until: 0,
                    unguarded: false,
                    clock: (fast, chance.between(0, 100_000)),
                    ordered: 0,
                    obeys_at: 0,
                    wakes_at: 0,
                    looks_at: 0,
                }
            })
            .collect();
        let view = View {
            lease: None,
            newest_term: 0,
            generation: 1,
            voters: members.iter().map(|member| member.id).collect(),
            learners: BTreeSet::new(),
            durability,
        };
        let mut world = Self {
            now: 0,
            cold_start: 0,
            faults_until: FAULTS_UNTIL,
            // A copy that nobody else can replace is rebuilt after 40 leases only.
            time_to_heal: 60 * LEASE,
            chance,
            members,
            cut: BTreeSet::new(),
            view,
            laws: Laws::default(),
            events: BinaryHeap::new(),
            pending: Slab::new(),
            counted: 0,
            writes: 0,
            told,
        };
        for member in 0..world.members.len() {
            world.after(0, Event::Start { member });
            world.after(10, Event::Replicate { member });
        }
        world.after(1, Event::Write);
        world.after(2_500, Event::Fault);
        world
    }

    pub fn tell(&self, what: impl FnOnce() -> String) {
        if self.told {
            println!("{:>6} {}", self.now, what());
        }
    }

    pub fn after(&mut self, pause: Millis, event: Event) {
        self.counted += 1;
        let place = self.pending.insert(event);
        self.events
            .push(Reverse((self.now + pause, self.counted, place)));
    }

    /// Runs until all faults are over and everything is well again.
    pub fn live(mut self) -> Life {
        loop {
            self.advance();
            if self.now > self.faults_until
                && self.laws.all_is_well(self.now, &self.members, &self.view)
            {
                return Life {
                    elections: self.laws.elections(),
                    confirmed: self.laws.confirmed(),
                };
            }
            assert!(
                self.now < self.faults_until + self.time_to_heal,
                "not well again: {}",
                state(self.now, &self.members)
            );
        }
    }

    /// Runs the next event.
    pub fn advance(&mut self) {
        let Reverse((at, _, place)) = self.events.pop().unwrap();
        self.now = at;
        let event = self.pending.remove(place);
        self.happen(event);
        self.laws.check(self.now, &self.members);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Deliver { to, from, message } => {
                self.tell(|| format!("{to} hears from {}: {message:?}", from.ordinal));
                self.step(to, Input::Message { from, message });
            }
            Event::Confirm {
                to,
                process,
                from,
                length,
            } => {
                let member = &mut self.members[to];
                if member.database.process == process {
                    member.database.confirm(from, length);
                    self.answer_clients(to);
                }
            }
            Event::Wake { member, boot } => {
                if self.members[member].boot == boot && self.members[member].wakes_at == self.now {
                    self.step(member, Input::Tick);
                }
            }
            Event::Obey {
                member,
                boot,
                number,
                order,
            } => self.obey(member, boot, number, &order),
            Event::EngineStarts { member, boot } => self.start_engine(member, boot),
            Event::KeeperLooks { member } => self.keep(member),
            Event::Start { member } => self.start(member),
            Event::Replicate { member } => self.replicate(member),
            Event::Write => self.write(),
            Event::Stress(stress) => self.stress(stress),
            Event::Look { member, generation } => {
                if self.view.generation == generation {
                    let view = self.view.clone();
                    self.step(member, Input::View(view));
                }
            }
            Event::Fault if self.now < self.faults_until => self.fault(),
            Event::Fault => self.heal(),
        }
    }

    /// Lets a member act, unless it does not run; then it does so later.
    pub fn step(&mut self, index: usize, input: Input) {
        let member = &mut self.members[index];
        let asleep = member.paused_until.max(member.frozen_until);
        if self.now < asleep {
            let pause = asleep - self.now;
            let boot = member.boot;
            return match input {
                Input::Message { from, message } => {
                    self.after(
                        pause,
                        Event::Deliver {
                            to: index,
                            from,
                            message,
                        },
                    );
                }
                Input::View(view) => {
                    let generation = view.generation;
                    self.after(
                        pause,
                        Event::Look {
                            member: index,
                            generation,
                        },
                    );
                }
                _ => {
                    member.wakes_at = asleep;
                    self.after(
                        pause,
                        Event::Wake {
                            member: index,
                            boot,
                        },
                    );
                }
            };
        }
        if member.slow_disk.is_writing() {
            return self.receive_while_storing(index, input);
        }
        let time = member.time(self.now);
        let Some(participant) = &mut member.participant else {
            return;
        };
        // Whatever woke it, it knows how its engine is.
        let mut effects = participant.step(Input::Engine(member.database.report()), time);
        let more = participant.step(input, time);
        effects.store |= more.store;
        effects.messages.extend(more.messages);
        if effects.store && member.slow_disk.latency > 0 {
            return self.begin_write(index, effects);
        }
        self.carry_out(index, effects);
    }

    pub fn carry_out(&mut self, index: usize, effects: Effects) {
        let lawful = self.now < self.faults_until;
        if effects.store {
            if lawful && self.chance.percent(1) {
                self.tell(|| format!("{index} crashes before it stores"));
                return self.crash(index);
            }
            let stored = self.members[index]
                .participant
                .as_ref()
                .unwrap()
                .stored()
                .clone();
            self.laws
                .stored(self.members[index].id, &self.members[index].disk, &stored);
            self.members[index].disk = stored;
            if lawful && self.chance.percent(1) {
                self.tell(|| format!("{index} crashes after it stored"));
                return self.crash(index);
            }
        }
        // Messages wait for the disk.
        let slowest = if lawful && self.chance.percent(3) {
            400
        } else {
            10
        };
        let stores = if effects.store {
            self.chance.between(1, slowest)
        } else {
            0
        };
        for (to, message) in effects.messages {
            self.send(index, to, &message, stores);
        }
        self.expect_next(index);
    }

    /// What the member has to do by itself, and what its engine has to become.
    fn expect_next(&mut self, index: usize) {
        let now = self.now;
        let member = &mut self.members[index];
        let participant = member.participant.as_ref().unwrap();
        let (deadline, wake_at) = (participant.writable_until(), participant.wake_at());
        let (number, order) = participant.order();
        let (order, boot) = (order.clone(), member.boot);
        let new = number != member.ordered;
        member.ordered = number;
        member.deadline = deadline;
        let clock = member.time(now);
        // By clocks that differ by a hundredth, a millisecond more is enough.
        let until = |at: Millis| at.saturating_sub(clock).saturating_mul(101) / 100 + 1;
        if deadline != Millis::MAX && deadline > clock && member.looks_at <= now {
            member.looks_at = now + until(deadline);
            self.after(until(deadline), Event::KeeperLooks { member: index });
        }
        let member = &mut self.members[index];
        if wake_at != Millis::MAX && member.wakes_at != now + until(wake_at) {
            member.wakes_at = now + until(wake_at);
            self.after(
                until(wake_at),
                Event::Wake {
                    member: index,
                    boot,
                },
            );
        }
        if new {
            self.tell(|| format!("{index} is ordered to {order:?}"));
            // One after the other, as long as each takes.
            let takes = self.chance.between(1, 40);
            let member = &mut self.members[index];
            member.obeys_at = member.obeys_at.max(now) + takes;
            let pause = member.obeys_at - now;
            self.after(
                pause,
                Event::Obey {
                    member: index,
                    boot,
                    number,
                    order,
                },
            );
        }
    }

    fn start(&mut self, index: usize) {
        let now = self.now;
        let member = &mut self.members[index];
        if member.participant.is_some() {
            return;
        }
        let mut started = Participant::start(member.id, member.disk.clone(), member.time(now));
        if self.cold_start > 0 {
            started.prefer_previous_leader(member.time(now) + self.cold_start);
        }
        member.participant = Some(started);
        member.ordered = 0;
        let boot = member.boot;
        self.tell(|| format!("{index} starts"));
        let pause = self.chance.between(20, 400);
        self.after(
            pause,
            Event::EngineStarts {
                member: index,
                boot,
            },
        );
        self.look(index);
    }

    /// The operator tells a member who shall vote, sooner or later.
    pub fn look(&mut self, member: usize) {
        let (pause, generation) = (self.chance.between(1, 1_000), self.view.generation);
        self.after(pause, Event::Look { member, generation });
    }

    pub fn crash(&mut self, index: usize) {
        let member = &mut self.members[index];
        member.participant = None;
        member.slow_disk.write = None;
        member.boot += 1;
        member.deadline = 0;
        member.unguarded = false;
        member.obeys_at = 0;
        member.database.die();
        let longest = if self.chance.percent(50) { 100 } else { 4_000 };
        let pause = self.chance.between(20, longest);
        self.after(pause, Event::Start { member: index });
    }
}
