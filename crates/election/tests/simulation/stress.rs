//! Slow disks, CPU starvation, lease changes and duplicated identities.

use std::panic::{AssertUnwindSafe, catch_unwind};

use backlot_election::{
    Effects, FIRST_KEEPALIVE, Input, KEEPALIVE_INTERVAL, MemberId, Message, Millis,
};

use crate::from_env;
use crate::world::{Event, LEASE, World};

/// Simulated duration of one write of the election state to a slow disk: two syncs of two seconds
/// each.
const SLOW_WRITE: Millis = 4_000;

/// A simulated disk on which each write of the election state blocks the member for some time.
#[derive(Clone, Default)]
pub struct SlowDisk {
    pub latency: Millis,
    pub write: Option<Write>,
}

#[derive(Clone)]
pub struct Write {
    done_at: Millis,
    unsent: Vec<(MemberId, Message)>,
    deferred: Vec<Input>,
}

impl SlowDisk {
    pub fn is_writing(&self) -> bool {
        self.write.is_some()
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Stress {
    /// Another keepalive interval has passed while `member` is writing its election state to disk.
    Writing { member: usize, boot: u32 },
    /// An agent is repeatedly starved of CPU for a short time.
    Starve { member: usize },
    /// The lease is changed repeatedly until this time.
    ChangeLease { until: Millis },
}

impl World {
    pub fn stress(&mut self, stress: Stress) {
        match stress {
            Stress::Writing { member, boot } => {
                if self.members[member].boot == boot && !self.finish_write(member) {
                    self.after(KEEPALIVE_INTERVAL, Event::Stress(stress));
                }
            }
            Stress::Starve { member } => {
                let delay = self.random.between(1, LEASE / 8);
                let paused_until = &mut self.members[member].paused_until;
                *paused_until = (self.now + delay).max(*paused_until);
                self.after(delay + 25, Event::Stress(stress));
            }
            Stress::ChangeLease { until } if self.now < until => {
                self.view.lease = Some(LEASE * self.random.between(1, 4));
                self.request_voters(self.view.voters.clone());
                let delay = self.random.between(100, 8_000);
                self.after(delay, Event::Stress(stress));
            }
            Stress::ChangeLease { .. } => {}
        }
    }

    pub fn begin_write(&mut self, member: usize, effects: Effects) {
        let boot = self.members[member].boot;
        let disk = &mut self.members[member].slow_disk;
        disk.write = Some(Write {
            done_at: self.now + disk.latency,
            unsent: effects.messages,
            deferred: vec![],
        });
        self.after(
            FIRST_KEEPALIVE,
            Event::Stress(Stress::Writing { member, boot }),
        );
    }

    /// Completes the write if it is due. Otherwise sends keepalives and returns false.
    fn finish_write(&mut self, index: usize) -> bool {
        let member = &mut self.members[index];
        let wakes_at = member.paused_until.max(member.frozen_until);
        if self.now < wakes_at {
            let retry = Stress::Writing {
                member: index,
                boot: member.boot,
            };
            self.after(wakes_at - self.now, Event::Stress(retry));
            return true;
        }
        let Some(write) = member.slow_disk.write.take_if(|it| self.now >= it.done_at) else {
            self.keep_alive(index, None);
            return false;
        };
        self.apply_effects(
            index,
            Effects {
                store: true,
                messages: write.unsent,
            },
        );
        for input in write.deferred.into_iter().chain([Input::Tick]) {
            self.step(index, input);
        }
        true
    }

    pub fn receive_while_storing(&mut self, index: usize, input: Input) {
        match &input {
            Input::Tick => return,
            Input::Message { from, message } => self.keep_alive(index, Some((*from, message))),
            _ => {}
        }
        self.members[index]
            .slow_disk
            .write
            .as_mut()
            .unwrap()
            .deferred
            .push(input);
    }

    fn keep_alive(&mut self, index: usize, received: Option<(MemberId, &Message)>) {
        let member = &mut self.members[index];
        let time = member.time(self.now);
        let participant = member.participant.as_mut().unwrap();
        let messages = participant.while_storing(&member.disk, received, time);
        member.deadline = participant.writable_until();
        for (to, message) in messages {
            self.send(index, to, &message, 0);
        }
    }

    /// A healthy group without random faults.
    fn settled(seed: u64) -> Self {
        let mut world = Self::new(seed, from_env("ELECTION_SEED").is_some());
        world.faults_until = 0;
        world.run_for(6_000);
        world
    }

    fn run_for(&mut self, time: Millis) {
        let end = self.now + time;
        while self.now < end {
            self.advance();
        }
    }

    fn leader(&self) -> Option<usize> {
        self.members.iter().position(|it| it.writable(self.now))
    }

    /// Slows all disks equally for even seeds, and each by a random amount for odd ones.
    fn slow_down_disks(&mut self, seed: u64) {
        let fastest = if seed.is_multiple_of(2) {
            SLOW_WRITE
        } else {
            0
        };
        for member in &mut self.members {
            member.slow_disk.latency = self.random.between(fastest, SLOW_WRITE);
        }
    }
}

fn for_each_seed(test: impl Fn(u64)) {
    let count = from_env("ELECTION_SEEDS").unwrap_or(1_000) / 25;
    for seed in from_env("ELECTION_SEED").map_or(0..count, |seed| seed..seed + 1) {
        let outcome = catch_unwind(AssertUnwindSafe(|| test(seed)));
        assert!(outcome.is_ok(), "repeat it with ELECTION_SEED={seed}");
    }
}

#[test]
fn a_leader_is_elected_and_stays_when_fsync_takes_two_seconds() {
    for_each_seed(|seed| {
        let mut world = World::settled(seed);
        world.slow_down_disks(seed);
        let (leader, elections) = (world.leader().unwrap(), world.invariants.elections());
        match seed % 3 {
            0 => world.crash(leader),
            1 => world.kill_engine(leader),
            _ => world.members[leader].frozen_until = Millis::MAX / 2,
        }
        world.step(leader, Input::Tick);
        world.run_for(50_000);
        let confirmed = world.invariants.confirmed();
        world.run_for(5_000);
        assert!(
            world.invariants.confirmed() > confirmed,
            "no write is confirmed"
        );
        assert_eq!(world.invariants.elections(), elections + 1);
    });
}

#[test]
fn starvation_slow_disks_and_lease_changes_cause_no_failover() {
    for_each_seed(|seed| {
        let mut world = World::settled(seed);
        world.slow_down_disks(seed);
        for member in 0..world.members.len() {
            world.stress(Stress::Starve { member });
        }
        world.stress(Stress::ChangeLease { until: 20_000 });
        let leader = world.leader().unwrap();
        while world.now < 50_000 {
            world.advance();
            assert_eq!(world.leader(), Some(leader), "at {} ms", world.now);
        }
        let register = world.members[leader].disk.register.as_ref();
        assert_eq!(register.map(|it| it.lease), world.view.lease);
    });
}

#[test]
fn random_faults_with_slow_disks_and_lease_changes_lose_no_write() {
    for_each_seed(|seed| {
        let mut world = World::settled(seed);
        if !seed.is_multiple_of(3) {
            world.slow_down_disks(seed);
        }
        (world.faults_until, world.time_to_heal) = (40_000, 400 * LEASE);
        world.stress(Stress::ChangeLease { until: 40_000 });
        world.cold_start = 15_000;
        world.fault();
        world.run();
    });
}

/// The protocol cannot tolerate a voter that exists twice. This is why the agents' TLS handshake
/// includes the namespace.
#[test]
#[should_panic(expected = "leads without")]
fn a_reachable_copy_of_a_voter_loses_acknowledged_writes() {
    let mut world = (0..100)
        .map(World::settled)
        .find(|it| it.members.len() == 3 && it.leader() == Some(0))
        .unwrap();
    world.members.push(world.members[2].clone());
    world.cut.extend([(0, 1), (1, 0), (3, 0)]);
    world.replicate(3);
    world.run_for(20_000);
}

#[test]
fn the_previous_leader_wins_after_a_cold_start_even_if_it_starts_last() {
    for_each_seed(|seed| {
        let mut world = World::settled(seed);
        let leader = world.leader().unwrap();
        world.cold_start = 15_000;
        (0..world.members.len()).for_each(|member| world.crash(member));
        world.members[leader].paused_until = world.now + 9_000;
        world.run_for(12_000);
        assert_eq!(world.leader(), Some(leader));
    });
}
