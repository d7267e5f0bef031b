//! `elections: agent` where the members elect: who they are to each other, and how to bring an engine
//! to where an order of the election wants it, from wherever it is.
//!
//! Invariants: an engine that may take writes stops doing so before anything else; what gives an engine
//! more is noted before it is told, what takes away is noted after it is done.

use backlot_election::{Durability, MemberId, Order, View};
use backlot_standard::link::LinkRole;
use backlot_standard::manifest::DurabilityLevel;
use backlot_standard::request::{Member, MemberState};
use backlot_standard::verb::Verb;
use backlot_standard::view::{ClusterView, GroupView};
use serde::{Deserialize, Serialize};

/// The member as the election knows it; `None` until its volume is known.
pub fn id(ordinal: u32, incarnation: &str) -> Option<MemberId> {
    Some(MemberId {
        ordinal: u16::try_from(ordinal).ok()?,
        volume: u64::from_str_radix(incarnation, 16).ok()?,
    })
}

/// The members of a group whose volumes are known and whose data may count.
pub fn members<'a>(
    view: &'a ClusterView,
    group: &'a GroupView,
) -> impl Iterator<Item = (MemberId, &'a Member)> {
    let is_of = |member: &&Member| {
        (&member.component, member.shard) == (&group.component, group.shard)
            && !matches!(member.state, MemberState::Left | MemberState::Dead)
    };
    let known = |member: &'a Member| Some((id(member.ordinal, &member.incarnation)?, member));
    view.members.iter().filter(is_of).filter_map(known)
}

/// What the operator wants of a group's elections.
pub fn wanted(view: &ClusterView, group: &GroupView) -> View {
    let ids = |votes: bool| {
        let of = members(view, group).filter(move |(_, member)| member.vote == votes);
        of.map(|(id, _)| id)
    };
    View {
        generation: view.generation,
        lease: group.lease_milliseconds,
        newest_term: group.epoch,
        voters: ids(true).collect(),
        learners: ids(false).collect(),
        durability: match view.durability {
            Some(DurabilityLevel::Quorum) => Durability::Quorum,
            Some(DurabilityLevel::Async) | None => Durability::Async,
        },
    }
}

/// How an elected member leads, by its cluster's link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lead {
    /// It takes writes.
    #[default]
    Writing,
    /// It passes on what the peer writes.
    Mirroring,
    /// Its data stands still.
    Fenced,
}

impl Lead {
    /// In a cluster with this role.
    pub fn of(role: Option<LinkRole>) -> Self {
        match role {
            None | Some(LinkRole::Writer | LinkRole::Guest | LinkRole::Unlinked) => Self::Writing,
            Some(LinkRole::Mirror) => Self::Mirroring,
            Some(LinkRole::Fenced | LinkRole::Seeding) => Self::Fenced,
        }
    }
}

/// Everything that the next act depends on.
#[derive(Clone, Copy, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct Facts<'a> {
    /// What the engine must become.
    pub order: &'a Order,
    /// The order that the present run of the engine may be under.
    pub under: &'a Order,
    /// How it is to lead, if it does.
    pub lead: Lead,
    /// How it may lead under that order.
    pub led: Lead,
    /// Whether it has become what that order says.
    pub is_done: bool,
    /// Whether there is a process of the engine, or one was asked for.
    pub alive: bool,
    /// Whether it runs and everything that follows a start is done.
    pub running: bool,
    /// Whether the engine said that it takes writes; `None`: it did not say.
    pub writable: Option<bool>,
    /// Whether the image can stop writes without stopping the engine.
    pub can_demote: bool,
    /// Whether the image can cut a running engine off its leader.
    pub can_fence: bool,
    /// Whether the data must be replaced by a copy of the leader's first, which needs the engine stopped.
    pub needs_copy: bool,
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// The engine is what the order says.
    Done,
    /// Nothing, until something changes.
    Wait,
    /// Tell the engine.
    Call(Verb),
    /// Stop it: every start is fenced.
    Stop,
}

/// Decides what to do next.
pub fn next_act(facts: &Facts<'_>) -> Act {
    let Facts { order, under, .. } = facts;
    if !facts.alive {
        // Whoever starts it does so under this order.
        return if **order == Order::Fence {
            Act::Done
        } else {
            Act::Wait
        };
    }
    let same_term = lead_one_term(order, under);
    let (leads, is_to_write) = (
        matches!(under, Order::Lead { .. }),
        facts.lead == Lead::Writing,
    );
    let may_take_writes = leads && facts.led == Lead::Writing || facts.writable == Some(true);
    let take_away = |verb, able| {
        if able && facts.running {
            Act::Call(verb)
        } else {
            Act::Stop
        }
    };
    if may_take_writes && !(same_term && is_to_write) {
        return take_away(Verb::Demote, facts.can_demote);
    }
    if leads && !same_term {
        return take_away(Verb::Fence, facts.can_fence);
    }
    // Somebody else may have told it to take no more writes.
    let was_deposed =
        leads && (facts.led != facts.lead || is_to_write && facts.writable == Some(false));
    if !is_news(order, under, facts.lead) && facts.is_done && !was_deposed {
        return Act::Done;
    }
    match order {
        Order::Fence => take_away(Verb::Fence, facts.can_fence),
        Order::Lead { .. } if matches!(under, Order::Follow { .. }) => {
            take_away(Verb::Fence, facts.can_fence)
        }
        Order::Follow { .. } if facts.needs_copy => Act::Stop,
        _ if !facts.running => Act::Wait,
        Order::Follow { .. } => Act::Call(Verb::Follow),
        Order::Lead { .. } if is_to_write => Act::Call(Verb::Promote),
        Order::Lead { .. } => Act::Call(Verb::LinkFollow),
    }
}

