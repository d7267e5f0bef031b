//! Membership and durability changes. The leader moves from the current commit rule to the desired
//! rule in steps. Each step changes either one voter or the durability level.
//!
//! Every quorum before a step intersects every quorum after it, so two disjoint quorums never
//! exist. This is Raft's single-server change, including the rule that a leader first commits a
//! value in its own epoch.

use std::cmp::Reverse;

use crate::participant::{Effects, Participant, Promised, Role};
use crate::register::CommitRule;
use crate::{Durability, MemberId, Millis, RECOVERY_GAP, Voters};

impl Participant {
    /// Takes one step towards the voters and durability level that the operator requests. Call it
    /// only after a quorum has accepted the current voters and durability level.
    pub(crate) fn change_rule(&mut self, now: Millis, out: &mut Effects) {
        let (id, generation) = (self.id, self.view.generation);
        let written = self.engine.offset.filter(|_| self.order_done());
        let desired = self.next_rule(now);
        let Some((leadership, register)) = self.leadership_mut() else {
            return;
        };
        let current = register.rule();
        let next = desired.unwrap_or_else(|| current.clone());
        if leadership.next.as_ref() != Some(&next) {
            // A stricter rule takes effect in the engine before it is proposed.
            return leadership.prepare(next, now);
        }
        let is_stricter = next.durability == Durability::Quorum && *current.stricter(&next) == next;
        let have_all = !is_stricter || leadership.next_quorum_caught_up(id, written);
        if next == current || !have_all || !leadership.next_quorum_responded(id) {
            return;
        }
        (register.voters, register.durability) = (next.voters, next.durability);
        register.revision += 1;
        register.generation = generation;
        leadership.heartbeat_now(now);
        out.store = true;
    }

    /// Replaces the set of voters without the agreement of a quorum. This can lose committed
    /// writes, and is safe from split brain only if the removed voters never return.
    ///
    /// Does nothing on a leader or during a lease granted to a leader or candidate, because a
    /// quorum may still exist.
    pub(crate) fn recover(&mut self, voters: Voters, now: Millis, out: &mut Effects) {
        let is_free = !matches!(self.role, Role::Leader(_)) && now >= self.lease.until;
        let Some(register) = self.stored.register.as_mut().filter(|_| is_free) else {
            return;
        };
        if voters.contains(self.id) && register.voters != voters {
            register.voters = voters;
            register.recovered = true;
            register.revision += 1;
            // Skip far ahead, so that lost voters that return anyway cannot soon reach this epoch.
            self.stored.promised = Promised {
                epoch: self.stored.promised.epoch + RECOVERY_GAP,
                to: Some(self.id),
            };
            self.role = Role::Follower;
            out.store = true;
            self.campaign_after(0, now);
        }
    }

