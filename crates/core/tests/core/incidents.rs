//! Incident scenarios. Each test covers one way to lose data or get stuck.

use backlot_api::database::DatabaseStatus;
use backlot_api::labels;
use backlot_core::database::{reconcile, status};
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::{Observed, Snapshot};
use backlot_standard::operation::{OperationAction, OperationState};
use backlot_standard::result::Exit;
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use kube::ResourceExt;
use serde_json::json;

use crate::world::{Engine, Fault, Shape, Volume, World};

fn image_of(world: &World, name: &str) -> String {
    let pod = world.objects.pod(name).unwrap();
    let containers = &pod.spec.as_ref().unwrap().containers;
    containers[0].image.clone().unwrap()
}

fn publish_newer_image(world: &mut World) {
    let mut image = world.image.clone();
    image.pinned = "registry.example/acme@sha256:24".into();
    image.manifest.version = "1.2.4".into();
    world.publish(image);
}

fn steps(world: &mut World, count: usize) {
    for _ in 0..count {
        world.step();
    }
}

fn reconciled(snapshot: &Snapshot) -> DatabaseStatus {
    let validation = validate::validate(snapshot);
    let plan = reconcile::plan(snapshot, &validation);
    status::status(snapshot, &validation, &plan)
}

#[test]
fn an_image_that_keeps_one_member_down_does_not_reach_a_drained_one() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    publish_newer_image(&mut world);
    world.unschedulable.insert("orders-1".into());
    world.settle_with_obstacles();
    world.remove_pod("orders-2");
    world.unschedulable.insert("orders-2".into());
    steps(&mut world, 3);
    world.unschedulable.remove("orders-2");
    world.settle_with_obstacles();
    assert!(image_of(&world, "orders-2").ends_with(":00"));
    assert!(world.condition("Available").starts_with("True"));
}

#[test]
fn an_image_that_keeps_one_member_down_does_not_reach_a_crashed_one() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    publish_newer_image(&mut world);
    world.unschedulable.insert("orders-1".into());
    world.settle_with_obstacles();
    world.agents.get_mut("orders-2").unwrap().phase = EnginePhase::Crashed;
    steps(&mut world, 2);
    world.settle_with_obstacles();
    assert!(image_of(&world, "orders-2").ends_with(":00"));
}

#[test]
fn a_crashed_member_whose_claim_was_deleted_keeps_its_pod_and_data() {
    let spec = json!({"members": 1, "resources": {"limits": {"memory": "512Mi"}}});
    let mut world = World::ready(Shape::Agent, spec);
    let now = world.database.metadata.creation_timestamp.clone();
    world.objects.claims[0].metadata.deletion_timestamp = now;
    world.agents.get_mut("orders-0").unwrap().phase = EnginePhase::Crashed;
    world.step();
    world.edit(json!({"resources": {"limits": {"memory": "1Gi"}}}));
    steps(&mut world, 5);
    assert!(world.objects.claim("orders-0").is_some());
}

#[test]
fn members_are_routed_again_after_their_volumes_are_rolled_back() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    for slice in &mut world.objects.slices {
        let annotations = slice.metadata.annotations.as_mut().unwrap();
        annotations.insert(labels::ROUTE_EPOCH.into(), "0.90".into());
    }
    for name in ["orders-0", "orders-1", "orders-2"] {
        world.remove_pod(name);
    }
    steps(&mut world, 30);
    let slices = &world.objects.slices;
    let slice = slices.iter().find(|slice| slice.name_any() == "orders");
    let endpoint = slice.unwrap().endpoints.first().unwrap();
    let status = world.database.status.as_ref().unwrap();
    let leader = world.report(&status.leader.clone().unwrap());
    assert_eq!(endpoint.addresses, [leader.address]);
}

#[test]
fn availability_is_unknown_if_members_are_not_observed() {
    let world = World::ready(Shape::Quorum, json!({"members": 3}));
    let mut snapshot = world.snapshot();
    let secret = snapshot.objects.secret.as_mut().unwrap();
    let labels = secret.labels_mut();
    labels.insert(labels::CLUSTER_UID.into(), "another".into());
    snapshot.objects.pods.clear();
    snapshot.agents.clear();
    let status = reconciled(&snapshot);
    let mut conditions = status.conditions.iter();
    let available = conditions.find(|known| known.type_ == "Available");
    assert_eq!(available.unwrap().status, "Unknown");
    assert_eq!((status.ready_members, status.leader), (None, None));

    let spec = json!({"members": 3, "deletionPolicy": "Delete"});
    let mut world = World::ready(Shape::Quorum, spec);
    world.delete_database();
    world.until("no pods", |world| world.objects.pods.is_empty());
    assert!(world.condition("Available").starts_with("Unknown"));
}

#[test]
fn scale_down_does_not_discard_unexpected_data() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.recreate(json!({"members": 3, "deletionPolicy": "Delete"}));
    let secret = world.objects.secret.as_mut().unwrap();
    secret.annotations_mut().remove(labels::BOOTSTRAPPED);
    world.remove_claim("orders-0");
    world.remove_claim("orders-1");
    world.settle_with_obstacles();
    assert!(world.condition("Degraded").contains("UnexpectedData"));
    world.edit(json!({"members": 2}));
    world.settle_with_obstacles();
    // A new engine cluster knows nothing of the old one.
    world.engine = Engine::default();
    world.remove_pod("orders-2");
    steps(&mut world, 60);
    assert!(world.engine.bootstraps.is_empty());
    assert!(world.objects.claim("orders-2").is_some());
}

