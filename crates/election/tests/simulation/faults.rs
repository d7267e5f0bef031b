//! Random fault injection.

use backlot_election::{Durability, Input, MemberId, Stored, Voters};

use crate::database::Database;
use crate::world::{Event, LEASE, World};

impl World {
    pub fn fault(&mut self) {
        // Some faults occur before the group has recovered from the previous fault.
        let longest = if self.random.percent(30) { 100 } else { 3_000 };
        let delay = self.random.between(1, longest);
        self.after(delay, Event::Fault);
        let index = self.random.index(self.members.len());
        let other = self.random.index(self.members.len());
        let now = self.now;
        match self.random.between(0, 14) {
            0 | 1 => {
                self.trace(|| format!("{index} crashes"));
                self.crash(index);
            }
            2 => self.kill_engine(index),
            3 => {
                self.trace(|| format!("{index} is cut off"));
                for other in (0..self.members.len()).filter(|other| *other != index) {
                    self.cut.extend([(index, other), (other, index)]);
                }
            }
            4 => {
                self.trace(|| format!("{other} receives nothing from {index}"));
                self.cut.insert((index, other));
            }
            5..=7 => self.cut.clear(),
            8 => {
                self.members[index].paused_until = now + self.random.between(10, 3 * LEASE);
                self.trace(|| format!("{index}'s agent runtime pauses"));
            }
            9 => {
                self.members[index].frozen_until = now + self.random.between(10, 3 * LEASE);
                self.trace(|| format!("{index}'s machine freezes"));
                self.after(3 * LEASE, Event::CheckDeadline { member: index });
            }
            10 => {
                self.trace(|| format!("{index} and its supervisor are paused"));
                self.members[index].unsupervised = true;
                self.members[index].paused_until = now + self.random.between(10, 3 * LEASE);
                self.invariants.allow_two_writable();
            }
            11 => self.lose_a_volume(index),
            12 => self.resize(),
            13 => {
                self.view.durability = match self.view.durability {
                    Durability::Quorum => Durability::Async,
                    Durability::Async => Durability::Quorum,
                };
                self.request_voters(self.view.voters.clone());
            }
            _ => {
                let to = self.members[other].id;
                self.trace(|| format!("a switchover to {other} is requested"));
                for member in 0..self.members.len() {
                    self.step(member, Input::Switchover { to: Some(to) });
                }
            }
        }
    }

    /// Ends all network partitions and resumes all supervisors.
    pub fn heal(&mut self) {
        self.trace(|| "no more faults".into());
        self.cut.clear();
        for index in 0..self.members.len() {
            self.members[index].unsupervised = false;
            self.after(0, Event::CheckDeadline { member: index });
            self.send_view(index);
        }
    }

    /// Destroys a volume, but only while all other members have all data.
    fn lose_a_volume(&mut self, index: usize) {
        if !self
            .invariants
            .has_converged(self.now, &self.members, &self.view)
            || self.view.voters.len() < 3
        {
            return;
        }
        self.trace(|| format!("{index} loses its volume"));
        self.crash(index);
        let member = &mut self.members[index];
        let lost = member.id;
        member.id = MemberId {
            volume: lost.volume + 1,
            ..lost
        };
        member.disk = Stored::newcomer();
        let process = member.database.process;
        member.database = Database::new();
        member.database.process = process + 1;
        let new = member.id;
        self.request_voters(
            self.view
                .voters
                .iter()
                .map(|id| if id == lost { new } else { id })
                .collect(),
        );
    }

    /// Scales to one voter, or back to all. Does nothing until a lost voter has been replaced,
    /// because the change passes through a configuration of two voters.
    fn resize(&mut self) {
        let all: Voters = self.members.iter().map(|member| member.id).collect();
        let registers = self
            .members
            .iter()
            .filter_map(|member| member.disk.register.as_ref());
        let newest = registers.max_by_key(|register| register.version()).unwrap();
        if !newest.voters.iter().all(|voter| all.contains(voter)) {
            return;
        }
        let one = self.members[self.random.index(self.members.len())].id;
        let single = self.view.voters.len() > 1;
        self.request_voters(if single {
            [one].into_iter().collect()
        } else {
            all
        });
    }

    pub fn request_voters(&mut self, voters: Voters) {
        self.trace(|| {
            format!(
                "the operator requests {:?} with {voters:?}",
                self.view.durability
            )
        });
        self.view.generation += 1;
        self.view.learners = self.members.iter().map(|member| member.id).collect();
        self.view.learners.retain(|id| !voters.contains(*id));
        self.view.voters = voters;
        for member in 0..self.members.len() {
            self.send_view(member);
        }
    }
}
