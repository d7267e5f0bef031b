//! Pods that do not do what they should: each is told with its remedy, and holds up nobody else.

use backlot_api::Reason;
use backlot_core::database::reconcile;
use backlot_core::lifecycle::validate;
use backlot_core::planning::plan::{stuck, working};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::world::{Shape, World};

/// The stored pod of a member, to be changed as JSON.
fn change_pod(world: &mut World, name: &str, change: impl FnOnce(&mut Value)) {
    let mut pods = world.objects.pods.iter_mut();
    let pod = pods.find(|pod| pod.name_any() == name).unwrap();
    let mut value = serde_json::to_value(&*pod).unwrap();
    change(&mut value);
    *pod = serde_json::from_value(value).unwrap();
}

#[test]
fn a_pod_that_does_not_end_is_told_with_its_node_and_the_remedy() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    change_pod(&mut world, "orders-1", |pod| {
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T01:00:00Z");
        pod["spec"]["nodeName"] = json!("worker-2");
    });
    let mut snapshot = world.snapshot();
    let mut told = |now: &str| {
        snapshot.now = now.parse().unwrap();
        let plan = reconcile::plan(&snapshot, &validate::validate(&snapshot));
        plan.activities.into_iter().next().unwrap()
    };
    assert_eq!(
        told("2026-01-01T01:00:30Z"),
        working(Reason::PodTerminating, "pod orders-1 is terminating")
    );
    assert_eq!(
        told("2026-01-01T01:05:00Z"),
        stuck(
            Reason::PodTerminating,
            "pod orders-1 should have ended by now: node worker-2 does not answer, or cannot stop \
             it. If that machine is lost for good, make sure that it is off and stays off; then \
             delete its Node object, or taint it node.kubernetes.io/out-of-service"
        )
    );
}

#[test]
fn a_pod_that_no_node_takes_is_told_with_its_storage_class() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    let unschedulable = json!([{
        "type": "PodScheduled", "status": "False", "reason": "Unschedulable",
        "message": "pod has unbound immediate PersistentVolumeClaims",
    }]);
    change_pod(&mut world, "orders-1", |pod| {
        pod["status"]["conditions"] = unschedulable;
    });
    let mut claims = world.objects.claims.iter_mut();
    let claim = claims.find(|claim| claim.name_any() == "orders-1").unwrap();
    let spec = claim.spec.as_mut().unwrap();
    (spec.volume_name, spec.storage_class_name) = (None, Some("fsat".into()));
    let plan = world.plan();
    assert_eq!(
        plan.activities[0].message,
        "pod orders-1: pod has unbound immediate PersistentVolumeClaims. Claim orders-1 has no \
         volume yet: does StorageClass `fsat` exist, and can it give one? See kubectl describe pvc \
         orders-1"
    );
    // A new one still finds its volume and a node.
    let now = world.snapshot().now;
    change_pod(&mut world, "orders-1", |pod| {
        pod["metadata"]["creationTimestamp"] = json!(now.to_string());
    });
    assert_eq!(world.plan().activities, []);
}

#[test]
fn a_pod_that_lost_its_label_is_told_with_the_command_that_puts_it_back() {
    let mut world = World::ready(Shape::Leaderless, json!({"members": 3}));
    let label = backlot_api::labels::COMPONENT;
    change_pod(&mut world, "orders-1", |pod| {
        pod["metadata"]["labels"][label] = json!("shop");
    });
    let plan = world.plan();
    assert_eq!((plan.writes.len(), plan.activities.len()), (0, 1));
    assert_eq!(plan.activities[0].reason, Reason::PodRelabelled);
    let command = format!("kubectl label pod orders-1 --overwrite {label}=data");
    assert!(plan.activities[0].message.ends_with(&command));
}

#[test]
fn a_member_that_no_node_takes_does_not_hold_up_the_drain_of_another() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 5}));
    let least = |world: &World| {
        let budget = serde_json::to_value(&world.objects.budgets[0].spec).unwrap();
        budget["minAvailable"].clone()
    };
    // A majority stays in any case.
    for (homeless, left) in [("", 4), ("orders-1", 3), ("orders-2", 3)] {
        if !homeless.is_empty() {
            change_pod(&mut world, homeless, |pod| {
                pod["status"]["conditions"] = json!([
                    {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
                ]);
            });
        }
        world.step();
        assert_eq!(least(&world), json!(left), "{homeless}");
    }
}
