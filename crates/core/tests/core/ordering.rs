//! Operations that take long: rebuilds and maintenance, their queue, deadlines, cancelling, and request ids.

use backlot_standard::operation::{Act, OperationRequest};
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use serde_json::json;

use crate::world::{Shape, World, from};

fn ready(shape: Shape) -> World {
    World::ready(shape, json!({"members": 3, "deletionPolicy": "Delete"}))
}

#[test]
fn a_healthy_member_is_rebuilt_once_also_the_leader() {
    for shape in [Shape::Quorum, Shape::Elected, Shape::Leaderless] {
        let mut world = ready(shape);
        let mut rebuild = world.order(json!({"rebuild": {"member": "orders-0"}}));
        world.act(&mut rebuild, &[]);
        // Its status is lost.
        rebuild.status = None;
        world.settle_with_crashes(1);
        assert_eq!(
            world.carry_through(&mut rebuild),
            "True Complete: orders-0 was replaced; members are orders-1, orders-2, orders-3"
        );
    }
}

#[test]
fn one_that_is_down_leaves_first_and_keeps_its_claim() {
    let mut world = ready(Shape::Quorum);
    world.agents.get_mut("orders-1").unwrap().phase = EnginePhase::Crashed;
    let mut rebuild = world.order(json!({"rebuild": {"member": "orders-1"}}));
    // Without the others there would be too few.
    world.silent.insert("orders-2".into(), 15);
    world.act(&mut rebuild, &[]);
    (0..10).for_each(|_| drop(world.step()));
    assert_eq!(world.records(), "0:joined 1:joined 2:joined");
    assert!(
        world
            .carry_through(&mut rebuild)
            .starts_with("True Complete")
    );
    assert!(
        world
            .delivered
            .iter()
            .any(|it| it.contains("forget/orders-1"))
    );
    assert_eq!(world.names(), ["orders-0", "orders-2", "orders-3"]);
    assert!(world.objects.claim("orders-1").is_some());
}

#[test]
fn the_only_copy_is_not_rebuilt_from_nothing() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 1}));
    world.agents.get_mut("orders-0").unwrap().phase = EnginePhase::Crashed;
    for (member, said) in [
        ("orders-0", "True Unsupported"),
        ("orders-7", "True MemberNotFound"),
    ] {
        let mut rebuild = world.order(json!({"rebuild": {"member": member}}));
        assert!(world.carry_through(&mut rebuild).starts_with(said));
    }
}

#[test]
fn what_is_cancelled_or_late_begins_nothing_more() {
    let mut world = ready(Shape::Quorum);
    let mut restart = world.order(json!({"restart": {}}));
    world.act(&mut restart, &[]);
    world.until("one has restarted", |world| world.stopped.len() == 1);
    restart.spec.cancel = true;
    assert!(
        world
            .carry_through(&mut restart)
            .starts_with("True Cancelled")
    );
    assert_eq!(
        (world.settle().activities, world.stopped.len()),
        (vec![], 1)
    );
    let mut again = world.order(json!({"restart": {}}));
    world.carry_through(&mut again);
    assert_eq!(world.stopped.len(), 4);

    world.unschedulable.insert("orders-3".into());
    let end = world.snapshot().now + jiff::SignedDuration::from_secs(90);
    let mut rebuild = world.order(json!({"rebuild": {"member": "orders-1"}, "notAfter": end}));
    assert!(
        world
            .carry_through(&mut rebuild)
            .starts_with("True DeadlineExceeded")
    );
    assert_eq!(world.settle().activities, []);
    assert_eq!(world.names(), ["orders-0", "orders-1", "orders-2"]);
}

