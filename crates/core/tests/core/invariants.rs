//! Property tests over random specs, edits, crashes and losses. The simulation asserts the
//! invariants of each action. These tests check that the Database converges and then causes no
//! writes.

use std::collections::BTreeMap;

use backlot_api::DatabaseSpec;
use backlot_core::lifecycle::validate;
use backlot_core::planning::plan::Write;
use backlot_standard::request::MemberState;
use proptest::prelude::*;
use serde_json::json;

use crate::world::{Fault, Shape, World};

#[derive(Clone, Debug)]
enum Event {
    Steps(u8),
    Crash(u8),
    Stale,
    Lossy,
    Silent(u8, u8),
    LosePod(u8),
    Members(u8),
    Fronts(u8),
    Keepers(u8),
    Limit(u8),
    Connections(u8),
    Memory(u8),
    Policy(bool),
    Class(u8),
    Refused,
    Restart,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (1..6u8).prop_map(Event::Steps),
        4 => (0..12u8).prop_map(Event::Crash),
        2 => Just(Event::Stale),
        1 => Just(Event::Lossy),
        2 => (0..8u8, 1..6u8).prop_map(|(member, ticks)| Event::Silent(member, ticks)),
        2 => (0..8u8).prop_map(Event::LosePod),
        4 => any::<u8>().prop_map(Event::Members),
        2 => (0..4u8).prop_map(Event::Fronts),
        2 => (0..4u8).prop_map(Event::Keepers),
        1 => (1..100u8).prop_map(Event::Limit),
        2 => (10..255u8).prop_map(Event::Connections),
        2 => (1..4u8).prop_map(Event::Memory),
        1 => any::<bool>().prop_map(Event::Policy),
        1 => (0..2u8).prop_map(Event::Class),
        1 => Just(Event::Refused),
        1 => Just(Event::Restart),
    ]
}

/// Returns the proptest configuration, with few cases to keep the tests fast. Set `PROPTEST_CASES`
/// to run more.
pub fn config() -> ProptestConfig {
    let default = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() {
        default.cases
    } else {
        64
    };
    ProptestConfig { cases, ..default }
}

fn shape() -> impl Strategy<Value = Shape> {
    prop_oneof![
        Just(Shape::Quorum),
        Just(Shape::Agent),
        Just(Shape::Elected),
        Just(Shape::Leaderless),
        Just(Shape::Parts),
        Just(Shape::Together)
    ]
}

fn accepted(world: &World) -> Option<Box<DatabaseSpec>> {
    world.database.status.as_ref()?.accepted_spec.clone()
}

fn apply_event(world: &mut World, shape: Shape, event: &Event) {
    let size = |index: u8| shape.sizes()[usize::from(index) % shape.sizes().len()];
    let name = |index: u8| shape.member(index);
    match *event {
        Event::Steps(steps) => (0..steps).for_each(|_| drop(world.step())),
        Event::Crash(acts) => {
            world.pass(Fault {
                crash_after: Some(acts.into()),
                ..Fault::default()
            });
            world.restart_operator();
        }
        Event::Stale => drop(world.pass(Fault {
            stale: true,
            ..Fault::default()
        })),
        Event::Lossy => drop(world.pass(Fault {
            lossy: true,
            ..Fault::default()
        })),
        Event::Silent(member, ticks) => drop(world.unresponsive.insert(name(member), ticks.into())),
        Event::LosePod(member) => world.remove_pod(&name(member)),
        Event::Members(index) => world.edit(json!({"members": size(index)})),
        Event::Fronts(_) | Event::Keepers(_) if shape != Shape::Parts => {}
        // Until a spec is accepted, a cluster without the `keeper` component may still be created.
        Event::Keepers(0) if accepted(world).is_none() => {}
        Event::Fronts(members) => {
            scale_component(world, "front", Some(members.into()));
        }
        // Scaling to zero is rejected, and the last accepted count still applies.
        Event::Keepers(half) => {
            let before = world.database.spec.component("keeper").unwrap().members;
            scale_component(world, "keeper", Some((2 * half).saturating_sub(1).into()));
            world.pass(Fault::default());
            if half == 0 {
                assert_ne!(world.refusals(), [""; 0]);
                scale_component(world, "keeper", before);
            }
        }
        Event::Limit(limit) => world.edit(json!({"config": {"live-limit": limit}})),
        Event::Connections(limit) => world.edit(json!({"config": {"max-connections": limit}})),
        Event::Policy(delete) => {
            world.edit(json!({"deletionPolicy": if delete { "Delete" } else { "Retain" }}));
        }
        Event::Memory(times) => {
            world.edit(json!({"resources": {"limits": {"memory": format!("{}Mi", 512 * u32::from(times))}}}));
        }
        // A move needs room for an extra member and support for switchover.
        Event::Class(_) if shape != Shape::Quorum => {}
        Event::Class(class) => {
            world.edit(json!({"storage": {"storageClassName": format!("class-{class}")}}));
        }
        Event::Refused => {
            let members = u8::try_from(world.database.spec.members.unwrap_or(0)).unwrap();
            refuse(world, size(members));
        }
        Event::Restart => world.restart_operator(),
    }
    world.tick();
}

