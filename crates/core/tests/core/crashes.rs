//! Crashes the operator after each action of a change. The result must match a run without crashes.

use serde_json::{Value, json};

use crate::world::{Fault, Shape, World};

/// Reconciles until the operator crashes after `at` actions. Returns `false` if the operator ran
/// out of work before the crash.
fn drive(world: &mut World, at: usize) -> bool {
    let first = world.acts();
    let mut quiet = 0;
    while quiet < 3 {
        let left = at - (world.acts() - first);
        let outcome = world.pass(Fault {
            crash_after: Some(left),
            ..Fault::default()
        });
        if world.acts() - first >= at {
            world.restart_operator();
            return true;
        }
        world.tick();
        quiet = if outcome.acted { 0 } else { quiet + 1 };
    }
    false
}

fn crash_at_each_action(
    shape: Shape,
    first: &Value,
    change: &Value,
    check: impl Fn(&World, usize),
) {
    let ready = (!first.is_null()).then(|| World::ready(shape, first.clone()));
    for at in 0.. {
        let mut world = match &ready {
            None => World::new(shape, change.clone()),
            Some(ready) => {
                let mut world = ready.clone();
                world.edit(change.clone());
                world
            }
        };
        let crashed = drive(&mut world, at);
        let plan = world.settle();
        assert_eq!(plan.activities, [], "{shape:?} {change} after {at}");
        assert!(
            world.condition("Ready").starts_with("True"),
            "{shape:?} {change} after {at}"
        );
        assert_eq!(world.engine.bootstraps.len(), 1);
        check(&world, at);
        if !crashed {
            return;
        }
    }
}

#[test]
fn creation_converges_after_a_crash_at_any_action() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
        Shape::Together,
    ] {
        crash_at_each_action(shape, &Value::Null, &json!({"members": 3}), |world, at| {
            assert_eq!(
                world.records(),
                "0:joined 1:joined 2:joined",
                "{shape:?} after {at}"
            );
        });
    }
}

#[test]
fn scale_up_converges_after_a_crash_at_any_action() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        crash_at_each_action(
            shape,
            &json!({"members": 1}),
            &json!({"members": 3}),
            |world, at| {
                assert_eq!(
                    world.records(),
                    "0:joined 1:joined 2:joined",
                    "{shape:?} after {at}"
                );
            },
        );
    }
}

#[test]
fn scale_down_converges_after_a_crash_at_any_action() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        for policy in ["Retain", "Delete"] {
            let first = json!({"members": 3, "deletionPolicy": policy});
            crash_at_each_action(shape, &first, &json!({"members": 1}), |world, at| {
                assert_eq!(world.records(), "0:joined", "{shape:?} after {at}");
                let claims = world.objects.claims.len() / world.image.manifest.volumes.len();
                assert_eq!(
                    claims,
                    if policy == "Retain" { 3 } else { 1 },
                    "{shape:?} after {at}"
                );
            });
        }
    }
}

#[test]
fn rolling_restart_converges_after_a_crash_at_any_action() {
    for shape in [Shape::Quorum, Shape::Agent] {
        crash_at_each_action(
            shape,
            &json!({"members": 3}),
            &json!({"config": {"max-connections": 99}}),
            |world, at| {
                let restarts = world
                    .delivered
                    .iter()
                    .filter(|operation| operation.contains(" restart/"))
                    .count();
                assert_eq!(restarts, 3, "{shape:?} after {at}");
            },
        );
    }
}

#[test]
fn update_converges_after_a_crash_at_any_action() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        let change =
            json!({"resources": {"limits": {"memory": "1Gi"}}, "config": {"max-connections": 99}});
        crash_at_each_action(shape, &json!({"members": 3}), &change, |world, at| {
            let revisions = world.members().into_iter().map(|member| member.revision);
            assert_eq!(
                revisions.collect::<Vec<_>>(),
                [2; 3],
                "{shape:?} after {at}"
            );
        });
    }
}

#[test]
fn recorded_restart_waits_if_another_member_was_lost_since() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        for change in [
            json!({"config": {"max-connections": 99}}),
            json!({"resources": {"limits": {"memory": "1Gi"}}}),
        ] {
            let mut world = World::ready(shape, json!({"members": 3}));
            world.edit(change.clone());
            world.until("the first member is selected", |world| {
                let status = world.database.status.as_ref().unwrap();
                !status.groups[0].changes.is_empty()
            });
            let is_up = |name: &&str| world.is_up(name);
            let all = ["orders-0", "orders-1", "orders-2"];
            assert_eq!(all.iter().filter(|it| is_up(it)).count(), 3);
            // The operator crashes before the restart, and another member's node fails at the same
            // time.
            world.restart_operator();
            world.remove_pod("orders-2");
            world.unschedulable.insert("orders-2".into());
            (0..20).for_each(|_| drop(world.step()));
            let is_up = |name: &&&str| world.is_up(name);
            let up = all.iter().filter(is_up).count();
            assert_eq!(up, 2, "{shape:?} {change}: {:?}", world.written);
            assert!(!world.delivered.iter().any(|it| it.contains(" restart/")));
            world.unschedulable.clear();
            world.settle();
            assert!(world.condition("Ready").starts_with("True"));
            let settled = "False Settled: no changes are pending";
            assert_eq!(world.condition("Progressing"), settled);
        }
    }
}

#[test]
fn deletion_converges_after_a_crash_at_any_action() {
    let ready = World::ready(
        Shape::Leaderless,
        json!({"members": 3, "deletionPolicy": "Delete"}),
    );
    for at in 0..25 {
        let mut world = ready.clone();
        world.delete_database();
        let mut acts = 0;
        for _ in 0..12 {
            let before = world.acts();
            world.pass(Fault {
                crash_after: (acts < at).then(|| at - acts),
                ..Fault::default()
            });
            acts += world.acts() - before;
            world.tick();
        }
        assert!(world.collect_garbage(), "after {at}");
        assert!(
            world.objects.claims.is_empty() && world.objects.secret.is_none(),
            "after {at}"
        );
    }
}
