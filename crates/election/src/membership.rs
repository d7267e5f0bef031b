//! Who votes, and when a write counts as done: the leader walks from the present rule to the one that the
//! operator wants, one voter or the level at a time.
//!
//! Any majority before a step shares a member with any majority after it, so there is no moment with
//! two deciding groups (Raft's single-server change, with its rule that a leader first gets a value
//! of its own epoch accepted).

use std::cmp::Reverse;

use crate::participant::{Effects, Participant, Promised, Role};
use crate::register::Rule;
use crate::{Durability, MemberId, Millis, RECOVERY, Voters};

impl Participant {
    /// Goes the next step towards the wanted rule; called while the present value is settled.
    pub(crate) fn change_rule(&mut self, now: Millis, out: &mut Effects) {
        let (id, generation) = (self.id, self.view.generation);
        let written = self.engine.offset.filter(|_| self.order_done());
        let wanted = self.next_rule(now);
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        let present = register.rule();
        let next = wanted.unwrap_or_else(|| present.clone());
        if leadership.next.as_ref() != Some(&next) {
            // If it is stricter, it comes in force first.
            return leadership.prepare(next, now);
        }
        let is_stricter = next.durability == Durability::Quorum && *present.stricter(&next) == next;
        let have_all = !is_stricter || leadership.next_have_all(id, written);
        if next == present || !have_all || !leadership.next_are_there(id) {
            return;
        }
        (register.voters, register.durability) = (next.voters, next.durability);
        register.revision += 1;
        register.generation = generation;
        leadership.heartbeat_now(now);
        out.store = true;
    }

    /// Lets fewer members decide than a majority of the present voters, which is the one step that no rule makes
    /// safe: a person must know that the others never come back. Whoever hears a leader or a candidate has a majority,
    /// or may have one.
    pub(crate) fn recover(&mut self, voters: Voters, now: Millis, out: &mut Effects) {
        let is_free = !matches!(self.role, Role::Leader(_)) && now >= self.lease.until;
        let Some(register) = self.stored.register.as_mut().filter(|_| is_free) else {
            return;
        };
        if voters.contains(self.id) && register.voters != voters {
            register.voters = voters;
            register.recovered = true;
            register.revision += 1;
            // Should the others come back all the same, nothing that they agree on gets as far for long.
            self.stored.promised = Promised {
                epoch: self.stored.promised.epoch + RECOVERY,
                to: Some(self.id),
            };
            self.role = Role::Follower;
            out.store = true;
            self.stand_after(0, now);
        }
    }

    /// The next step; `None`: all is as wanted, or a step would be too early. The level rises before voters
    /// change and falls after, so that nothing on the way keeps less than both.
    fn next_rule(&self, now: Millis) -> Option<Rule> {
        let (leadership, register) = self.leadership()?;
        let wanted = self.wanted_voters()?;
        let level = |durability| Rule {
            voters: register.voters.clone(),
            durability,
        };
        let ready = |member| member == self.id || leadership.is_ready(member, register, now);
        let changes = register.durability != self.view.durability;
        if changes
            && self.view.durability == Durability::Quorum
            && register.voters.have_majority(ready)
        {
            return Some(level(Durability::Quorum));
        }
        match self.next_voters(&wanted, now) {
            Some(voters) => Some(Rule {
                voters,
                durability: register.durability,
            }),
            None if self.view.durability == Durability::Async => {
                changes.then(|| level(Durability::Async))
            }
            None => None,
        }
    }

    /// The present voters and one more, or one less; `None`: they are as wanted, or a step would be too early.
    fn next_voters(&self, wanted: &Voters, now: Millis) -> Option<Voters> {
        let (leadership, register) = self.leadership()?;
        let voters = &register.voters;
        let ready = |member| member == self.id || leadership.is_ready(member, register, now);
        let newcomers: Voters = wanted.iter().filter(|new| !voters.contains(*new)).collect();
        let leaves = |voter: &MemberId| !wanted.contains(*voter) && *voter != self.id;
        let leaving = voters.iter().filter(leaves);
        let leaving = leaving.min_by_key(|voter| (ready(*voter), Reverse(*voter)));
        let next = if let Some(dead) = leaving.filter(|voter| !ready(*voter)) {
            voters.without(dead)
        } else if let Some(newcomer) = newcomers.iter().next() {
            // All at once: an even number of voters is worse than one less.
            if !newcomers.iter().all(ready) {
                return None;
            }
            voters.with(newcomer)
        } else {
            voters.without(leaving?)
        };
        next.have_majority(ready).then_some(next)
    }

