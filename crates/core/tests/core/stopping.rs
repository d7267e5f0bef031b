//! `spec.stopped` and restart operations.

use backlot_api::DatabaseOperation;
use backlot_core::database::reconcile;
use backlot_core::lifecycle::validate;
use backlot_core::planning::plan::Write;
use serde_json::{Value, json};

use crate::world::{Shape, World, from};

const SHAPES: [Shape; 5] = [
    Shape::Quorum,
    Shape::Agent,
    Shape::Elected,
    Shape::Leaderless,
    Shape::Together,
];

fn run(world: &mut World) {
    (0..60).for_each(|_| drop(world.step()));
}

fn uids<K: kube::Resource>(all: &[K]) -> Vec<Option<String>> {
    all.iter().map(|it| it.meta().uid.clone()).collect()
}

#[test]
fn database_stops_during_a_change_and_resumes_it_when_started() {
    for (shape, steps) in SHAPES
        .into_iter()
        .flat_map(|it| [0, 2, 5, 9].map(|steps| (it, steps)))
    {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.edit(json!({"members": 5}));
        (0..steps).for_each(|_| drop(world.step()));
        world.edit(json!({"stopped": true}));
        let (claims, records) = (uids(&world.objects.claims), world.records());
        run(&mut world);
        assert!(world.condition("Ready").starts_with("False Stopped"));
        assert!(world.condition("Degraded").starts_with("False"));
        assert!(world.objects.pods.is_empty() && world.plan().writes.is_empty());
        assert_eq!(
            (uids(&world.objects.claims), world.records()),
            (claims, records)
        );
        world.edit(json!({"stopped": null}));
        world.settle();
        assert!(
            world.condition("Ready").starts_with("True"),
            "{shape:?} {steps}"
        );
        assert_eq!(world.objects.pods.len(), 5);
    }
}

#[test]
fn rejected_spec_still_stops_the_database_unless_a_claim_is_terminating() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"members": 4, "stopped": true}));
    let deletes = |world: &World| {
        let snapshot = world.snapshot();
        let writes = reconcile::plan(&snapshot, &validate::validate(&snapshot)).writes;
        writes
            .iter()
            .filter(|it| matches!(it, Write::Delete { .. }))
            .count()
    };
    assert_eq!(deletes(&world), 3);
    world.objects.claims[1].metadata.deletion_timestamp = Some(world.snapshot().now.into());
    assert_eq!(deletes(&world), 0);
}

#[test]
fn stopped_database_reports_a_missing_secret_and_restarts_with_its_old_image() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"stopped": true}));
    run(&mut world);
    let secret = world.objects.secret.take();
    world.step();
    assert!(
        world
            .condition("Degraded")
            .starts_with("True SecretMissing")
    );
    world.objects.secret = secret;
    let mut newer = world.image.clone();
    newer.pinned.push('0');
    world.publish(newer);
    world.unschedulable = world.members().into_iter().map(|it| it.name).collect();
    world.edit(json!({"stopped": null}));
    run(&mut world);
    assert!(world.members().iter().all(|member| member.revision == 1));
}

/// Reconciles a `DatabaseOperation` once and returns its conditions.
fn operate(world: &mut World, operation: &mut DatabaseOperation) -> Value {
    world.reconcile_operation(operation, &[]);
    json!(operation.status)["conditions"].clone()
}

fn restart(world: &World) -> DatabaseOperation {
    let metadata = json!({"name": "again", "creationTimestamp": world.snapshot().now});
    from(json!({"metadata": metadata, "spec": {"databaseName": "orders", "restart": {}}}))
}

#[test]
fn a_restart_gives_every_member_one_new_pod_however_long_it_has_to_wait() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 3}));
        let (before, mut operation) = (uids(&world.objects.pods), restart(&world));
        world.unresponsive.insert("orders-1".into(), 100);
        for _ in 0..400 {
            world.step();
            if !operation.is_over() {
                operate(&mut world, &mut operation);
                let is_old = |uid: &Option<String>| before.contains(uid);
                assert!(!operation.is_over() || !uids(&world.objects.pods).iter().any(is_old));
            }
        }
        let after = uids(&world.objects.pods);
        assert_eq!(
            operate(&mut world, &mut operation)[0]["status"],
            "True",
            "{shape:?}"
        );
        world.database.status = None;
        run(&mut world);
        assert_eq!(
            uids(&world.objects.pods),
            after,
            "a lost status must not restart members"
        );
    }
}

#[test]
fn restart_that_cannot_begin_times_out() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"paused": true}));
    let mut operation = restart(&world);
    (0..100).for_each(|_| drop(world.step()));
    world.edit(json!({"paused": false}));
    assert_eq!(operate(&mut world, &mut operation)[1]["type"], "Failed");
    assert_eq!(world.database.status.unwrap().restart_request_time, None);
}
