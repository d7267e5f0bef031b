//! Property test: despite lost, delayed and stale messages, the concurrency limits hold, a
//! DatabaseRollout terminates, and a rollback restores the previous values.

use backlot_api::fleet::Address;
use backlot_core::fleet::rollout::RolloutCommand;
use backlot_core::fleet::summary::{self, class_version};
use proptest::prelude::*;
use serde_json::json;

use crate::world::{World, at, database};

const DATABASES: usize = 12;

#[derive(Clone, Debug)]
enum Event {
    SyncView,
    Decide,
    /// Delivers one of the previously planned edits, possibly as a duplicate.
    Deliver(usize),
    Operate(usize),
    /// An owner changes an unrelated setting, and the operator applies it immediately.
    OwnerEdits(usize),
    Connect(usize, bool),
    RunStep,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => Just(Event::SyncView),
        4 => Just(Event::Decide),
        4 => (0..6usize).prop_map(Event::Deliver),
        4 => (0..DATABASES).prop_map(Event::Operate),
        1 => (0..DATABASES).prop_map(Event::OwnerEdits),
        1 => (0..2usize, prop::bool::weighted(0.7)).prop_map(|(site, is)| Event::Connect(site, is)),
        1 => Just(Event::RunStep),
    ]
}

fn assert_limits(world: &World, [total, site, zone, namespace]: [usize; 4]) {
    let updating = world.databases.iter().filter(|(_, it)| {
        it.status.as_ref().unwrap().observed_generation != it.metadata.generation
    });
    let updating: Vec<_> = updating.map(|(at, _)| at).collect();
    let zones = |at: &Address| summary::of("", &world.databases[at]).state().zones.clone();
    assert!(updating.len() <= total);
    for target in &updating {
        assert!(updating.iter().filter(|it| it.site == target.site).count() <= site);
        assert!(
            updating
                .iter()
                .filter(|it| it.site == target.site && zones(it) == zones(target))
                .count()
                <= zone
        );
        assert!(
            updating
                .iter()
                .filter(|it| it.namespace == target.namespace)
                .count()
                <= namespace
        );
    }
    assert!(
        updating.len() <= 1 || world.changed() > updating.len(),
        "other updates started before a canary finished"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn limits_hold_and_rollout_and_rollback_terminate(
        limits in [1..6usize, 1..4usize, 1..3usize, 1..3usize],
        events in prop::collection::vec(event(), 0..150),
        rolls_back_early: bool,
    ) {
        let max_concurrent = json!({"total": limits[0], "perSite": limits[1], "perZone": limits[2], "perNamespace": limits[3]});
        let mut world = World::new(DATABASES, &json!({"maxConcurrent": max_concurrent, "soak": "0s", "timeout": "1d"}));
        let mut edits = vec![];
        world.sync_view();
        for (number, event) in events.into_iter().enumerate() {
            match event {
                Event::SyncView => world.sync_view(),
                Event::Decide => edits.extend(world.decide()),
                Event::Deliver(age) => edits.iter().rev().skip(age).take(1).for_each(|it| world.deliver(it)),
                Event::Operate(index) => world.operate(&at(index)),
                Event::OwnerEdits(index) => {
                    world.patch(&at(index), &json!({"spec": {"config": {"other": number}}}));
                    world.operate(&at(index));
                }
                Event::Connect(site, is) => world.connect(&at(site).site, is),
                Event::RunStep => drop(world.run(1)),
            }
            assert_limits(&world, limits);
        }
        world.connect("east", true);
        world.connect("west", true);
        if !rolls_back_early {
            prop_assert_eq!(world.run(20), "RolledOut: 12 done, 0 unchanged, 0 skipped among the selected Databases");
            prop_assert_eq!(world.changed(), DATABASES);
        }
        world.order(&RolloutCommand::Rollback);
        prop_assert!(world.run(20).starts_with("RolledBack"));
        for number in 0..DATABASES {
            let (is, original) = (&world.databases[&at(number)], database(number));
            prop_assert_eq!((class_version(is), is.spec.config.get("cache")), (Some("old"), original.spec.config.get("cache")));
        }
    }
}