fn lead_one_term(order: &Order, under: &Order) -> bool {
    matches!((order, under), (Order::Lead { term, .. }, Order::Lead { term: present, .. }) if term == present)
}

/// Whether an engine that is `under` one order must be told of `order`. Who confirms writes is no news to a leader that takes
/// none: it is told before its promotion.
pub fn is_news(order: &Order, under: &Order, lead: Lead) -> bool {
    order != under && (lead == Lead::Writing || !lead_one_term(order, under))
}

/// The order that an engine is under which is started while `order` holds: it follows at once, but takes
/// no writes.
pub fn started_under(order: &Order) -> Order {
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

    /// What the engine does, as a model: it may be anywhere, calls may fail after they took effect, and
    /// it may die.
    #[derive(Clone, Debug)]
    #[expect(clippy::struct_excessive_bools, reason = "independent facts")]
    struct Engine {
        alive: bool,
        running: bool,
        writable: bool,
        follows: Option<MemberId>,
        under: Order,
        is_done: bool,
    }

    impl Engine {
        fn start(order: &Order) -> Self {
            let under = started_under(order);
            Self {
                alive: true,
                running: false,
                writable: false,
                follows: match &under {
                    Order::Follow { leader, .. } => Some(*leader),
                    _ => None,
                },
                is_done: under == Order::Fence,
                under,
            }
        }

        fn next(&self, order: &Order, verbs: bool) -> Act {
            next_act(&Facts {
                order,
                under: &self.under,
                lead: Lead::Writing,
                led: Lead::Writing,
                is_done: self.is_done,
                alive: self.alive,
                running: self.running,
                writable: self.running.then_some(self.writable),
                can_demote: verbs,
                can_fence: verbs,
                needs_copy: false,
            })
        }

        /// Carries out an act as the agent does; `lost`: it took effect, but nobody heard so.
        fn take(&mut self, act: Act, order: &Order, lost: bool) {
            match act {
                Act::Done | Act::Wait => {}
                Act::Stop => self.alive = false,
                Act::Call(Verb::Demote | Verb::Fence) => {
                    (self.writable, self.follows) = (false, None);
                    if !lost {
                        (self.under, self.is_done) = (Order::Fence, true);
                    }
                }
                Act::Call(verb) => {
                    (self.under, self.is_done) = (order.clone(), !lost);
                    self.writable = verb == Verb::Promote;
                    self.follows = match order {
                        Order::Follow { leader, .. } => Some(*leader),
                        _ => None,
                    };
                }
            }
        }
    }

    /// From any engine under any order to any other order, whatever is lost on the way.
    #[test]
    fn an_engine_gets_to_every_order_from_every_other() {
        for (verbs, lost) in [(true, false), (false, false), (true, true), (false, true)] {
            for first in orders() {
                for second in orders() {
                    let mut engine = Engine::start(&first);
                    engine.running = true;
                    engine.take(engine.next(&first, verbs), &first, lost);
                    for step in 0.. {
                        assert!(step < 10, "{first:?} to {second:?}: {engine:?}");
                        let act = engine.next(&second, verbs);
                        if act == Act::Done {
                            break;
                        }
                        let before = engine.clone();
                        engine.take(act, &second, false);
                        let became = engine.writable || engine.follows != before.follows;
                        assert!(
                            !(before.writable && engine.follows.is_some() && became),
                            "it followed while it took writes: {before:?}"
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
        assert_eq!(engine.next(&Order::Fence, true), Act::Stop);
        assert_eq!(engine.next(&orders[1], true), Act::Wait);
        engine.alive = false;
        assert_eq!(engine.next(&Order::Fence, true), Act::Done);
        assert_eq!(engine.next(&orders[4], true), Act::Wait);
        let fenced = Engine::start(&Order::Fence);
        assert_eq!(fenced.next(&Order::Fence, true), Act::Done);
    }

    #[test]
    fn a_leader_that_somebody_else_made_take_no_writes_is_promoted_again() {
        let order = &orders()[4];
        let mut engine = Engine::start(order);
        engine.running = true;
        engine.take(Act::Call(Verb::Promote), order, false);
        assert_eq!(engine.next(order, true), Act::Done);
        engine.writable = false;
        assert_eq!(engine.next(order, true), Act::Call(Verb::Promote));
    }

    #[test]
    fn a_leader_takes_writes_only_while_its_link_lets_it() {
        use Lead::{Fenced, Mirroring, Writing};
        let orders = orders();
        let (leading, fence) = (&orders[4], &Order::Fence);
        let [follow, promote, cut] = [Verb::LinkFollow, Verb::Promote, Verb::Fence].map(Act::Call);
        for (under, led, writable, order, lead, act) in [
            // The promotion may have taken effect, whatever the engine said before.
            (leading, Writing, false, leading, Fenced, Act::Stop),
            (leading, Mirroring, true, leading, Mirroring, Act::Stop),
            (fence, Writing, false, leading, Mirroring, follow),
            (leading, Fenced, false, leading, Mirroring, follow),
            (leading, Mirroring, false, leading, Mirroring, Act::Done),
            (leading, Fenced, false, &orders[5], Fenced, Act::Done),
            (leading, Fenced, false, &orders[5], Writing, promote),
            (leading, Mirroring, false, leading, Writing, promote),
            (leading, Mirroring, false, &orders[1], Mirroring, cut),
        ] {
            let facts = Facts {
                order,
                under,
                lead,
                led,
                is_done: true,
                alive: true,
                running: true,
                writable: Some(writable),
                can_demote: false,
                can_fence: true,
                needs_copy: false,
            };
            assert_eq!(next_act(&facts), act, "{facts:?}");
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
