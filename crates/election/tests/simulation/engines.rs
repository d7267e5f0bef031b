//! The members' engines: clients write to them, followers read from leaders, and orders take their time.

use backlot_election::{Input, MemberId, Order, Participant};

use crate::database::Mode;
use crate::world::{Event, LEASE, World};

impl World {
    pub fn write(&mut self) {
        let pause = self.chance.between(5, 60);
        self.after(pause, Event::Write);
        for index in 0..self.members.len() {
            if self.members[index].writable(self.now) {
                self.writes += 1;
                let database = &mut self.members[index].database;
                database.log.push(self.writes);
                if self.faults_until > 0 && self.chance.percent(1) {
                    database.drop_old();
                }
                self.answer_clients(index);
            }
        }
    }

    pub fn answer_clients(&mut self, index: usize) {
        if self.members[index].writable(self.now) {
            let member = &mut self.members[index];
            let promises = member.participant.as_ref().and_then(Participant::promises);
            if let Mode::Leads { term } = member.database.mode {
                let done = member.database.newly_done();
                self.laws.done(term, done, promises);
            }
        }
    }

    /// A follower reads what is new, and says what it has.
    pub fn replicate(&mut self, index: usize) {
        let pause = self.chance.between(10, 60);
        self.after(pause, Event::Replicate { member: index });
        if self.now < self.members[index].frozen_until || !self.members[index].database.running {
            return;
        }
        if let Mode::Follows { leader, term } = self.members[index].database.mode
            && let Some(source) = self.reachable(index, leader)
        {
            let theirs = self.members[source].database.log.clone();
            let (kept_from, drops) = {
                let database = &self.members[source].database;
                (database.kept_from, Some(database.drops))
            };
            let database = &mut self.members[index].database;
            let is_copying = database.log.len() < database.whole_at;
            if database.log.len() < kept_from && database.attached != drops && !is_copying {
                (database.too_far_behind, database.copied_in) = (Some(term), None);
            } else if database.read(&theirs) {
                database.attached = drops;
                let (length, from) = (database.log.len(), self.members[index].id);
                let process = self.members[source].database.process;
                if !self.cut.contains(&(index, source)) {
                    let pause = self.chance.between(1, 4);
                    self.after(
                        pause,
                        Event::Confirm {
                            to: source,
                            process,
                            from,
                            length,
                        },
                    );
                }
            } else {
                assert!(
                    self.members[source].database.mode != Mode::Leads { term },
                    "{index} follows {source} with other data, and nobody noticed"
                );
            }
        }
        self.step(index, Input::Tick);
    }

    /// The member whose engine `index` can read from.
    fn reachable(&self, index: usize, id: MemberId) -> Option<usize> {
        let source = self.members.iter().position(|member| member.id == id)?;
        let member = &self.members[source];
        let reads = !self.cut.contains(&(source, index));
        (reads && member.database.running && self.now >= member.frozen_until).then_some(source)
    }

    pub fn obey(&mut self, index: usize, boot: u32, number: u64, order: &Order) {
        let member = &self.members[index];
        if member.boot != boot || number <= member.database.order {
            return;
        }
        if self.now < member.frozen_until {
            let pause = member.frozen_until - self.now;
            let order = order.clone();
            return self.after(
                pause,
                Event::Obey {
                    member: index,
                    boot,
                    number,
                    order,
                },
            );
        }
        let killed = *order == Order::Fence
            && matches!(member.database.mode, Mode::Leads { .. })
            && self.chance.percent(50);
        if killed {
            self.kill_engine(index);
        }
        if !self.members[index].database.running && *order != Order::Fence {
            // When it runs again, it gets its newest order again.
            return;
        }
        let log = match order {
            Order::Follow { leader, .. } => self
                .reachable(index, *leader)
                .map(|leader| &self.members[leader].database)
                .map(|database| (database.log.clone(), database.drops)),
            _ => None,
        };
        let database = &mut self.members[index].database;
        database.obey(
            number,
            order,
            log.as_ref().map(|(log, drops)| (&log[..], *drops)),
        );
        if database.order != number {
            let order = order.clone();
            return self.after(
                100,
                Event::Obey {
                    member: index,
                    boot,
                    number,
                    order,
                },
            );
        }
        let member = &self.members[index];
        if let Mode::Leads { term } = member.database.mode
            // Whom its machine held up until its time was over, the keeper ends before a client writes.
            && member.writable(self.now)
        {
            self.laws.leads(index, term, &member.database.log);
        }
        self.answer_clients(index);
        self.step(index, Input::Tick);
    }

    pub fn kill_engine(&mut self, index: usize) {
        self.tell(|| format!("{index} has no engine any more"));
        let (pause, boot) = (self.chance.between(20, 400), self.members[index].boot);
        self.members[index].database.die();
        self.after(
            pause,
            Event::EngineStarts {
                member: index,
                boot,
            },
        );
    }

    pub fn start_engine(&mut self, index: usize, boot: u32) {
        let member = &mut self.members[index];
        let Some(participant) = member.participant.as_ref().filter(|_| member.boot == boot) else {
            return;
        };
        if member.slow_disk.is_writing() {
            // The order in memory is not published yet.
            return self.after(
                100,
                Event::EngineStarts {
                    member: index,
                    boot,
                },
            );
        }
        member.database.running = true;
        let (number, order) = participant.order();
        let order = order.clone();
        self.after(
            1,
            Event::Obey {
                member: index,
                boot,
                number,
                order,
            },
        );
    }

    /// The keeper ends an engine whose time is over.
    pub fn keep(&mut self, index: usize) {
        let member = &mut self.members[index];
        let left = member.deadline.saturating_sub(member.time(self.now));
        let leads = matches!(member.database.mode, Mode::Leads { .. });
        if left > 0 && left < 10 * LEASE {
            member.looks_at = self.now + left * 101 / 100 + 1;
            self.after(left * 101 / 100 + 1, Event::KeeperLooks { member: index });
        } else if left == 0 && leads && member.database.running && !member.unguarded {
            self.kill_engine(index);
            self.step(index, Input::Tick);
        }
    }
}