    /// Returns the voters and durability level after the next step, or `None` if no step is needed
    /// or possible yet.
    ///
    /// Durability is raised before the voters change and lowered afterwards, so no intermediate
    /// rule is weaker than both the current and the desired rule.
    fn next_rule(&self, now: Millis) -> Option<CommitRule> {
        let (leadership, register) = self.leadership()?;
        let desired = self.desired_voters()?;
        let level = |durability| CommitRule {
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
        match self.next_voters(&desired, now) {
            Some(voters) => Some(CommitRule {
                voters,
                durability: register.durability,
            }),
            None if self.view.durability == Durability::Async => {
                changes.then(|| level(Durability::Async))
            }
            None => None,
        }
    }

    /// Returns the current voters with one member added or removed to approach `desired`, or `None`
    /// if no change is needed or possible yet.
    fn next_voters(&self, desired: &Voters, now: Millis) -> Option<Voters> {
        let (leadership, register) = self.leadership()?;
        let voters = &register.voters;
        let ready = |member| member == self.id || leadership.is_ready(member, register, now);
        let newcomers: Voters = desired
            .iter()
            .filter(|new| !voters.contains(*new))
            .collect();
        let leaves = |voter: &MemberId| !desired.contains(*voter) && *voter != self.id;
        let leaving = voters.iter().filter(leaves);
        let leaving = leaving.min_by_key(|voter| (ready(*voter), Reverse(*voter)));
        let next = if let Some(dead) = leaving.filter(|voter| !ready(*voter)) {
            voters.without(dead)
        } else if let Some(newcomer) = newcomers.iter().next() {
            // Wait for all new voters: an even number of voters is less available than one fewer.
            if !newcomers.iter().all(ready) {
                return None;
            }
            voters.with(newcomer)
        } else {
            voters.without(leaving?)
        };
        next.have_majority(ready).then_some(next)
    }

    /// Whether removing the leader is the only remaining membership change.
    pub(crate) fn is_last_to_leave(&self) -> bool {
        let (Some(desired), Some(register)) = (self.desired_voters(), &self.stored.register) else {
            return false;
        };
        register.voters.contains(self.id) && desired == register.voters.without(self.id)
    }

    /// Returns the voters that the operator requests, or `None` if that request is empty or
    /// outdated.
    ///
    /// The number of voters is odd, because one more voter adds a point of failure but no fault
    /// tolerance. As an exception, both members vote when a `Quorum` group shrinks to two: a sole
    /// voter would commit writes that no other member has.
    fn desired_voters(&self) -> Option<Voters> {
        let register = self.register()?;
        let desired = &self.view.voters;
        if desired.is_empty() || self.view.generation < register.generation {
            return None;
        }
        let two_are_left = desired.len() == 2
            && register.voters.len() > 1
            && register.durability == Durability::Quorum;
        if desired.len() % 2 == 1 || two_are_left {
            return Some(desired.clone());
        }
        let others = desired.iter().filter(|member| *member != self.id);
        let spare = others.max_by_key(|member| (!register.voters.contains(*member), *member));
        spare.map(|spare| desired.without(spare))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Input, Message, Promise, Stored};

    fn id(ordinal: u16) -> MemberId {
        MemberId { ordinal, volume: 1 }
    }

    /// Returns a follower in a leaderless group of five, after a quorum recovery request that lists
    /// the members `ordinals` as the surviving voters.
    fn survivor(ordinals: &[u16], now: Millis) -> Participant {
        let mut stored = Stored::bootstrap(id(0), Durability::Quorum, 1500);
        let register = stored.register.as_mut().unwrap();
        register.voters = (0..5).map(id).collect();
        let mut member = Participant::start(id(1), stored, 0);
        let voters = ordinals.iter().copied().map(id).collect();
        member.step(Input::Recover { voters }, now);
        member
    }

    #[test]
    fn survivors_become_the_voters_after_a_quorum_recovery() {
        let late = 5000;
        for ordinals in [&[1][..], &[1, 2]] {
            let mut member = survivor(ordinals, late);
            let voters = &member.register().unwrap().voters;
            assert_eq!(voters.len(), ordinals.len());
            member.step(Input::Tick, late + 1000);
            // With two survivors, both must vote, because the other may have newer data.
            let is_candidate = matches!(member.role, Role::Candidate(_));
            assert_eq!(is_candidate, ordinals.len() == 1);
        }
    }

    /// A write that a quorum of five committed may exist on only one of the two survivors.
    #[test]
    fn a_recovered_group_elects_only_when_all_positions_are_known() {
        for (position, leads) in [(None, false), (Some(3), true), (Some(9), false)] {
            let mut member = survivor(&[1, 2], 5000);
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
            let from_peer = |message| Input::Message {
                from: id(2),
                message,
            };
            member.step(Input::Tick, now);
            member.step(
                from_peer(Message::PreVoteGranted {
                    promised: 1 + RECOVERY_GAP,
                }),
                now,
            );
            member.step(engine(&member), now);
            let chain = member.stored.chain.clone();
            member.step(
                from_peer(Message::Promise(Promise {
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
    fn recovery_is_ignored_during_a_lease() {
        let member = survivor(&[1], 100);
        assert_eq!(member.register().unwrap().voters.len(), 5);
    }
}