#[test]
fn an_operation_waits_in_the_queue_for_as_long_as_it_takes() {
    let mut world = ready(Shape::Quorum);
    let mut first = world.order(json!({"rebuild": {"member": "orders-1"}}));
    let mut second = world.order(json!({"restart": {}}));
    world.act(&mut first, &[&second]);
    world.wait(10);
    let (_, said) = world.act(&mut second, &[&first]);
    assert_eq!(
        said,
        format!(
            "False Queued: waits for databaseoperation/{}",
            first.metadata.name.as_ref().unwrap()
        )
    );
    world.carry_through(&mut first);
    assert!(world.stopped.is_empty());
    assert!(
        world
            .carry_through(&mut second)
            .starts_with("True Complete")
    );
}

#[test]
fn a_request_is_taken_up_once_also_when_its_object_is_made_again() {
    let mut world = ready(Shape::Quorum);
    for (id, restarts) in [("a", 3), ("a", 3), ("b", 6)] {
        let mut restart = world.order(json!({"restart": {}, "requestId": id}));
        assert!(
            world
                .carry_through(&mut restart)
                .starts_with("True Complete")
        );
        world.settle();
        assert_eq!(world.stopped.len(), restarts);
    }
}

#[test]
fn a_task_runs_on_one_member_after_the_other_and_once() {
    for (place, members) in [
        ("every", "orders-1, orders-2, orders-0"),
        ("leader", "orders-0"),
    ] {
        let mut image = Shape::Quorum.image();
        image.verbs.insert(Verb::Maintain);
        image.manifest.maintenance =
            from(json!([{"name": "compact", "description": "", "runsOn": place}]));
        let mut world = World::of(image, json!({"members": 3}));
        world.settle();
        let (mut task, mut said) = (
            world.order(json!({"maintain": {"task": "compact"}})),
            String::new(),
        );
        for round in 0..30 {
            let step;
            (step, said) = world.act(&mut task, &[]);
            assert!(step.requests.len() <= 1);
            // Every second request is lost.
            for request in step.requests.into_iter().filter(|_| round % 2 == 0) {
                let (id, act) = (request.id, Act::Verb(request.verb));
                let asked: OperationRequest = from(
                    json!({"id": id, "operatorEpoch": 1, "viewGeneration": 0, "act": act, "reason": "config"}),
                );
                world.operate(&request.member, &asked);
            }
            world.step();
        }
        assert_eq!(
            said,
            format!("True Complete: compact was done on {members}")
        );
        let calls = world.delivered.iter().filter(|it| it.contains("maintain/"));
        assert_eq!(calls.count(), members.split(',').count());
    }
}

#[test]
fn a_member_that_falls_sick_amid_a_move_can_be_rebuilt() {
    let mut world = ready(Shape::Quorum);
    world.edit(json!({"storage": {"storageClassName": "fast"}}));
    world.until("the successor has joined", |world| {
        world.engine.members.len() == 4
    });
    world.agents.get_mut("orders-2").unwrap().phase = EnginePhase::Crashed;
    let mut rebuild = world.order(json!({"rebuild": {"member": "orders-2"}}));
    assert!(
        world
            .carry_through(&mut rebuild)
            .starts_with("True Complete")
    );
    assert_eq!(world.settle().activities, []);
}

#[test]
fn start_and_completion_times_exclude_the_time_in_the_queue() {
    let mut world = ready(Shape::Quorum);
    let mut first = world.order(json!({"rebuild": {"member": "orders-1"}}));
    let mut second = world.order(json!({"restart": {}}));
    let running = world.act(&mut first, &[&second]).0.status;
    assert_eq!(running.start_time, first.metadata.creation_timestamp);
    assert_eq!(running.completion_time, None);
    world.wait(10);
    assert_eq!(world.act(&mut second, &[&first]).0.status.start_time, None);

    world.carry_through(&mut first);
    world.carry_through(&mut second);
    let [first, second] = [first, second].map(|it| it.status.unwrap());
    assert_eq!(first.start_time, running.start_time);
    assert!(first.start_time < first.completion_time);
    assert!(first.completion_time <= second.start_time);
    assert!(second.start_time <= second.completion_time);
}
