//! Connects the election to the engine in groups whose agents elect the leader (`elections: agent`,
//! SPEC.md §5.4). Derives the voters from the operator's configuration, and selects the verbs that
//! move the engine from any state to the ordered role.
//!
//! Invariants: an engine that may be writable is demoted before any other role change. A change
//! that grants a role is recorded before the verb is called. A change that revokes a role is
//! recorded after the verb has succeeded.

use backlot_election::{Durability, MemberId, Order, View};
use backlot_standard::link::LinkRole;
use backlot_standard::manifest::DurabilityLevel;
use backlot_standard::request::{Member, MemberState};
use backlot_standard::verb::Verb;
use backlot_standard::view::{ClusterView, GroupView};
use serde::{Deserialize, Serialize};

/// Returns the ID with which a member votes in leader elections. `None` until the unique ID of its
/// volume (`incarnation`) is known.
pub fn id(ordinal: u32, incarnation: &str) -> Option<MemberId> {
    Some(MemberId {
        ordinal: u16::try_from(ordinal).ok()?,
        volume: u64::from_str_radix(incarnation, 16).ok()?,
    })
}

/// Returns the members of a group that have a known volume and are neither removed nor dead.
pub fn members<'a>(
    view: &'a ClusterView,
    group: &'a GroupView,
) -> impl Iterator<Item = (MemberId, &'a Member)> {
    let is_in_group = |member: &&Member| {
        (&member.component, member.shard) == (&group.component, group.shard)
            && !matches!(member.state, MemberState::Left | MemberState::Dead)
    };
    let known = |member: &'a Member| Some((id(member.ordinal, &member.incarnation)?, member));
    view.members.iter().filter(is_in_group).filter_map(known)
}

/// Returns the election configuration that the operator requests for a group.
pub fn desired_view(view: &ClusterView, group: &GroupView) -> View {
    let ids = |votes: bool| {
        let matching = members(view, group).filter(move |(_, member)| member.vote == votes);
        matching.map(|(id, _)| id)
    };
    View {
        generation: view.generation,
        lease: group.lease_milliseconds,
        newest_term: group.epoch,
        expects_rebuilds: group.converted,
        voters: ids(true).collect(),
        learners: ids(false).collect(),
        durability: match view.durability {
            Some(DurabilityLevel::Quorum) => Durability::Quorum,
            Some(DurabilityLevel::Async) | None => Durability::Async,
        },
    }
}

/// Whether an elected leader accepts writes. This depends on its database's role in a replication
/// link to another database (SPEC.md §5.12).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderMode {
    /// The leader accepts writes.
    #[default]
    Writing,
    /// The leader replicates from the linked database and relays the data to its followers.
    Mirroring,
    /// The leader neither accepts writes nor replicates.
    Fenced,
}

impl LeaderMode {
    /// Returns how the leader must run when its database has `role` in a replication link.
    pub fn of(role: Option<LinkRole>) -> Self {
        match role {
            None | Some(LinkRole::Writer | LinkRole::Unlinked) => Self::Writing,
            Some(LinkRole::Mirror) => Self::Mirroring,
            Some(LinkRole::Fenced | LinkRole::Seeding) => Self::Fenced,
        }
    }
}

/// The engine's current and desired role, from which `next_action` chooses the next step of a role
/// change.
#[derive(Clone, Copy, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct Facts<'a> {
    /// The desired role of the engine.
    pub order: &'a Order,
    /// The role last sent to the current engine process. It may be only partly applied.
    pub current_order: &'a Order,
    /// Whether the engine should accept writes, replicate from a linked database or do neither, if
    /// it is the leader.
    pub desired_mode: LeaderMode,
    /// The leader mode (writing, mirroring or fenced) last sent to the engine. It may be only
    /// partly applied.
    pub current_mode: LeaderMode,
    /// Whether the engine is known to have fully applied the role in `current_order`.
    pub is_done: bool,
    /// Whether an engine process exists or has been requested.
    pub alive: bool,
    /// Whether the engine is running and all post-start steps are complete.
    pub running: bool,
    /// Whether the engine reported that it accepts writes. `None` if unknown.
    pub writable: Option<bool>,
    /// Whether the image can stop writes without stopping the engine.
    pub can_demote: bool,
    /// Whether the image can disconnect a running engine from its leader.
    pub can_fence: bool,
    /// Whether the engine must be stopped and its data replaced with a copy of the leader's before
    /// it can follow.
    pub needs_copy: bool,
}

/// The next action that moves the engine towards the role that leader election assigned to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The engine has the role that leader election assigned to it.
    Done,
    /// Do nothing until the engine's state or its desired role changes.
    Wait,
    /// Call the given image verb, such as `promote`, to change the engine's role.
    Call(Verb),
    /// Stop the engine to end its current role. After a restart, it rejects writes until promoted.
    Stop,
}