#[test]
fn no_leader_is_assigned_while_the_old_leader_may_accept_writes() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"members": 2}));
    let mut snapshot = world.snapshot();
    let claims = &mut snapshot.objects.claims;
    claims.retain(|claim| claim.name_any() != "orders-0");
    let silent = Observed::Unknown("partition".into());
    snapshot.agents.insert("orders-0".into(), silent);
    for _ in 0..4 {
        snapshot.database.status = Some(reconciled(&snapshot));
    }
    let leader = |snapshot: &Snapshot| {
        let status = snapshot.database.status.as_ref().unwrap();
        status.groups[0].leader.clone()
    };
    assert_eq!(leader(&snapshot), None);
    let pods = &mut snapshot.objects.pods;
    pods.retain(|pod| pod.name_any() != "orders-0");
    snapshot.agents.remove("orders-0");
    for _ in 0..2 {
        snapshot.database.status = Some(reconciled(&snapshot));
    }
    assert_eq!(leader(&snapshot).as_deref(), Some("orders-1"));
}

#[test]
fn newer_term_takes_precedence_over_higher_offset() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.recreate(json!({"members": 3}));
    world.until("a leader is to be named", |world| {
        let mut groups = world.database.status.iter().flat_map(|known| &known.groups);
        let names = ["orders-0", "orders-1", "orders-2"];
        groups.any(|group| group.leader.is_none()) && names.iter().all(|name| world.is_up(name))
    });
    let mut snapshot = world.snapshot();
    for (name, offset, term) in [
        ("orders-0", 500, 1),
        ("orders-1", 300, 2),
        ("orders-2", 300, 2),
    ] {
        let Some(Observed::Known(status)) = snapshot.agents.get_mut(name) else {
            panic!("{name} has no status");
        };
        let role = status.role.as_mut().unwrap();
        role.writable = false;
        role.term = Some(term);
        let position = json!({"offset": offset, "history": term.to_string()});
        role.position = serde_json::from_value(position).unwrap();
    }
    let status = reconciled(&snapshot);
    assert_eq!(status.groups[0].leader.as_deref(), Some("orders-1"));
}

#[test]
fn reused_member_name_is_removed_again() {
    // This image removes members only with `forget` and cannot list its members.
    let mut image = Shape::Quorum.image();
    for verb in [Verb::Membership, Verb::Leave, Verb::CanDisrupt] {
        image.verbs.remove(&verb);
    }
    let mut world = World::of(image, json!({"members": 1, "deletionPolicy": "Delete"}));
    world.settle();
    for _ in 0..2 {
        world.edit(json!({"members": 3}));
        world.until("it joins", |world| {
            world.engine.members.contains("orders-2")
        });
        world.edit(json!({"members": 1}));
        steps(&mut world, 60);
        assert_eq!(world.engine.members.len(), 1, "{:?}", world.engine.members);
    }
}

fn gets_better_image_when_it_fails(verb: Verb) {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    let run = |world: &mut World| {
        for _ in 0..40 {
            world.pass(Fault::default());
            let journals = world.volumes.values_mut().map(|volume| &mut volume.journal);
            for (request, report) in journals.flatten() {
                if request.act == OperationAction::Verb(verb) {
                    report.state = OperationState::Failed;
                    report.exit = Some(Exit::Failed);
                }
            }
            world.tick();
        }
    };
    run(&mut world);
    publish_newer_image(&mut world);
    run(&mut world);
    let mut names = world.objects.pods.iter().map(ResourceExt::name_any);
    assert!(names.any(|name| image_of(&world, &name).ends_with(":24")));
}

#[test]
fn fixed_image_reaches_a_member_that_cannot_bootstrap() {
    gets_better_image_when_it_fails(Verb::Found);
}

#[test]
fn fixed_image_reaches_a_member_that_cannot_join() {
    gets_better_image_when_it_fails(Verb::Join);
}

#[test]
fn member_with_a_wiped_disk_can_be_replaced() {
    for shape in [Shape::Agent, Shape::Quorum, Shape::Leaderless] {
        for lost in ["orders-0", "orders-1", "orders-2"] {
            let mut world = World::ready(shape, json!({"members": 3}));
            world.remove_pod(lost);
            *world.volume(lost) = Volume::default();
            world.settle_with_obstacles();
            let fewer = if shape == Shape::Quorum { 1 } else { 2 };
            world.edit(json!({"members": fewer}));
            steps(&mut world, 60);
            world.edit(json!({"members": 3}));
            steps(&mut world, 60);
            let ready = world.condition("Ready");
            assert!(ready.starts_with("True"), "{shape:?} {lost}: {ready}");
        }
    }
}

#[test]
fn replicas_are_adopted_although_one_member_never_started() {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    world.unschedulable.insert("orders-2".into());
    steps(&mut world, 40);
    world.recreate(json!({"members": 3}));
    world.remove_claim("orders-0");
    steps(&mut world, 60);
    // The operator cannot know that `orders-2` never ran, so the user must delete its claim.
    assert!(
        world
            .condition("Progressing")
            .contains("waiting for orders-2 to respond")
    );
    world.remove_claim("orders-2");
    world.unschedulable.clear();
    steps(&mut world, 60);
    let available = world.condition("Available");
    assert!(available.starts_with("True"), "{available}");
}

#[test]
fn a_member_that_joined_an_earlier_database_is_not_dropped_before_it_has_left() {
    let mut world = World::new(Shape::Leaderless, json!({"members": 3}));
    world.until("the engine lists three members", |world| {
        world.engine.members.len() == 3
    });
    world.recreate(json!({"members": 3}));
    steps(&mut world, 2);
    // No pod of the new Database is running yet.
    world.edit(json!({"members": 2}));
    world.settle();
    assert_eq!(world.engine.members.len(), 2, "{:?}", world.engine.members);
}
