//! Bootstrap runs once, on a member that is recorded before the request is sent.

use backlot_core::planning::plan::Write;
use serde_json::json;

use crate::world::{Fault, Shape, World};

fn bootstrap_member(world: &World) -> Option<String> {
    let status = world.database.status.as_ref()?;
    Some(
        status
            .groups
            .first()?
            .bootstrap_member
            .as_ref()?
            .member
            .clone(),
    )
}

fn record(world: &World) -> String {
    let annotations = world
        .objects
        .secret
        .as_ref()
        .unwrap()
        .metadata
        .annotations
        .clone()
        .unwrap_or_default();
    annotations
        .get(backlot_api::labels::BOOTSTRAPPED)
        .cloned()
        .unwrap_or_default()
}

#[test]
fn status_and_secret_record_the_bootstrap_member_before_the_request() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        let mut world = World::new(
            shape,
            json!({"members": 3, "config": {"page-size": "large"}}),
        );
        world.until("a bootstrap member", |world| {
            bootstrap_member(world).is_some()
        });
        assert_eq!(world.delivered, [""; 0], "{shape:?}");
        world.until("an operation", |world| !world.delivered.is_empty());
        assert!(
            record(&world).contains(r#""bootstrapMember":{"member":"orders-0""#),
            "{}",
            record(&world)
        );
        assert!(
            record(&world).contains(r#""immutable":{"data":{"page-size":"large"}}"#),
            "{}",
            record(&world)
        );
        assert!(
            world.delivered[0].starts_with("orders-0 found/data-0/uid-"),
            "{:?}",
            world.delivered
        );
    }
}

#[test]
fn bootstrap_waits_until_its_record_is_observed_on_the_secret() {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    world.until("a bootstrap member", |world| {
        bootstrap_member(world).is_some()
    });
    // Writing the record may fail, so the same plan must not request the bootstrap.
    let plan = world.plan();
    assert_eq!(plan.operations, []);
    let patches = plan
        .writes
        .iter()
        .filter(|write| matches!(write, Write::Patch { .. }));
    assert_eq!(patches.count(), 1);
}

#[test]
fn immutable_setting_is_fixed_before_bootstrap() {
    let mut world = World::new(Shape::Agent, json!({"config": {"page-size": "large"}}));
    world.until("an operation", |world| !world.delivered.is_empty());
    world.edit(json!({"config": {"page-size": "small"}}));
    assert_eq!(
        world.refusals(),
        [
            "SettingImmutable: spec.config.page-size: `small` refused: this setting cannot change after the \
             cluster was bootstrapped with `large`. Revert the change"
        ]
    );
}

#[test]
fn explicit_default_of_an_immutable_setting_causes_no_restart() {
    for (before, after) in [(None, Some("small")), (Some("small"), None)] {
        let mut world = World::ready(
            Shape::Agent,
            json!({"members": 3, "config": {"page-size": before}}),
        );
        let delivered = world.delivered.len();
        world.edit(json!({"config": {"page-size": after}}));
        world.settle();
        assert_eq!(world.refusals(), [""; 0], "{before:?}");
        assert!(world.condition("Ready").starts_with("True"), "{before:?}");
        assert_eq!(world.delivered.len(), delivered, "{before:?}");
    }
}

#[test]
fn bootstrap_resumes_after_the_pod_is_lost() {
    let mut world = World::new(Shape::Quorum, json!({"members": 3}));
    world.until("an operation", |world| !world.delivered.is_empty());
    world.remove_pod("orders-0");
    world.settle();
    assert_eq!(bootstrap_member(&world).as_deref(), Some("orders-0"));
    assert_eq!(world.engine.members.len(), 3);
}

#[test]
fn bootstrap_member_with_a_replaced_volume_does_not_bootstrap() {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    world.until("a bootstrap member", |world| {
        bootstrap_member(world).is_some()
    });
    *world.volume("orders-0") = crate::world::Volume::default();
    (0..10).for_each(|_| drop(world.step()));
    assert!(
        world
            .condition("Degraded")
            .starts_with("True BootstrapVolumeReplaced"),
        "{}",
        world.condition("Degraded")
    );
    assert_eq!(world.delivered, [""; 0]);
    assert!(world.engine.bootstraps.is_empty());
}

#[test]
fn unread_bootstrap_volume_is_not_treated_as_replaced() {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    world.until("a bootstrap member", |world| {
        bootstrap_member(world).is_some()
    });
    // A fresh container that has not read its volume yet.
    let stamp = world.volume("orders-0").stamp.take();
    world.pass(Fault::default());
    assert!(
        world.condition("Progressing").starts_with("True"),
        "{}",
        world.condition("Progressing")
    );
    assert!(
        !world
            .condition("Degraded")
            .contains("BootstrapVolumeReplaced")
    );
    world.volume("orders-0").stamp = stamp;
    world.settle();
    assert_eq!(world.engine.bootstraps.len(), 1);
}

