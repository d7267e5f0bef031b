//! The simulation's state and event loop: members, clocks, disks and the network.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use backlot_election::{
    Durability, Effects, Input, MemberId, Message, Millis, Order, Participant, Stored, View,
};
use slab::Slab;

use crate::database::{Database, Mode};
use crate::invariants::{Invariants, state};
use crate::random::Random;
use crate::stress::{SlowDisk, Stress};

pub const LEASE: Millis = 1500;
/// When fault injection ends. The group must then converge.
const FAULTS_UNTIL: Millis = 12_000;

#[derive(Clone)]
pub struct Member {
    pub slow_disk: SlowDisk,
    pub id: MemberId,
    pub disk: Stored,
    /// `None` while the agent is down.
    pub participant: Option<Participant>,
    /// Incremented at each crash. Events scheduled for an earlier boot are ignored.
    pub boot: u32,
    pub database: Database,
    /// When the supervisor kills a writable engine, on this member's clock.
    pub deadline: Millis,
    /// The agent runtime is paused until this time.
    pub paused_until: Millis,
    /// The whole machine is frozen until this time.
    pub frozen_until: Millis,
    /// Whether the supervisor is paused, so that the engine is not killed at its deadline.
    pub unsupervised: bool,
    /// The clock's drift in parts per million, and its initial value.
    pub clock: (i64, Millis),
    ordered: u64,
    applies_at: Millis,
    /// Time of the next tick. Ticks scheduled for other times are ignored.
    wakes_at: Millis,
    pub checks_at: Millis,
}

impl Member {
    pub fn time(&self, now: Millis) -> Millis {
        let now = i64::try_from(now).unwrap();
        let fast = now * self.clock.0 / 1_000_000;
        self.clock.1 + u64::try_from(now + fast).unwrap()
    }

    /// Whether a client could write now.
    pub fn writable(&self, now: Millis) -> bool {
        let in_time = self.unsupervised || self.time(now) < self.deadline;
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
    ApplyOrder {
        member: usize,
        boot: u32,
        number: u64,
        order: Order,
    },
    EngineStarts {
        member: usize,
        boot: u32,
    },
    CheckDeadline {
        member: usize,
    },
    Start {
        member: usize,
    },
    Replicate {
        member: usize,
    },
    Write,
    DeliverView {
        member: usize,
        generation: u64,
    },
    Fault,
    Stress(Stress),
}

pub struct World {
    pub now: Millis,
    /// How long a newly started member delays standing for election, so that the previous leader
    /// can be elected again.
    pub cold_start: Millis,
    pub faults_until: Millis,
    pub time_to_heal: Millis,
    pub random: Random,
    pub members: Vec<Member>,
    /// Directed links (from, to) that drop all traffic.
    pub cut: BTreeSet<(usize, usize)>,
    pub view: View,
    pub invariants: Invariants,
    /// Each event's time, sequence number and key in `pending`.
    events: BinaryHeap<Reverse<(Millis, u64, usize)>>,
    pending: Slab<Event>,
    sequence: u64,
    pub writes: u64,
    verbose: bool,
}

/// Statistics of one simulation run.
pub struct RunStats {
    pub elections: u64,
    pub confirmed: u64,
}

impl World {
    pub fn new(seed: u64, verbose: bool) -> Self {
        let mut random = Random::new(seed);
        let count = if random.percent(75) { 3 } else { 5 };
        let durability = if random.percent(80) {
            Durability::Quorum
        } else {
            Durability::Async
        };
        let members: Vec<Member> = (0..count)
            .map(|ordinal| {
                let id = MemberId { ordinal, volume: 1 };
                let fast = i64::try_from(random.between(0, 20_000)).unwrap() - 10_000;
                Member {
                    id,
                    disk: if ordinal == 0 {
                        Stored::bootstrap(id, durability, LEASE)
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
                    unsupervised: false,
                    clock: (fast, random.between(0, 100_000)),
                    ordered: 0,
                    applies_at: 0,
                    wakes_at: 0,
                    checks_at: 0,
                }
            })
            .collect();
        let view = View {
            expects_rebuilds: false,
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
            // Without an up-to-date quorum, a diverged copy is rebuilt only after 40 leases.
            time_to_heal: 60 * LEASE,
            random,
            members,
            cut: BTreeSet::new(),
            view,
            invariants: Invariants::default(),
            events: BinaryHeap::new(),
            pending: Slab::new(),
            sequence: 0,
            writes: 0,
            verbose,
        };
        for member in 0..world.members.len() {
            world.after(0, Event::Start { member });
            world.after(10, Event::Replicate { member });
        }
        world.after(1, Event::Write);
        world.after(2_500, Event::Fault);
        world
    }

    pub fn trace(&self, message: impl FnOnce() -> String) {
        if self.verbose {
            println!("{:>6} {}", self.now, message());
        }
    }

    pub fn after(&mut self, delay: Millis, event: Event) {
        self.sequence += 1;
        let place = self.pending.insert(event);
        self.events
            .push(Reverse((self.now + delay, self.sequence, place)));
    }

    /// Runs until fault injection has ended and the group has converged.
    pub fn run(mut self) -> RunStats {
        loop {
            self.advance();
            if self.now > self.faults_until
                && self
                    .invariants
                    .has_converged(self.now, &self.members, &self.view)
            {
                return RunStats {
                    elections: self.invariants.elections(),
                    confirmed: self.invariants.confirmed(),
                };
            }
            assert!(
                self.now < self.faults_until + self.time_to_heal,
                "the group did not converge: {}",
                state(self.now, &self.members)
            );
        }
    }

    /// Returns the event that [`Self::advance`] runs next.
    pub fn next_event(&self) -> &Event {
        let Reverse((_, _, place)) = self.events.peek().unwrap();
        &self.pending[*place]
    }

    /// Runs the next event.
    pub fn advance(&mut self) {
        let Reverse((at, _, place)) = self.events.pop().unwrap();
        self.now = at;
        let event = self.pending.remove(place);
        self.handle(event);
        self.invariants.check(self.now, &self.members);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Deliver { to, from, message } => {
                self.trace(|| format!("{to} receives from {}: {message:?}", from.ordinal));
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
                    self.commit_writes(to);
                }
            }
            Event::Wake { member, boot } => {
                if self.members[member].boot == boot && self.members[member].wakes_at == self.now {
                    self.step(member, Input::Tick);
                }
            }
            Event::ApplyOrder {
                member,
                boot,
                number,
                order,
            } => self.apply_order(member, boot, number, &order),
            Event::EngineStarts { member, boot } => self.start_engine(member, boot),
            Event::CheckDeadline { member } => self.enforce_deadline(member),
            Event::Start { member } => self.start(member),
            Event::Replicate { member } => self.replicate(member),
            Event::Write => self.write(),
            Event::Stress(stress) => self.stress(stress),
            Event::DeliverView { member, generation } => {
                if self.view.generation == generation {
                    let view = self.view.clone();
                    self.step(member, Input::View(view));
                }
            }
            Event::Fault if self.now < self.faults_until => self.fault(),
            Event::Fault => self.heal(),
        }
    }

