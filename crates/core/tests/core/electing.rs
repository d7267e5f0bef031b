//! Where members elect their leader, the operator learns of it, and asks before anybody goes who votes.

use backlot_api::Reason;
use backlot_core::planning::plan::Plan;
use backlot_standard::manifest::DurabilityLevel;
use serde_json::json;

use crate::world::{NAME, Shape, World};

fn leader(world: &World) -> (Option<String>, u64) {
    let status = world.database.status.as_ref().unwrap();
    (status.groups[0].leader.clone(), status.groups[0].epoch)
}

fn routed_to(world: &World) -> Vec<String> {
    let mut slices = world.objects.slices.iter();
    let slice = slices.find(|slice| slice.metadata.name.as_deref() == Some(NAME));
    let endpoints = slice.into_iter().flat_map(|slice| &slice.endpoints);
    let target = endpoints.filter_map(|endpoint| endpoint.target_ref.as_ref()?.name.clone());
    target.collect()
}

#[test]
fn whoever_is_elected_gets_the_route_and_the_record() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    let (first, epoch) = leader(&world);
    assert_eq!(first.as_deref(), Some("orders-0"));
    world.unschedulable.insert("orders-0".into());
    world.remove_pod("orders-0");
    let mut plans: Vec<Plan> = vec![];
    (0..5).for_each(|_| plans.push(world.step().plan));
    let (second, later) = leader(&world);
    assert_ne!(second, first);
    assert!(later > epoch);
    assert_eq!(routed_to(&world), [second.unwrap()]);
    let events = plans.iter().flat_map(|plan| &plan.events);
    let elected = events.filter(|event| event.reason == Reason::LeaderElected);
    assert_eq!(elected.count(), 1);
    world.unschedulable.clear();
    world.settle();
    assert!(world.condition("Ready").starts_with("True"));
    assert_eq!(
        leader(&world).1,
        later,
        "nobody is deposed by a member that comes back"
    );
}

#[test]
fn who_votes_keeps_its_pod() {
    let mut world = World::ready(Shape::Elected, json!({"members": 5}));
    world.edit(json!({"members": 1}));
    for _ in 0..200 {
        world.step();
        let voters = world.engine.voters.iter();
        let gone: Vec<_> = voters
            .filter(|voter| !world.agents.contains_key(*voter))
            .collect();
        assert!(gone.is_empty(), "{gone:?} vote and are gone");
    }
    assert_eq!(world.records(), "0:joined");
    assert_eq!(world.engine.voters.len(), 1);
}

#[test]
fn another_durability_is_not_told_as_settled_before_the_leader_promises_it() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    assert_eq!(world.engine.promises, Some(DurabilityLevel::Quorum));
    world.engine.lags = true;
    world.edit(json!({"members": 3, "durability": "Async"}));
    (0..20).for_each(|_| drop(world.step()));
    let waits = world.condition("Ready");
    assert!(waits.contains("DurabilityPending"), "{waits}");
    world.engine.lags = false;
    world.settle();
    assert_eq!(world.engine.promises, Some(DurabilityLevel::Async));
    assert!(world.condition("Ready").starts_with("True"));
}

/// Their members hold no votes yet.
#[test]
fn databases_from_before_elections_keep_the_leader_that_was_named() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.publish(Shape::Elected.image());
    world.settle();
    let view = world.snapshot();
    let status = view.database.status.unwrap();
    assert_eq!(status.groups[0].lease_milliseconds, None);
}

#[test]
fn a_lease_is_refused_for_an_engine_with_its_own_elections() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"failover": {"leaseSeconds": 5}}));
    world.step();
    assert!(world.condition("Ready").contains("InvalidLease"));
}
