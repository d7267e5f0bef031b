//! Model-checks the production code by visiting every state that a small group can reach.
//!
//! The model makes no timing assumptions: a lease may expire on any member at any time, and a
//! deposed leader may run forever. Two invariants must still hold: an epoch has at most one leader,
//! and a later leader has every committed write. The simulation, which models time, checks that
//! leases prevent two writable engines.

#![expect(clippy::expect_used, reason = "a test fails by panicking")]

#[path = "../engine/database.rs"]
mod database;
mod group;

use group::{Bounds, Group};
use stateright::{Checker, Model, Property};

impl Model for Bounds {
    type State = Group;
    type Action = group::Action;

    fn init_states(&self) -> Vec<Group> {
        vec![Group::settled(self.begin, self.end)]
    }

    fn actions(&self, group: &Group, actions: &mut Vec<Self::Action>) {
        group.actions(self, actions);
    }

    fn next_state(&self, group: &Group, action: Self::Action) -> Option<Group> {
        let mut next = group.clone();
        next.apply(action);
        (next != *group).then_some(next)
    }

    fn within_boundary(&self, group: &Group) -> bool {
        group.is_within(self)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("an epoch has one leader", |_, group: &Group| {
                group.epochs_have_one_leader()
            }),
            Property::always(
                "a later leader has every confirmed write",
                |_, group: &Group| group.later_leaders_have_everything(),
            ),
            Property::sometimes("a new leader confirms a write", |_, group: &Group| {
                group.is_confirmed_by_a_new_leader()
            }),
        ]
    }
}

fn check(bounds: Bounds) {
    let checker = bounds.checker().threads(2).spawn_bfs().join();
    println!("{bounds:?}: {} states", checker.unique_state_count());
    checker.assert_properties();
}

const ONE_OF_EACH: Bounds = Bounds {
    begin: 3,
    end: 3,
    elections: 1,
    heartbeats: 0,
    epochs: 1,
    crashes: 1,
    writes: 1,
};

#[test]
fn three_members_lose_nothing_whatever_happens() {
    check(ONE_OF_EACH);
}

#[test]
#[ignore = "takes an hour and 16 GB"]
fn three_members_lose_nothing_in_two_elections() {
    let (elections, epochs, writes) = (2, 2, 2);
    check(Bounds {
        elections,
        epochs,
        writes,
        ..ONE_OF_EACH
    });
}