/// Returns the next action that moves the engine towards the role that leader election assigned to
/// it.
pub fn next_action(facts: &Facts<'_>) -> Action {
    let Facts {
        order,
        current_order,
        ..
    } = facts;
    if !facts.alive {
        // The engine will be started under this order.
        return if **order == Order::Fence {
            Action::Done
        } else {
            Action::Wait
        };
    }
    let same_term = lead_same_term(order, current_order);
    let (leads, should_write) = (
        matches!(current_order, Order::Lead { .. }),
        facts.desired_mode == LeaderMode::Writing,
    );
    let may_take_writes =
        leads && facts.current_mode == LeaderMode::Writing || facts.writable == Some(true);
    let revoke = |verb, supported| {
        if supported && facts.running {
            Action::Call(verb)
        } else {
            Action::Stop
        }
    };
    if may_take_writes && !(same_term && should_write) {
        return revoke(Verb::Demote, facts.can_demote);
    }
    if leads && !same_term {
        return revoke(Verb::Fence, facts.can_fence);
    }
    // Something other than this agent may have made the engine read-only.
    let was_deposed = leads
        && (facts.current_mode != facts.desired_mode
            || should_write && facts.writable == Some(false));
    if !must_send(order, current_order, facts.desired_mode) && facts.is_done && !was_deposed {
        return Action::Done;
    }
    match order {
        Order::Fence => revoke(Verb::Fence, facts.can_fence),
        Order::Lead { .. } if matches!(current_order, Order::Follow { .. }) => {
            revoke(Verb::Fence, facts.can_fence)
        }
        Order::Follow { .. } if facts.needs_copy => Action::Stop,
        _ if !facts.running => Action::Wait,
        Order::Follow { .. } => Action::Call(Verb::Follow),
        Order::Lead { .. } if should_write => Action::Call(Verb::Promote),
        Order::Lead { .. } => Action::Call(Verb::LinkFollow),
    }
}

fn lead_same_term(order: &Order, current_order: &Order) -> bool {
    matches!(
        (order, current_order),
        (Order::Lead { term, .. }, Order::Lead { term: current, .. }) if term == current
    )
}

/// Whether the desired role `order` must be sent to an engine that has `current_order`. A
/// read-only leader skips changes to the required acknowledgements until it is promoted.
pub fn must_send(order: &Order, current_order: &Order, desired_mode: LeaderMode) -> bool {
    order != current_order
        && (desired_mode == LeaderMode::Writing || !lead_same_term(order, current_order))
}

/// Returns the initial role of an engine whose desired role is `order`. A follower replicates
/// immediately, but a leader starts fenced.
pub fn order_at_start(order: &Order) -> Order {
    match order {
        Order::Follow { .. } => order.clone(),
        Order::Fence | Order::Lead { .. } => Order::Fence,
    }
}

#[cfg(test)]
mod tests {
    use backlot_election::Acks;

    use super::*;

    fn member(ordinal: u16) -> MemberId {
        MemberId { ordinal, volume: 1 }
    }

    fn orders() -> Vec<Order> {
        let follow = |ordinal, term, rebuild| Order::Follow {
            leader: member(ordinal),
            term,
            rebuild,
        };
        let lead = |term, needed| Order::Lead {
            term,
            acks: Acks {
                needed,
                from: [member(1)].into(),
            },
        };
        vec![
            Order::Fence,
            follow(1, 2, false),
            follow(1, 2, true),
            follow(2, 3, false),
            lead(4, 0),
            lead(4, 1),
            lead(5, 1),
        ]
    }

    /// A model of an engine that can be in any state, can exit, and whose calls can fail after
    /// taking effect.
    #[derive(Clone, Debug)]
    #[expect(clippy::struct_excessive_bools, reason = "independent facts")]
    struct Engine {
        alive: bool,
        running: bool,
        writable: bool,
        follows: Option<MemberId>,
        current_order: Order,
        is_done: bool,
    }

    impl Engine {
        fn start(order: &Order) -> Self {
            let current_order = order_at_start(order);
            Self {
                alive: true,
                running: false,
                writable: false,
                follows: match &current_order {
                    Order::Follow { leader, .. } => Some(*leader),
                    _ => None,
                },
                is_done: current_order == Order::Fence,
                current_order,
            }
        }

        fn next(&self, order: &Order, verbs: bool) -> Action {
            next_action(&Facts {
                order,
                current_order: &self.current_order,
                desired_mode: LeaderMode::Writing,
                current_mode: LeaderMode::Writing,
                is_done: self.is_done,
                alive: self.alive,
                running: self.running,
                writable: self.running.then_some(self.writable),
                can_demote: verbs,
                can_fence: verbs,
                needs_copy: false,
            })
        }

