//! Changes that are interrupted by the loss of a disk, the status or the Database.

use serde_json::json;

use crate::world::{Shape, World, from};

fn steps(world: &mut World, count: usize) {
    (0..count).for_each(|_| drop(world.step()));
}

/// Scales up until the engine lists the first new member. Returns the simulation, that member, and
/// the old and new member counts.
fn growing(shape: Shape) -> (World, String, usize, usize) {
    let (before, after) = if shape == Shape::Quorum {
        (3, 5)
    } else {
        (2, 3)
    };
    let mut world = World::ready(shape, json!({"members": before}));
    let new = format!("orders-{before}");
    world.edit(json!({"members": after}));
    world.until("the engine lists the member", |world| {
        world.engine.members.contains(&new)
    });
    (world, new, before, after)
}

#[test]
fn joined_volume_is_not_replaced_by_an_empty_one() {
    for shape in [Shape::Quorum, Shape::Agent] {
        for silent in [0, 25] {
            let (mut world, new, before, after) = growing(shape);
            if silent > 0 {
                world.unresponsive.insert(new.clone(), silent);
                steps(&mut world, 25);
            }
            world.remove_pod(&new);
            world.remove_claim(&new);
            steps(&mut world, 60);
            assert!(world.objects.claim(&new).is_none(), "{shape:?} {silent}");
            if shape == Shape::Agent {
                let degraded = world.condition("Degraded");
                assert!(degraded.starts_with("True VolumeLost"), "{degraded}");
                world.edit(json!({"members": before}));
                steps(&mut world, 40);
                world.edit(json!({"members": after}));
            } else {
                // The joined members are a quorum, so it is replaced under another name.
                assert!(!world.engine.members.contains(&new), "{silent}");
            }
            steps(&mut world, 80);
            let ready = world.condition("Ready");
            assert!(ready.starts_with("True"), "{shape:?} {silent}: {ready}");
            assert_eq!(world.engine.members.len(), after, "{shape:?} {silent}");
        }
    }
}

#[test]
fn new_member_leaves_the_engine_before_removal_after_status_loss() {
    for shape in [Shape::Agent, Shape::Quorum] {
        let (mut world, _, before, _) = growing(shape);
        world.database.status = None;
        world.edit(json!({"members": before}));
        steps(&mut world, 80);
        assert_eq!(world.engine.members.len(), before, "{shape:?}");
    }
}

#[test]
fn lost_second_volume_is_not_recreated_next_to_existing_data() {
    let mut world = World::new(Shape::Leaderless, json!({"members": 3}));
    world.unschedulable = ["orders-1", "orders-2"].map(Into::into).into();
    steps(&mut world, 60);
    assert!(world.volume("orders-0").has_data);
    world.delete_database();
    while !world.collect_garbage() {
        world.step();
    }
    world.remove_claim("orders-0-log");
    world.create_database(json!({"members": 3}));
    steps(&mut world, 60);
    assert!(world.objects.claim("orders-0-log").is_none());
}

#[test]
fn database_recreated_during_scale_down_becomes_ready() {
    for shape in [Shape::Leaderless, Shape::Agent, Shape::Quorum] {
        for count in 0..16 {
            let mut world = World::ready(shape, json!({"members": 3}));
            world.edit(json!({"members": 1}));
            steps(&mut world, count);
            world.recreate(json!({"members": 3}));
            steps(&mut world, 60);
            let ready = world.condition("Ready");
            assert!(ready.starts_with("True"), "{shape:?} {count}: {ready}");
        }
    }
}

#[test]
fn manually_removed_member_is_replaced_by_scaling() {
    for shape in [Shape::Agent, Shape::Quorum, Shape::Leaderless] {
        for gone in ["orders-1", "orders-2"] {
            let mut world = World::ready(shape, json!({"members": 3}));
            world.engine.members.remove(gone);
            world.engine.retired.insert(gone.into());
            steps(&mut world, 20);
            for members in [if shape == Shape::Quorum { 1 } else { 2 }, 3] {
                world.edit(json!({"members": members}));
                steps(&mut world, 60);
            }
            let ready = world.condition("Ready");
            assert!(ready.starts_with("True"), "{shape:?} {gone}: {ready}");
        }
    }
}

#[test]
fn clock_skew_does_not_hide_an_unschedulable_pod() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.unschedulable.insert("orders-1".into());
    world.remove_pod("orders-1");
    steps(&mut world, 30);
    for pod in &mut world.objects.pods {
        let mut value = serde_json::to_value(&*pod).unwrap();
        value["metadata"]["creationTimestamp"] = json!("2026-01-01T02:00:00Z");
        *pod = from(value);
    }
    steps(&mut world, 30);
    let degraded = world.condition("Degraded");
    assert!(degraded.contains("PodNotStarting"), "{degraded}");
}

#[test]
fn a_newer_image_may_bring_a_credential_and_another_default() {
    for members in [3, 1] {
        let mut world = World::ready(Shape::Quorum, json!({"members": members}));
        let mut image = world.image.clone();
        let mut manifest = (*image.manifest).clone();
        manifest.version = "1.2.4".into();
        let mut more = manifest.secrets[0].clone();
        more.name = "monitor".into();
        manifest.secrets.push(more);
        manifest.config.get_mut("page-size").unwrap().default = Some("large".into());
        image.pinned = "registry.example/acme@sha256:24".into();
        image.manifest = manifest.into();
        world.publish(image);
        steps(&mut world, 60);
        let degraded = world.condition("Degraded");
        assert!(degraded.starts_with("False"), "{members}: {degraded}");
        let secret = world.objects.secret.as_ref().unwrap();
        assert!(secret.data.as_ref().unwrap().contains_key("secret.monitor"));
        // An immutable setting keeps the default that applied at bootstrap.
        world.edit(json!({"config": {"page-size": "small"}}));
        assert_eq!(world.refusals(), [""; 0]);
        world.edit(json!({"config": {"page-size": "large"}}));
        assert_eq!(world.refusals().len(), 1);
    }
}
