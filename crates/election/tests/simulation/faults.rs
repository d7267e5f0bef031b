//! What goes wrong.

use backlot_election::{Durability, Input, MemberId, Stored, Voters};

use crate::database::Database;
use crate::world::{Event, LEASE, World};

impl World {
    pub fn fault(&mut self) {
        // Some come while the last one is still felt.
        let longest = if self.chance.percent(30) { 100 } else { 3_000 };
        let pause = self.chance.between(1, longest);
        self.after(pause, Event::Fault);
        let index = self.chance.index(self.members.len());
        let other = self.chance.index(self.members.len());
        let now = self.now;
        match self.chance.between(0, 14) {
            0 | 1 => {
                self.tell(|| format!("{index} crashes"));
                self.crash(index);
            }
            2 => self.kill_engine(index),
            3 => {
                self.tell(|| format!("{index} is cut off"));
                for other in (0..self.members.len()).filter(|other| *other != index) {
                    self.cut.extend([(index, other), (other, index)]);
                }
            }
            4 => {
                self.tell(|| format!("{other} hears nothing from {index}"));
                self.cut.insert((index, other));
            }
            5..=7 => self.cut.clear(),
            8 => {
                self.members[index].paused_until = now + self.chance.between(10, 3 * LEASE);
                self.tell(|| format!("{index}'s pilot stops"));
            }
            9 => {
                self.members[index].frozen_until = now + self.chance.between(10, 3 * LEASE);
                self.tell(|| format!("{index}'s machine stops"));
                self.after(3 * LEASE, Event::KeeperLooks { member: index });
            }
            10 => {
                self.tell(|| format!("{index} and its keeper are stopped by hand"));
                self.members[index].unguarded = true;
                self.members[index].paused_until = now + self.chance.between(10, 3 * LEASE);
                self.laws.allow_two_writable();
            }
            11 => self.lose_a_volume(index),
            12 => self.resize(),
            13 => {
                self.view.durability = match self.view.durability {
                    Durability::Quorum => Durability::Async,
                    Durability::Async => Durability::Quorum,
                };
                self.want(self.view.voters.clone());
            }
            _ => {
                let to = self.members[other].id;
                self.tell(|| format!("somebody asks for {other} as the leader"));
                for member in 0..self.members.len() {
                    self.step(member, Input::Switchover { to: Some(to) });
                }
            }
        }
    }

    /// Everything works from now on.
    pub fn heal(&mut self) {
        self.tell(|| "no more faults".into());
        self.cut.clear();
        for index in 0..self.members.len() {
            self.members[index].unguarded = false;
            self.after(0, Event::KeeperLooks { member: index });
            self.look(index);
        }
    }

    /// A volume may go only while everybody else has everything, as one that fails does with luck.
    fn lose_a_volume(&mut self, index: usize) {
        if !self.laws.all_is_well(self.now, &self.members, &self.view) || self.view.voters.len() < 3
        {
            return;
        }
        self.tell(|| format!("{index} loses its volume"));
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
        self.want(
            self.view
                .voters
                .iter()
                .map(|id| if id == lost { new } else { id })
                .collect(),
        );
    }

    /// To one member, or back to all; not before a lost voter is replaced, since on the way there are two.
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
        let one = self.members[self.chance.index(self.members.len())].id;
        let single = self.view.voters.len() > 1;
        self.want(if single {
            [one].into_iter().collect()
        } else {
            all
        });
    }

    pub fn want(&mut self, voters: Voters) {
        self.tell(|| {
            format!(
                "the operator wants {:?} of {voters:?}",
                self.view.durability
            )
        });
        self.view.generation += 1;
        self.view.learners = self.members.iter().map(|member| member.id).collect();
        self.view.learners.retain(|id| !voters.contains(*id));
        self.view.voters = voters;
        for member in 0..self.members.len() {
            self.look(member);
        }
    }
}
