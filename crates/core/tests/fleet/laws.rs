//! Whatever is lost, late or stale: limits hold at the sites, a DatabaseRollout ends, and a rollback gives back what was.

use backlot_api::fleet::Address;
use backlot_core::fleet::rollout::Order;
use backlot_core::fleet::summary::{self, class_version};
use proptest::prelude::*;
use serde_json::json;

use crate::world::{World, at, database};

const DATABASES: usize = 12;

#[derive(Clone, Debug)]
enum Event {
    Look,
    Decide,
    /// One of the edits that were ever decided arrives, perhaps once more.
    Deliver(usize),
    Operate(usize),
    /// An owner edits something else, which is done at once.
    OwnerEdits(usize),
    Connect(usize, bool),
    Calm,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => Just(Event::Look),
        4 => Just(Event::Decide),
        4 => (0..6usize).prop_map(Event::Deliver),
        4 => (0..DATABASES).prop_map(Event::Operate),
        1 => (0..DATABASES).prop_map(Event::OwnerEdits),
        1 => (0..2usize, prop::bool::weighted(0.7)).prop_map(|(site, is)| Event::Connect(site, is)),
        1 => Just(Event::Calm),
    ]
}

fn limits_hold(world: &World, [total, site, zone, namespace]: [usize; 4]) {
    let at_work = world.databases.iter().filter(|(_, it)| {
        it.status.as_ref().unwrap().observed_generation != it.metadata.generation
    });
    let at_work: Vec<_> = at_work.map(|(at, _)| at).collect();
    let zones = |at: &Address| summary::of("", &world.databases[at]).state().zones.clone();
    assert!(at_work.len() <= total);
    for one in &at_work {
        assert!(at_work.iter().filter(|it| it.site == one.site).count() <= site);
        assert!(
            at_work
                .iter()
                .filter(|it| it.site == one.site && zones(it) == zones(one))
                .count()
                <= zone
        );
        assert!(
            at_work
                .iter()
                .filter(|it| it.namespace == one.namespace)
                .count()
                <= namespace
        );
    }
    assert!(
        at_work.len() <= 1 || world.changed() > at_work.len(),
        "others began before a canary was done"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn limits_hold_and_it_ends_either_way(
        limits in [1..6usize, 1..4usize, 1..3usize, 1..3usize],
        events in prop::collection::vec(event(), 0..150),
        turns_back: bool,
    ) {
        let most = json!({"total": limits[0], "perSite": limits[1], "perZone": limits[2], "perNamespace": limits[3]});
        let mut world = World::new(DATABASES, &json!({"maxConcurrent": most, "soak": "0s", "timeout": "1d"}));
        let mut edits = vec![];
        world.look();
        for (number, event) in events.into_iter().enumerate() {
            match event {
                Event::Look => world.look(),
                Event::Decide => edits.extend(world.decide()),
                Event::Deliver(age) => edits.iter().rev().skip(age).take(1).for_each(|it| world.deliver(it)),
                Event::Operate(which) => world.operate(&at(which)),
                Event::OwnerEdits(which) => {
                    world.patch(&at(which), &json!({"spec": {"config": {"other": number}}}));
                    world.operate(&at(which));
                }
                Event::Connect(site, is) => world.connect(&at(site).site, is),
                Event::Calm => drop(world.run(1)),
            }
            limits_hold(&world, limits);
        }
        world.connect("east", true);
        world.connect("west", true);
        if !turns_back {
            prop_assert_eq!(world.run(20), "RolledOut: 12 done, 0 unchanged, 0 skipped");
            prop_assert_eq!(world.changed(), DATABASES);
        }
        world.order(&Order::Rollback);
        prop_assert!(world.run(20).starts_with("RolledBack"));
        for number in 0..DATABASES {
            let (is, was) = (&world.databases[&at(number)], database(number));
            prop_assert_eq!((class_version(is), is.spec.config.get("cache")), (Some("old"), was.spec.config.get("cache")));
        }
    }
}
