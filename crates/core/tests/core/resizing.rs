//! In-place CPU and memory resizing. Every pod converges to the spec despite interruptions.

use backlot_standard::changes::Resource;
use serde_json::{Value, json};

use crate::world::{Shape, World};

fn ready(live: &[Resource]) -> World {
    let mut image = Shape::Elected.image();
    image.manifest.resize = live.to_vec();
    let mut world = World::of(
        image,
        json!({"members": 3, "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}}),
    );
    world.settle();
    world
}

fn all_have(world: &mut World, cpu: u64, gib: u64) {
    assert_eq!(world.settle().activities, []);
    let limits: Value = json!({"cpu": format!("{cpu}000m"), "memory": (gib << 30).to_string()});
    for pod in &world.objects.pods {
        assert_eq!(
            json!(pod)["spec"]["containers"][0]["resources"]["limits"],
            limits
        );
    }
}

#[test]
fn only_increases_of_resizable_resources_avoid_a_restart() {
    for (live, cpu, gib, restarts) in [
        (&[Resource::Cpu][..], 2, 1, 0),
        (&[Resource::Cpu], 2, 2, 3),
        (&[Resource::Cpu, Resource::Memory], 2, 2, 0),
        (&[], 2, 1, 3),
    ] {
        let mut world = ready(live);
        world.edit(json!({"resources": {"limits": {"cpu": cpu, "memory": format!("{gib}Gi")}}}));
        world.settle_with_crashes(1);
        all_have(&mut world, cpu, gib);
        assert_eq!(world.stopped.len(), restarts, "{live:?}");
        world.edit(json!({"resources": {"limits": {"cpu": 1, "memory": "1Gi"}}}));
        all_have(&mut world, 1, 1);
        assert_eq!(world.stopped.len(), restarts + 3);
    }
}

#[test]
fn without_room_on_its_node_a_member_gets_a_new_pod() {
    let mut world = ready(&[Resource::Cpu]);
    world.has_room = false;
    world.edit(json!({"resources": {"limits": {"cpu": 2}}}));
    world.settle();
    assert!(world.condition("Progressing").starts_with("True Resizing"));
    world.wait(2);
    all_have(&mut world, 2, 1);
    assert_eq!(world.stopped, ["orders-1", "orders-2", "orders-0"]);
}

#[test]
fn resize_can_be_reverted_at_any_step() {
    for steps in 0..16 {
        let mut world = ready(&[Resource::Cpu]);
        world.edit(json!({"resources": {"limits": {"cpu": 2}}}));
        (0..steps).for_each(|_| drop(world.step()));
        world.edit(json!({"resources": {"limits": {"cpu": 1}}}));
        all_have(&mut world, 1, 1);
    }
}

#[test]
fn postponed_resize_is_applied_later() {
    let mut world = ready(&[Resource::Cpu]);
    world.edit(json!({"resources": {"limits": {"cpu": 2}}}));
    world.pass(crate::world::Fault::default());
    let group = &mut world.database.status.as_mut().unwrap().groups[0];
    (group.changes, group.members[1].revision) = (vec![], group.revision);
    all_have(&mut world, 2, 1);
}

#[test]
fn without_in_place_resize_pods_are_replaced_without_waiting() {
    let mut world = ready(&[Resource::Cpu]);
    world.has_room = false;
    for pod in &mut world.objects.pods {
        let containers = json!([{"name": "engine", "state": {"running": {}}}]);
        pod.status.as_mut().unwrap().container_statuses =
            serde_json::from_value(containers).unwrap();
    }
    world.edit(json!({"resources": {"limits": {"cpu": 2}}}));
    all_have(&mut world, 2, 1);
    assert_eq!(world.stopped, ["orders-1", "orders-2", "orders-0"]);
}

#[test]
fn a_cpu_limit_from_a_limit_range_does_not_prevent_a_resize() {
    let mut image = Shape::Elected.image();
    image.manifest.resize = vec![Resource::Memory];
    let mut world = World::of(
        image,
        json!({"members": 3, "resources": {"limits": {"memory": "1Gi"}}}),
    );
    world.settle();
    for pod in &mut world.objects.pods {
        let limits = json!({"limits": {"cpu": "500m", "memory": "1Gi"}});
        pod.spec.as_mut().unwrap().containers[0].resources =
            serde_json::from_value(limits).unwrap();
    }
    world.edit(json!({"resources": {"limits": {"memory": "2Gi"}}}));
    assert_eq!(world.settle().activities, []);
    assert_eq!(world.stopped, [""; 0]);
}