    /// Passes an input to a member. The step is deferred while the member is paused or frozen.
    pub fn step(&mut self, index: usize, input: Input) {
        let member = &mut self.members[index];
        let asleep = member.paused_until.max(member.frozen_until);
        if self.now < asleep {
            let delay = asleep - self.now;
            let boot = member.boot;
            return match input {
                Input::Message { from, message } => {
                    self.after(
                        delay,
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
                        delay,
                        Event::DeliverView {
                            member: index,
                            generation,
                        },
                    );
                }
                _ => {
                    member.wakes_at = asleep;
                    self.after(
                        delay,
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
        // Every input is preceded by the current engine status.
        let mut effects = participant.step(Input::Engine(member.database.report()), time);
        let more = participant.step(input, time);
        effects.store |= more.store;
        effects.messages.extend(more.messages);
        if effects.store && member.slow_disk.latency > 0 {
            return self.begin_write(index, effects);
        }
        self.apply_effects(index, effects);
    }

    pub fn apply_effects(&mut self, index: usize, effects: Effects) {
        let faulty = self.now < self.faults_until;
        if effects.store {
            if faulty && self.random.percent(1) {
                self.trace(|| format!("{index} crashes before it stores"));
                return self.crash(index);
            }
            let stored = self.members[index]
                .participant
                .as_ref()
                .unwrap()
                .stored()
                .clone();
            self.invariants
                .stored(self.members[index].id, &self.members[index].disk, &stored);
            self.members[index].disk = stored;
            if faulty && self.random.percent(1) {
                self.trace(|| format!("{index} crashes after it stored"));
                return self.crash(index);
            }
        }
        // Messages wait for the disk.
        let slowest = if faulty && self.random.percent(3) {
            400
        } else {
            10
        };
        let disk_delay = if effects.store {
            self.random.between(1, slowest)
        } else {
            0
        };
        for (to, message) in effects.messages {
            self.send(index, to, &message, disk_delay);
        }
        self.schedule_next(index);
    }

    /// Schedules the member's next tick, its next deadline check and any new engine order.
    fn schedule_next(&mut self, index: usize) {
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
        // Allow 1% for clock drift and one millisecond for rounding.
        let until = |at: Millis| at.saturating_sub(clock).saturating_mul(101) / 100 + 1;
        if deadline != Millis::MAX && deadline > clock && member.checks_at <= now {
            member.checks_at = now + until(deadline);
            self.after(until(deadline), Event::CheckDeadline { member: index });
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
            self.trace(|| format!("{index} is ordered to {order:?}"));
            // Orders are applied sequentially, and each takes a random time.
            let takes = self.random.between(1, 40);
            let member = &mut self.members[index];
            member.applies_at = member.applies_at.max(now) + takes;
            let delay = member.applies_at - now;
            self.after(
                delay,
                Event::ApplyOrder {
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
        self.trace(|| format!("{index} starts"));
        let delay = self.random.between(20, 400);
        self.after(
            delay,
            Event::EngineStarts {
                member: index,
                boot,
            },
        );
        self.send_view(index);
    }

    /// Delivers the operator's view to a member after a random delay.
    pub fn send_view(&mut self, member: usize) {
        let (delay, generation) = (self.random.between(1, 1_000), self.view.generation);
        self.after(delay, Event::DeliverView { member, generation });
    }

    pub fn crash(&mut self, index: usize) {
        let member = &mut self.members[index];
        member.participant = None;
        member.slow_disk.write = None;
        member.boot += 1;
        member.deadline = 0;
        member.unsupervised = false;
        member.applies_at = 0;
        member.database.die();
        let longest = if self.random.percent(50) { 100 } else { 4_000 };
        let delay = self.random.between(20, longest);
        self.after(delay, Event::Start { member: index });
    }
}
