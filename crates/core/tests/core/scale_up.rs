//! Scale-up. Members start and join as the manifest allows, and a stuck scale-up can be reverted.

use backlot_core::database::reconcile;
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::Observed;
use backlot_standard::manifest::StartOrder;
use backlot_standard::operation::{OperationState, Throughput};
use serde_json::json;

use crate::world::{Shape, World, from};

#[test]
fn no_join_starts_while_another_may_be_running() {
    let mut world = World::ready(Shape::Agent, json!({"members": 1}));
    world.edit(json!({"members": 3}));
    world.until("a join", |world| {
        world
            .delivered
            .iter()
            .any(|operation| operation.contains("join/"))
    });
    let first = world
        .delivered
        .last()
        .unwrap()
        .split(' ')
        .next()
        .unwrap()
        .to_owned();
    let joins = |world: &World| {
        world
            .delivered
            .iter()
            .filter(|operation| operation.contains("join/"))
            .count()
    };
    world.unresponsive = [(first, 10)].into();
    (0..8).for_each(|_| drop(world.step()));
    assert_eq!(joins(&world), 1, "{:?}", world.delivered);
    world.settle();
    assert_eq!(joins(&world), 2);
}

#[test]
fn member_that_cannot_start_does_not_block_others() {
    let mut world = World::ready(Shape::Agent, json!({"members": 1}));
    world.unschedulable.insert("orders-1".into());
    world.edit(json!({"members": 3}));
    world.until("the other joined", |world| {
        world.records() == "0:joined 1:new 2:joined"
    });
    world.unschedulable.clear();
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined 2:joined");
}

#[test]
fn stuck_scale_up_can_be_reverted() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.unschedulable = ["orders-3".into(), "orders-4".into()].into();
        world.edit(json!({"members": 5}));
        (0..10).for_each(|_| drop(world.step()));
        assert!(world.condition("Ready").starts_with("False"), "{shape:?}");
        world.edit(json!({"members": 3}));
        world.settle();
        assert_eq!(world.records(), "0:joined 1:joined 2:joined", "{shape:?}");
        assert!(world.condition("Ready").starts_with("True"), "{shape:?}");
    }
}

#[test]
fn member_with_a_replaced_volume_receives_no_operations() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        let mut world = World::ready(shape, json!({"members": 3}));
        *world.volume("orders-1") = crate::world::Volume::default();
        world.remove_pod("orders-1");
        let before = world.delivered.len();
        world.edit(json!({"config": {"max-connections": 200}}));
        (0..20).for_each(|_| drop(world.step()));
        assert_eq!(
            world.delivered.len(),
            before,
            "{shape:?}: {:?}",
            world.delivered
        );
        let degraded = world.condition("Degraded");
        assert!(
            degraded.contains("orders-1 (VolumeReplaced"),
            "{shape:?}: {degraded}"
        );
        assert_eq!(world.records(), "0:joined 1:joined 2:joined", "{shape:?}");
    }
}

#[test]
fn member_ids_stay_within_the_engine_range() {
    let mut image = Shape::Agent.image();
    image.manifest.membership.ids.max = 3;
    let mut world = World::of(image, json!({"members": 4}));
    (0..30).for_each(|_| drop(world.step()));
    assert_eq!(world.records(), "0:joined 1:joined 2:joined");
    assert!(
        world
            .condition("Degraded")
            .starts_with("True NoFreeOrdinal: 1 member of component data cannot be added")
    );
}

#[test]
fn new_member_gets_the_highest_ordinal_with_serial_startup() {
    let mut image = Shape::Quorum.image();
    image.manifest.membership.start = StartOrder::Serial;
    let mut world = World::of(image, json!({"members": 3, "deletionPolicy": "Delete"}));
    world.settle();
    // Removing the pod makes the engine elect another leader, which then survives the scale-down.
    world.remove_pod("orders-0");
    world.settle();
    world.edit(json!({"members": 1}));
    world.settle();
    let left: u32 = world.records().trim_end_matches(":joined").parse().unwrap();
    assert!(left > 0);
    world.edit(json!({"members": 3}));
    world.settle();
    assert_eq!(
        world.records(),
        format!("{left}:joined {}:joined {}:joined", left + 1, left + 2)
    );
}

#[test]
fn ordinals_above_nine_are_ordered_as_numbers() {
    for shape in [Shape::Elected, Shape::Leaderless] {
        let mut image = shape.image();
        image.manifest.components[0].members.max = 999;
        let mut world = World::of(image, json!({"members": 12, "deletionPolicy": "Delete"}));
        assert_eq!(world.settle().activities, []);
        world.edit(json!({"members": 10}));
        assert_eq!(world.settle().activities, []);
        let ordinals = world.members().into_iter().map(|it| it.ordinal);
        assert!(ordinals.eq(0..10), "{}", world.records());
    }
}

#[test]
fn the_status_shows_the_progress_of_a_clone_and_of_a_rebalance() {
    let throughput = Throughput {
        done_bytes: 1 << 30,
        total_bytes: Some(3 << 30),
        bytes_per_second: 32 << 20,
    };
    let expected = "1.0Gi of 3.0Gi at 32Mi/s, 1m 4s left";
    let mut world = World::ready(Shape::Leaderless, json!({"members": 1}));
    world.edit(json!({"members": 2}));
    let mut messages = vec![];
    for _ in 0..40 {
        let mut snapshot = world.snapshot();
        for agent in snapshot.agents.values_mut() {
            let Observed::Known(status) = agent else {
                continue;
            };
            status.loading = Some(throughput);
            for report in &mut status.operations {
                (report.state, report.throughput) = (OperationState::Running, Some(throughput));
                report.result.progress = from(json!({"fraction": 0.1}));
            }
        }
        let plan = reconcile::plan(&snapshot, &validate::validate(&snapshot));
        messages.extend(plan.activities.into_iter().map(|it| it.message));
        world.step();
    }
    for start in ["waiting for orders-1 (copied ", "rebalancing data ("] {
        let text = format!("{start}{expected})");
        assert!(messages.iter().any(|it| it.contains(&text)), "{messages:?}");
    }
}