#[test]
fn member_that_is_being_removed_does_not_bootstrap() {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    // Only the last member is reachable when the Database is scaled down.
    world.unresponsive = [("orders-0".into(), 6), ("orders-1".into(), 6)].into();
    world.step();
    world.edit(json!({"members": 1}));
    world.settle();
    assert_eq!(bootstrap_member(&world).as_deref(), Some("orders-0"));
    assert_eq!(world.records(), "0:joined");
}

#[test]
fn scale_down_does_not_remove_a_bootstrapping_member() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        let mut world = World::new(shape, json!({"members": 3}));
        world.unresponsive = [("orders-0".into(), 10), ("orders-1".into(), 10)].into();
        world.until("a bootstrap member", |world| {
            bootstrap_member(world).is_some()
        });
        // With serial startup, the first member bootstraps however late it responds.
        let expected = if matches!(shape, Shape::Quorum) {
            "orders-0"
        } else {
            "orders-2"
        };
        assert_eq!(bootstrap_member(&world).as_deref(), Some(expected));
        world.edit(json!({"members": 1}));
        world.settle();
        assert_eq!(world.engine.bootstraps.len(), 1, "{shape:?}");
        assert_eq!(world.engine.bootstraps[0].0, expected, "{shape:?}");
        assert!(world.condition("Ready").starts_with("True"), "{shape:?}");
    }
}

#[test]
fn concurrent_operators_bootstrap_once() {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    world.until("a bootstrap member", |world| {
        bootstrap_member(world).is_some()
    });
    for _ in 0..6 {
        world.pass(Fault::default());
        world.pass(Fault {
            stale: true,
            ..Fault::default()
        });
        world.tick();
    }
    world.settle();
    assert_eq!(world.engine.bootstraps.len(), 1);
    assert_eq!(
        world
            .delivered
            .iter()
            .filter(|operation| operation.contains(" found/"))
            .count(),
        1
    );
}

/// Some engines store their zone on the volume and cannot change it later.
#[test]
fn cluster_uses_zones_only_if_it_was_bootstrapped_with_them() {
    let zones = |world: &World| -> Vec<String> {
        let view = world.plan().view.unwrap();
        view.members.into_iter().map(|member| member.zone).collect()
    };
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        let mut world = World::ready(shape, json!({"members": 3}));
        assert_eq!(zones(&world), ["zone-0", "zone-1", "zone-2"], "{shape:?}");
        let group = &mut world.database.status.as_mut().unwrap().groups[0];
        group.bootstrap_member.as_mut().unwrap().zone = None;
        group
            .members
            .iter_mut()
            .for_each(|member| member.zone = None);
        world.edit(json!({"members": 5}));
        world.settle();
        assert_eq!(zones(&world), [""; 5], "{shape:?}");
    }
}

#[test]
fn no_member_starts_before_its_zone_is_known() {
    let mut world = World::new(Shape::Leaderless, json!({"members": 3}));
    world.is_zone_known = false;
    world.settle_with_obstacles();
    assert_eq!(world.records(), "0:new 1:new 2:new");
    assert!(
        world
            .condition("Progressing")
            .contains("the zone of node-0 is not known yet")
    );
    world.is_zone_known = true;
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined 2:joined");
}

/// An engine that forms its cluster by consensus needs several members, so a single member would
/// wait forever.
#[test]
fn peers_start_early_if_the_engine_cannot_bootstrap_alone() {
    let mut world = World::new(Shape::Together, json!({"members": 3}));
    world.until("an operation", |world| !world.delivered.is_empty());
    assert_eq!(world.records(), "0:new 1:joining 2:joining");
    assert!(record(&world).contains(r#""bootstrapMember":{"member":"orders-0""#));
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined 2:joined");
    assert_eq!(world.engine.bootstraps.len(), 1);
}

/// A member that loses its volume also loses acknowledged writes, so a replacement with an empty
/// volume must not vote under its name.
#[test]
fn member_lost_during_bootstrap_is_forgotten_before_it_is_replaced() {
    let mut seen = std::collections::BTreeSet::new();
    for steps in 0..12 {
        let mut world = World::new(Shape::Together, json!({"members": 3}));
        world.until("an operation", |world| !world.delivered.is_empty());
        (0..steps).for_each(|_| drop(world.step()));
        let is_counted_on = world.engine.members.contains("orders-1");
        seen.insert(is_counted_on);
        world.remove_claim("orders-1");
        world.remove_pod("orders-1");
        world.settle();
        assert_eq!(world.engine.bootstraps.len(), 1);
        assert_eq!(world.engine.members.len(), 3, "after {steps}");
        let forgotten = |operation: &&String| operation.contains(" forget/orders-1");
        let count = world.delivered.iter().filter(forgotten).count();
        assert_eq!(count, usize::from(is_counted_on), "after {steps}");
    }
    assert_eq!(seen.len(), 2);
}
