//! Simulated engines: client writes, replication, and orders that take time to apply.

use backlot_election::{Input, MemberId, Order, Participant};

use crate::database::Mode;
use crate::world::{Event, LEASE, World};

impl World {
    pub fn write(&mut self) {
        let delay = self.random.between(5, 60);
        self.after(delay, Event::Write);
        for index in 0..self.members.len() {
            if self.members[index].writable(self.now) {
                self.writes += 1;
                let database = &mut self.members[index].database;
                database.log.push(self.writes);
                if self.faults_until > 0 && self.random.percent(1) {
                    database.trim_log();
                }
                self.commit_writes(index);
            }
        }
    }

    pub fn commit_writes(&mut self, index: usize) {
        if self.members[index].writable(self.now) {
            let member = &mut self.members[index];
            let promises = member
                .participant
                .as_ref()
                .and_then(Participant::guaranteed_durability);
            if let Mode::Leads { term } = member.database.mode {
                let committed = member.database.newly_committed();
                self.invariants.record_commits(term, committed, promises);
            }
        }
    }

    /// Replicates new writes to a follower and sends its acknowledgement.
    pub fn replicate(&mut self, index: usize) {
        let delay = self.random.between(10, 60);
        self.after(delay, Event::Replicate { member: index });
        if self.now < self.members[index].frozen_until || !self.members[index].database.running {
            return;
        }
        if let Mode::Follows { leader, term } = self.members[index].database.mode
            && let Some(source) = self.reachable(index, leader)
        {
            let theirs = self.members[source].database.log.clone();
            let (retained_from, trims) = {
                let database = &self.members[source].database;
                (database.retained_from, Some(database.trims))
            };
            let database = &mut self.members[index].database;
            let is_copying = database.log.len() < database.complete_at;
            if database.log.len() < retained_from && database.attached != trims && !is_copying {
                (database.too_far_behind, database.copied_in) = (Some(term), None);
            } else if database.read(&theirs) {
                database.attached = trims;
                let (length, from) = (database.log.len(), self.members[index].id);
                let process = self.members[source].database.process;
                if !self.cut.contains(&(index, source)) {
                    let delay = self.random.between(1, 4);
                    self.after(
                        delay,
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
                    "{index} follows {source} with undetected divergence"
                );
            }
        }
        self.step(index, Input::Tick);
    }

    /// Returns the index of member `id` if member `index` can read from its engine.
    fn reachable(&self, index: usize, id: MemberId) -> Option<usize> {
        let source = self.members.iter().position(|member| member.id == id)?;
        let member = &self.members[source];
        let reads = !self.cut.contains(&(source, index));
        (reads && member.database.running && self.now >= member.frozen_until).then_some(source)
    }

    pub fn apply_order(&mut self, index: usize, boot: u32, number: u64, order: &Order) {
        let member = &self.members[index];
        if member.boot != boot || number <= member.database.order {
            return;
        }
        if self.now < member.frozen_until {
            let delay = member.frozen_until - self.now;
            let order = order.clone();
            return self.after(
                delay,
                Event::ApplyOrder {
                    member: index,
                    boot,
                    number,
                    order,
                },
            );
        }
        let killed = *order == Order::Fence
            && matches!(member.database.mode, Mode::Leads { .. })
            && self.random.percent(50);
        if killed {
            self.kill_engine(index);
        }
        if !self.members[index].database.running && *order != Order::Fence {
            // The engine receives the newest order again when it restarts.
            return;
        }
        let log = match order {
            Order::Follow { leader, .. } => self
                .reachable(index, *leader)
                .map(|leader| &self.members[leader].database)
                .map(|database| (database.log.clone(), database.trims)),
            _ => None,
        };
        let database = &mut self.members[index].database;
        database.apply_order(
            number,
            order,
            log.as_ref().map(|(log, trims)| (&log[..], *trims)),
        );
        if database.order != number {
            let order = order.clone();
            return self.after(
                100,
                Event::ApplyOrder {
                    member: index,
                    boot,
                    number,
                    order,
                },
            );
        }
        let member = &self.members[index];
        if let Mode::Leads { term } = member.database.mode
            // If the lease expired during a freeze, the supervisor kills the engine before a write.
            && member.writable(self.now)
        {
            self.invariants.leads(index, term, &member.database.log);
        }
        self.commit_writes(index);
        self.step(index, Input::Tick);
    }

    pub fn kill_engine(&mut self, index: usize) {
        self.trace(|| format!("the engine of {index} exits"));
        let (delay, boot) = (self.random.between(20, 400), self.members[index].boot);
        self.members[index].database.die();
        self.after(
            delay,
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
            Event::ApplyOrder {
                member: index,
                boot,
                number,
                order,
            },
        );
    }

    /// Models the supervisor, which kills a writable engine when its lease expires.
    pub fn enforce_deadline(&mut self, index: usize) {
        let member = &mut self.members[index];
        let left = member.deadline.saturating_sub(member.time(self.now));
        let leads = matches!(member.database.mode, Mode::Leads { .. });
        if left > 0 && left < 10 * LEASE {
            member.checks_at = self.now + left * 101 / 100 + 1;
            self.after(left * 101 / 100 + 1, Event::CheckDeadline { member: index });
        } else if left == 0 && leads && member.database.running && !member.unsupervised {
            self.kill_engine(index);
            self.step(index, Input::Tick);
        }
    }
}