/// Makes an invalid edit, checks that it has no effect, and reverts it.
fn refuse(world: &mut World, other: u32) {
    let (members, before) = (world.database.spec.members, accepted(world));
    world.edit(json!({"members": other, "config": {"no-such-key": "1"}}));
    for _ in 0..3 {
        let followed = validate::validate(&world.snapshot()).effective;
        let wants = followed.and_then(|desired| {
            let mut components = desired.components.into_iter();
            let data = components.find(|component| component.declared.name == "data")?;
            Some((data.members, data.config))
        });
        let is_as_accepted = |(count, config): (u32, BTreeMap<String, String>)| {
            before.as_ref().is_some_and(|spec| {
                spec.members == Some(count) && spec.config.len() == config.len()
            })
        };
        assert!(
            wants.is_none_or(is_as_accepted),
            "a refused spec is followed"
        );
        world.pass(Fault::default());
        assert_eq!(accepted(world), before);
    }
    world.edit(json!({"members": members, "config": {"no-such-key": null}}));
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn any_event_sequence_converges_to_a_steady_state(
        shape in shape(),
        first in any::<u8>(),
        events in proptest::collection::vec(event(), 0..16),
    ) {
        let size = shape.sizes()[usize::from(first) % shape.sizes().len()];
        let mut world = World::new(shape, shape.spec(size));
        for event in &events {
            apply_event(&mut world, shape, event);
        }
        let plan = world.settle();
        prop_assert!(plan.activities.is_empty(), "{:?}", plan.activities);
        let spec = &world.database.spec;
        let parts: u32 = spec.components.iter().filter_map(|part| part.members).sum();
        let wants = spec.members.unwrap() + parts;
        let ready = world.condition("Ready");
        prop_assert!(ready.starts_with("True Ready"), "{ready}");
        prop_assert_eq!(world.engine.members.len(), wants as usize);
        prop_assert_eq!(world.engine.bootstraps.len(), 1);
        let before = (world.written.len(), world.delivered.len(), world.database.clone());
        world.restart_operator();
        world.step();
        world.step();
        prop_assert_eq!((world.written.len(), world.delivered.len(), world.database.clone()), before);
    }

    #[test]
    fn retained_volumes_are_adopted_after_any_event_sequence(
        shape in shape(),
        before in proptest::collection::vec(event(), 0..10),
        after in proptest::collection::vec(event(), 0..6),
    ) {
        let mut world = World::new(shape, shape.spec(3));
        for event in &before {
            apply_event(&mut world, shape, event);
        }
        world.edit(json!({"deletionPolicy": "Retain"}));
        let had_data = holds_data(&world);
        world.recreate(shape.spec(3));
        world.unresponsive.clear();
        for event in &after {
            apply_event(&mut world, shape, event);
        }
        world.edit(json!({"deletionPolicy": "Retain", "config": {"page-size": null}}));
        let plan = world.settle();
        prop_assert!(plan.activities.is_empty(), "{:?}", plan.activities);
        prop_assert_eq!(world.engine.bootstraps.len(), 1);
        prop_assert!(holds_data(&world) || !had_data, "data is gone");
    }

    #[test]
    fn unknown_state_permits_no_destructive_action(
        shape in shape(),
        events in proptest::collection::vec(event(), 0..12),
    ) {
        let mut world = World::new(shape, shape.spec(3));
        for event in &events {
            apply_event(&mut world, shape, event);
        }
        let silent = world.objects.pods.iter().filter_map(|pod| Some((pod.metadata.name.clone()?, 9)));
        world.unresponsive = silent.collect();
        world.edit(json!({"members": shape.sizes()[0], "config": {"max-connections": 77}}));
        let left: Vec<_> = world.members().into_iter().filter(|member| member.state == MemberState::Left).collect();
        let plan = world.plan();
        for write in &plan.writes {
            if let Write::Delete { target, .. } = write {
                let is_left = left.iter().any(|member| target.name.starts_with(&member.name));
                prop_assert!(is_left, "{write:?}");
            }
        }
        prop_assert!(plan.operations.is_empty(), "no reachable member can \
                                                  carry out {:?}", plan.operations);
    }

    #[test]
    fn deletion_with_volumes_completes_after_any_event_sequence(
        shape in shape(),
        events in proptest::collection::vec(event(), 0..10),
        crashes in proptest::collection::vec(0..6usize, 0..6),
    ) {
        let mut world = World::new(shape, shape.spec(3));
        world.edit(json!({"deletionPolicy": "Delete"}));
        for event in &events {
            apply_event(&mut world, shape, event);
        }
        world.edit(json!({"deletionPolicy": "Delete"}));
        world.until("the finalizer", World::has_finalizer);
        world.delete_database();
        for acts in crashes {
            world.pass(Fault { crash_after: Some(acts), ..Fault::default() });
            world.tick();
        }
        (0..10).for_each(|_| drop(world.step()));
        prop_assert!(world.collect_garbage(), "the Database was not deleted");
        prop_assert!(world.objects.claims.is_empty() && world.objects.volumes.is_empty());
        prop_assert!(world.objects.secret.is_none());
    }
}

fn holds_data(world: &World) -> bool {
    world.volumes.values().any(|volume| volume.has_data)
}

/// Sets the member count of the component `name`. The edit lists all components, because a merge
/// patch replaces the whole list.
fn scale_component(world: &mut World, name: &str, members: Option<u32>) {
    let mut spec = world.database.spec.clone();
    spec.component_or_insert(name).members = members;
    world.edit(json!({"components": spec.components}));
}
