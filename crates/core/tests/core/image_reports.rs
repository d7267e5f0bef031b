//! How the operator acts on what an image reports: warnings, corrupt data and its need for shared memory.

use backlot_api::database::{Disruption, Warning};
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use jiff::SignedDuration;
use serde_json::json;

use crate::world::{Shape, World};

#[test]
fn a_plan_shows_only_the_risks_that_it_triggers() {
    let slot = "slot. If this still applies when the leader is due to change, the change waits";
    for (members, expected) in [(3, &["cache", slot][..]), (2, &["cache"]), (1, &["cache"])] {
        let mut world = World::ready(Shape::Elected, json!({"members": members}));
        let leader = world.database.status.clone().unwrap().leader.unwrap();
        let warnings = [
            ("slot", Some(Disruption::LeaderChange)),
            ("cache", Some(Disruption::Restart)),
            ("other", None),
        ]
        .map(|(message, applies_to)| backlot_standard::status::Warning {
            member: leader.clone(),
            verb: "health".into(),
            message: message.into(),
            applies_to,
        });
        world.agents.get_mut(&leader).unwrap().warnings = warnings.to_vec();
        world.settle();
        let warnings = warnings.each_ref().map(Warning::from);
        assert_eq!(world.database.status.as_ref().unwrap().warnings, warnings);
        assert!(world.preview().warnings.is_empty());
        world.edit(json!({"resources": {"limits": {"memory": "3Gi"}}}));
        assert_eq!(world.preview().warnings, expected);
    }
}

#[test]
fn memory_is_not_lowered_below_what_the_data_needs() {
    let limit = |memory| json!({"resources": {"limits": {"memory": memory}}});
    let mut world = World::ready(Shape::Elected, limit("4Gi"));
    world.engine.minimum_memory_bytes = Some(3 << 30);
    world.settle();
    // The second edit arrives while no member reports its need, as in a stopped Database.
    for (memory, reported) in [("1Gi", Some(3 << 30)), ("2Gi", None)] {
        world.engine.minimum_memory_bytes = reported;
        world.settle();
        world.edit(limit(memory));
        world.settle();
        let ready = world.condition("Ready");
        assert!(ready.starts_with("False MemoryTooSmall"), "{ready}");
        assert!(ready.contains("at least 3Gi"), "{ready}");
    }
    world.engine.minimum_memory_bytes = Some(2 << 30);
    world.settle();
    assert!(world.condition("Ready").starts_with("True"));
}

#[test]
fn shared_memory_grows_with_the_memory_limit() {
    let mut image = Shape::Leaderless.image();
    image.manifest.security.shared_memory_bytes = 1 << 20;
    let mut world = World::of(image, json!({"resources": {"limits": {"memory": "4Gi"}}}));
    world.settle();
    let volumes = world.objects.pods[0].spec.clone().unwrap().volumes.unwrap();
    let shared = volumes.into_iter().find(|it| it.name == "shared-memory");
    let limit = shared.unwrap().empty_dir.unwrap().size_limit.unwrap();
    assert_eq!(limit.0, (4_u64 << 30).to_string());
}

fn corrupt(shape: Shape, members: u32, victims: &[&str]) -> World {
    let mut image = shape.image();
    image.verbs.remove(&Verb::Clone);
    let mut world = World::of(
        image,
        json!({"members": members, "deletionPolicy": "Delete"}),
    );
    world.settle();
    for victim in victims {
        world.volume(victim).is_corrupt = true;
        world.agents.get_mut(*victim).unwrap().phase = EnginePhase::Waiting;
    }
    world.step();
    world.step();
    world
}

fn members_after_a_minute(world: &mut World) -> Vec<String> {
    world.now += SignedDuration::from_mins(1);
    for _ in 0..60 {
        world.step();
    }
    world.names()
}

#[test]
fn a_corrupt_follower_is_rebuilt_and_its_claim_is_kept() {
    for shape in [Shape::Elected, Shape::Quorum] {
        let mut world = corrupt(shape, 3, &["orders-2"]);
        let members = members_after_a_minute(&mut world);
        let ready = world.condition("Ready");
        assert_eq!(members, ["orders-0", "orders-1", "orders-3"], "{ready}");
        assert!(ready.starts_with("True"), "{ready}");
        assert_eq!(world.objects.claims.len(), 4);
    }
}

#[test]
fn a_corrupt_member_that_may_hold_the_last_copy_is_not_rebuilt() {
    for (shape, members, victims) in [
        (Shape::Elected, 1, &["orders-0"][..]),
        (Shape::Elected, 3, &["orders-1", "orders-2"]),
        (Shape::Leaderless, 3, &["orders-2"]),
    ] {
        let mut world = corrupt(shape, members, victims);
        let before = world.records();
        members_after_a_minute(&mut world);
        assert_eq!(world.records(), before);
        assert!(world.condition("Degraded").contains("UnreadableData"));
    }
}

#[test]
fn a_member_that_is_repaired_in_time_is_not_rebuilt() {
    let mut world = corrupt(Shape::Elected, 3, &["orders-2"]);
    world.volume("orders-2").is_corrupt = false;
    let members = members_after_a_minute(&mut world);
    assert_eq!(members, ["orders-0", "orders-1", "orders-2"]);
}