        /// Applies `action` to the simulated engine. If `lost` is true, the action takes effect but
        /// its result is not reported.
        fn apply(&mut self, action: Action, order: &Order, lost: bool) {
            match action {
                Action::Done | Action::Wait => {}
                Action::Stop => self.alive = false,
                Action::Call(Verb::Demote | Verb::Fence) => {
                    (self.writable, self.follows) = (false, None);
                    if !lost {
                        (self.current_order, self.is_done) = (Order::Fence, true);
                    }
                }
                Action::Call(verb) => {
                    (self.current_order, self.is_done) = (order.clone(), !lost);
                    self.writable = verb == Verb::Promote;
                    self.follows = match order {
                        Order::Follow { leader, .. } => Some(*leader),
                        _ => None,
                    };
                }
            }
        }
    }

    /// Covers every pair of role assignments, with and without lost results.
    #[test]
    fn an_engine_gets_to_every_order_from_every_other() {
        for (verbs, lost) in [(true, false), (false, false), (true, true), (false, true)] {
            for first in orders() {
                for second in orders() {
                    let mut engine = Engine::start(&first);
                    engine.running = true;
                    engine.apply(engine.next(&first, verbs), &first, lost);
                    for step in 0.. {
                        assert!(step < 10, "{first:?} to {second:?}: {engine:?}");
                        let action = engine.next(&second, verbs);
                        if action == Action::Done {
                            break;
                        }
                        let before = engine.clone();
                        engine.apply(action, &second, false);
                        let became = engine.writable || engine.follows != before.follows;
                        assert!(
                            !(before.writable && engine.follows.is_some() && became),
                            "a writable engine started to follow: {before:?}"
                        );
                        if !engine.alive {
                            engine = Engine::start(&second);
                            engine.running = true;
                        }
                    }
                    let expected = match &second {
                        Order::Fence => (false, None),
                        Order::Follow { leader, .. } => (false, Some(*leader)),
                        Order::Lead { .. } => (true, None),
                    };
                    assert_eq!((engine.writable, engine.follows), expected);
                }
            }
        }
    }

    #[test]
    fn a_dead_engine_is_fenced_and_a_starting_one_is_stopped_rather_than_waited_for() {
        let orders = orders();
        let mut engine = Engine::start(&orders[1]);
        assert_eq!(engine.next(&Order::Fence, true), Action::Stop);
        assert_eq!(engine.next(&orders[1], true), Action::Wait);
        engine.alive = false;
        assert_eq!(engine.next(&Order::Fence, true), Action::Done);
        assert_eq!(engine.next(&orders[4], true), Action::Wait);
        let fenced = Engine::start(&Order::Fence);
        assert_eq!(fenced.next(&Order::Fence, true), Action::Done);
    }

    #[test]
    fn an_externally_demoted_leader_is_promoted_again() {
        let order = &orders()[4];
        let mut engine = Engine::start(order);
        engine.running = true;
        engine.apply(Action::Call(Verb::Promote), order, false);
        assert_eq!(engine.next(order, true), Action::Done);
        engine.writable = false;
        assert_eq!(engine.next(order, true), Action::Call(Verb::Promote));
    }

    #[test]
    fn a_leader_takes_writes_only_while_its_link_lets_it() {
        use LeaderMode::{Fenced, Mirroring, Writing};
        let orders = orders();
        let (leading, fence) = (&orders[4], &Order::Fence);
        let [follow, promote, cut] =
            [Verb::LinkFollow, Verb::Promote, Verb::Fence].map(Action::Call);
        for (current_order, led, writable, order, lead, action) in [
            // The promotion may have taken effect, whatever the engine last reported.
            (leading, Writing, false, leading, Fenced, Action::Stop),
            (leading, Mirroring, true, leading, Mirroring, Action::Stop),
            (fence, Writing, false, leading, Mirroring, follow),
            (leading, Fenced, false, leading, Mirroring, follow),
            (leading, Mirroring, false, leading, Mirroring, Action::Done),
            (leading, Fenced, false, &orders[5], Fenced, Action::Done),
            (leading, Fenced, false, &orders[5], Writing, promote),
            (leading, Mirroring, false, leading, Writing, promote),
            (leading, Mirroring, false, &orders[1], Mirroring, cut),
        ] {
            let facts = Facts {
                order,
                current_order,
                desired_mode: lead,
                current_mode: led,
                is_done: true,
                alive: true,
                running: true,
                writable: Some(writable),
                can_demote: false,
                can_fence: true,
                needs_copy: false,
            };
            assert_eq!(next_action(&facts), action, "{facts:?}");
        }
    }

    #[test]
    fn a_volume_is_known_by_its_incarnation() {
        assert_eq!(
            id(2, "00000000000000ff"),
            Some(MemberId {
                ordinal: 2,
                volume: 255
            })
        );
        assert_eq!(id(2, ""), None);
    }
}
