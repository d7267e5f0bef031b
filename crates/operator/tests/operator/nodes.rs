//! Pods that cannot start, cannot terminate, or are lost with their node.

use backlot_api::DatabaseImage;
use backlot_api::database::MemberRecord;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;

use crate::faults::{changes, pod_uids, three_members};
use crate::world::{NAME, NAMESPACE, World, from};

/// Name of the node of `orders-1`, and that member's image.
fn node_and_image(world: &World) -> (String, String) {
    let pod: Pod = world.server.get(NAMESPACE, "orders-1").unwrap();
    let mut spec = pod.spec.unwrap();
    let image = spec.containers.remove(0).image;
    (spec.node_name.unwrap(), image.unwrap())
}

fn assert_ready_with_data(world: &World) {
    world.assert_ready();
    let records = world.members.read(NAMESPACE, "orders-1");
    assert_eq!(records.get("before").map(String::as_str), Some("1"));
}

#[tokio::test(start_paused = true)]
async fn an_image_pull_failure_is_reported_and_other_members_serve() {
    let mut world = three_members(json!({})).await;
    let (_, image) = node_and_image(&world);
    let message =
        format!("pod orders-1 is not starting: ImagePullBackOff: image {image} cannot be pulled");
    world.cluster.faults.unpullable.insert(image);
    world
        .server
        .delete::<Pod>(NAMESPACE, "orders-1", Some(0))
        .unwrap();
    world.steps(10).await;
    let expected = ("True".to_owned(), "PodNotStarting".to_owned(), message);
    assert_eq!(world.condition(NAME, "Degraded"), expected);
    assert_eq!(world.condition(NAME, "Available").0, "True");
    let written = world.members.write(&world.cluster_uid(), "meanwhile", "1");
    assert_eq!(written, Ok(()));
    world.cluster.faults.unpullable.clear();
    world.settle().await;
    assert_ready_with_data(&world);
}

#[tokio::test(start_paused = true)]
async fn a_pod_stuck_in_terminating_is_reported_and_not_duplicated() {
    let mut world = three_members(json!({})).await;
    let (pods, (node, _)) = (pod_uids(&world), node_and_image(&world));
    let trouble = &mut world.cluster.faults;
    trouble.unstoppable.insert("orders-1".to_owned());
    world
        .server
        .delete::<Pod>(NAMESPACE, "orders-1", None)
        .unwrap();
    world.steps(10).await;
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(degraded.1, "PodTerminating", "{degraded:?}");
    let message = format!("pod orders-1 is stuck terminating: node {node} ");
    assert!(degraded.2.starts_with(&message), "{degraded:?}");
    assert_eq!(
        pod_uids(&world),
        pods,
        "no pod is duplicated or force-deleted"
    );
    world.cluster.faults.unstoppable.clear();
    world.settle().await;
    assert_ready_with_data(&world);
    assert_ne!(pod_uids(&world), pods);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_registered_again_in_time_costs_no_member() {
    let mut world = three_members(json!({})).await;
    // If every member holds all data, a lost member is replaced automatically.
    let image = world.server.list::<DatabaseImage>("").remove(0);
    let copy = |image: &mut DatabaseImage| image.spec.verbs.retain(|verb| verb != "rebalance");
    world.server.edit("", &image.name_any(), copy).unwrap();
    let (node, _) = node_and_image(&world);
    let records = |world: &World| -> Vec<MemberRecord> {
        let groups = world.database().status.unwrap().groups.into_iter();
        groups.flat_map(|group| group.members).collect()
    };
    let before = records(&world);
    let lose = |world: &mut World| {
        world.cluster.lose_node(&node).unwrap();
        // Kubernetes removes the pods of a node that it does not know.
        let pods = &world.server;
        pods.delete::<Pod>(NAMESPACE, "orders-1", Some(0)).unwrap();
    };
    // Each outage lasts 200 seconds of the 300-second timeout. Outages must not accumulate.
    for _ in 0..3 {
        lose(&mut world);
        world.steps(2).await;
        world.cluster.add_node(&node, "b").unwrap();
        world.cluster.restore_node(&node).unwrap();
        world.settle().await;
        assert_ready_with_data(&world);
        assert_eq!(records(&world), before);
    }
    lose(&mut world);
    world.steps(20).await;
    world.assert_ready();
    assert_ne!(records(&world), before, "the member is replaced");
}

#[tokio::test(start_paused = true)]
async fn no_member_restarts_while_another_pod_is_terminating() {
    let mut world = three_members(json!({})).await;
    let trouble = &mut world.cluster.faults;
    trouble.unstoppable.insert("orders-1".to_owned());
    let pods = &world.server;
    pods.delete::<Pod>(NAMESPACE, "orders-1", None).unwrap();
    world.edit(|database| {
        let size = ("cacheSize".into(), from(json!("2Mi")));
        database.spec.config.extend([size]);
    });
    world.steps(10).await;
    for other in ["orders-0", "orders-2"] {
        assert_eq!(world.members.count(other, "restart"), 0, "{other}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_on_an_unreachable_node_is_not_duplicated() {
    let mut world = three_members(json!({})).await;
    let pod: Pod = world.server.get(NAMESPACE, "orders-1").unwrap();
    let node = pod.spec.as_ref().unwrap().node_name.clone().unwrap();
    world.cluster.fail_node(&node).unwrap();
    world.steps(10).await;
    let marked: Pod = world.server.get(NAMESPACE, "orders-1").unwrap();
    assert_eq!(marked.uid(), pod.uid(), "it is not deleted by force");
    assert!(marked.metadata.deletion_timestamp.is_some());
    assert_eq!(world.server.list::<Pod>(NAMESPACE).len(), 3);
    let but_routes: Vec<_> = changes(&world)
        .into_iter()
        .filter(|(_, path)| !path.contains("/endpointslices/"))
        .collect();
    assert_eq!(but_routes, vec![]);
    assert_eq!(world.condition(NAME, "Degraded").0, "True");
    world.cluster.restore_node(&node).unwrap();
    world.settle().await;
    world.assert_ready();
    assert_eq!(
        world
            .members
            .read(NAMESPACE, "orders-1")
            .get("before")
            .map(String::as_str),
        Some("1")
    );
}