    /// Whether the leader is the only voter that is not wanted.
    pub(crate) fn is_last_to_leave(&self) -> bool {
        let (Some(wanted), Some(register)) = (self.wanted_voters(), &self.stored.register) else {
            return false;
        };
        register.voters.contains(self.id) && wanted == register.voters.without(self.id)
    }

    /// Who shall vote, unless a newer view than the known one was carried out already: an odd number, since one
    /// more only adds a member whose death stops writes. But where two are left under `Quorum`, both do:
    /// one alone would confirm what nobody else has.
    fn wanted_voters(&self) -> Option<Voters> {
        let register = self.register()?;
        let wanted = &self.view.voters;
        if wanted.is_empty() || self.view.generation < register.generation {
            return None;
        }
        let two_are_left = wanted.len() == 2
            && register.voters.len() > 1
            && register.durability == Durability::Quorum;
        if wanted.len() % 2 == 1 || two_are_left {
            return Some(wanted.clone());
        }
        let others = wanted.iter().filter(|member| *member != self.id);
        let spare = others.max_by_key(|member| (!register.voters.contains(*member), *member));
        spare.map(|spare| wanted.without(spare))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Input, Message, Promise, Stored};

    fn id(ordinal: u16) -> MemberId {
        MemberId { ordinal, volume: 1 }
    }

    /// A follower among five whose leader is silent, after a person gave up all but these.
    fn left(ordinals: &[u16], now: Millis) -> Participant {
        let mut stored = Stored::founder(id(0), Durability::Quorum, 1500);
        let register = stored.register.as_mut().unwrap();
        register.voters = (0..5).map(id).collect();
        let mut member = Participant::start(id(1), stored, 0);
        let voters = ordinals.iter().copied().map(id).collect();
        member.step(Input::Recover { voters }, now);
        member
    }

    #[test]
    fn who_is_left_decides_once_a_person_gives_up_the_lost_majority() {
        let late = 5000;
        for ordinals in [&[1][..], &[1, 2]] {
            let mut member = left(ordinals, late);
            let voters = &member.register().unwrap().voters;
            assert_eq!(voters.len(), ordinals.len());
            member.step(Input::Tick, late + 1000);
            // Of two both decide: the other one may have more data.
            let stands = matches!(member.role, Role::Candidate(_));
            assert_eq!(stands, ordinals.len() == 1);
        }
    }

    /// One of two may have what a majority of five had confirmed.
    #[test]
    fn nobody_leads_a_reduced_group_before_all_data_is_known() {
        for (position, leads) in [(None, false), (Some(3), true), (Some(9), false)] {
            let mut member = left(&[1, 2], 5000);
            let engine = |member: &Participant| {
                Input::Engine(crate::Engine {
                    order: member.order().0,
                    running: true,
                    offset: Some(5),
                    too_far_behind: None,
                    copied_in: None,
                    unfit: false,
                })
            };
            let now = 6000;
            let say = |message| Input::Message {
                from: id(2),
                message,
            };
            member.step(Input::Tick, now);
            member.step(
                say(Message::PreVoteGranted {
                    promised: 1 + RECOVERY,
                }),
                now,
            );
            member.step(engine(&member), now);
            let chain = member.stored.chain.clone();
            member.step(
                say(Message::Promise(Promise {
                    epoch: member.stored.promised.epoch,
                    register: member.stored.register.clone(),
                    position: position.map(|offset| chain.position(offset)),
                    given_up: None,
                })),
                now,
            );
            assert_eq!(
                matches!(member.role, Role::Leader(_)),
                leads,
                "{position:?}"
            );
        }
    }

    #[test]
    fn who_may_still_hear_a_leader_gives_up_nobody() {
        let member = left(&[1], 100);
        assert_eq!(member.register().unwrap().voters.len(), 5);
    }
}
