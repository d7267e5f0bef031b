//! Name conflicts with objects that users created, and objects that users deleted.

use backlot_api::labels;
use backlot_standard::manifest::Elections;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use serde_json::json;

use crate::faults::{pod_uids, three_members};
use crate::world::{self, NAME, NAMESPACE, World, from};

#[tokio::test(start_paused = true)]
async fn a_pod_of_the_same_name_that_is_not_ours_is_left_alone() {
    let mut world = World::new(Elections::Engine);
    let foreign: Pod = from(json!({
        "metadata": {"name": "orders-1", "namespace": NAMESPACE},
        "spec": {"containers": [{"name": "shop", "image": "registry.example/shop:1"}]},
    }));
    let foreign = world.server.create(&foreign).unwrap();
    world
        .server
        .create(&world::database(NAME, json!({"members": 3})))
        .unwrap();
    world.steps(30).await;
    assert_eq!(
        world
            .server
            .get::<Pod>(NAMESPACE, "orders-1")
            .unwrap()
            .uid(),
        foreign.uid()
    );
    let errors: Vec<_> = world
        .errors
        .iter()
        .map(|(_, error)| error.as_str())
        .collect();
    assert!(
        errors
            .iter()
            .any(|error| error.contains("orders-1 exists and does not belong")),
        "{errors:?}"
    );
    assert_eq!(
        world.members.joined(&world.cluster_uid()),
        ["orders-0".to_owned(), "orders-2".to_owned()].into()
    );
    let touched = world
        .connection
        .writes()
        .into_iter()
        .filter(|write| write.changed);
    assert!(
        !touched
            .map(|write| write.path)
            .any(|path| path.ends_with("/pods/orders-1"))
    );
    world
        .server
        .delete::<Pod>(NAMESPACE, "orders-1", Some(0))
        .unwrap();
    world.settle().await;
    world.assert_ready();
}

#[tokio::test(start_paused = true)]
async fn a_name_conflict_is_reported_in_the_condition() {
    let mut world = World::new(Elections::Engine);
    let foreign: Pod = from(json!({
        "metadata": {"name": "orders-1", "namespace": NAMESPACE},
        "spec": {"containers": [{"name": "shop", "image": "registry.example/shop:1"}]},
    }));
    world.server.create(&foreign).unwrap();
    world
        .server
        .create(&world::database(NAME, json!({"members": 3})))
        .unwrap();
    world.steps(30).await;
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(
        (degraded.0.as_str(), degraded.1.as_str()),
        ("True", "NameConflict"),
        "{degraded:?}"
    );
    assert!(degraded.2.contains("orders-1"), "{degraded:?}");
}

#[tokio::test(start_paused = true)]
async fn a_users_service_of_our_name_is_not_overwritten() {
    let mut world = World::new(Elections::Engine);
    let foreign: Service = from(json!({
        "metadata": {"name": NAME, "namespace": NAMESPACE},
        "spec": {"selector": {"app": "shop"}, "ports": [{"port": 80}]},
    }));
    let before = world.server.create(&foreign).unwrap();
    world
        .server
        .create(&world::database(NAME, json!({"members": 3})))
        .unwrap();
    world.steps(30).await;
    let after: Service = world.server.get(NAMESPACE, NAME).unwrap();
    assert_eq!((after.uid(), &after.spec), (before.uid(), &before.spec));
    assert!(!after.labels().contains_key(labels::MANAGED_BY));
    let errors: Vec<_> = world
        .errors
        .iter()
        .map(|(_, error)| error.as_str())
        .collect();
    assert!(
        errors
            .iter()
            .any(|error| error.contains("Service orders exists")),
        "{errors:?}"
    );
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(
        (degraded.0.as_str(), degraded.1.as_str()),
        ("True", "NameConflict"),
        "{degraded:?}"
    );
    assert_eq!(
        world.members.joined(&world.cluster_uid()).len(),
        3,
        "members still join"
    );
    // The Service would route clients to another application.
    assert_eq!(world.condition(NAME, "Ready").0, "False");
    let binding = |world: &World| world.server.get::<Secret>(NAMESPACE, "orders-binding");
    assert!(binding(&world).is_none());
    world
        .server
        .delete::<Service>(NAMESPACE, NAME, None)
        .unwrap();
    world.settle().await;
    assert!(binding(&world).is_some());
}

/// Adds a user's EndpointSlice to the write Service, and checks that it is reported.
async fn add_foreign_slice(world: &mut World) {
    let slice: EndpointSlice = from(json!({
        "metadata": {"name": "legacy", "namespace": NAMESPACE, "labels": {labels::SERVICE_NAME: NAME}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["192.0.2.1"]}],
    }));
    world.server.create(&slice).unwrap();
    world.steps(30).await;
    let (_, reason, message) = world.condition(NAME, "Ready");
    assert_eq!(reason, "ForeignEndpoints", "{message}");
    assert!(message.contains("EndpointSlice legacy"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn a_foreign_endpoint_slice_is_reported_and_prevents_a_new_service() {
    let mut world = World::new(Elections::Engine);
    let database = world::database(NAME, json!({"members": 3}));
    world.server.create(&database).unwrap();
    world.watch();
    for service_exists in [false, true] {
        add_foreign_slice(&mut world).await;
        let service = world.server.get::<Service>(NAMESPACE, NAME);
        assert_eq!(service.is_some(), service_exists);
        (world.server)
            .delete::<EndpointSlice>(NAMESPACE, "legacy", None)
            .unwrap();
        world.settle().await;
        world.assert_ready();
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_secret_is_restored_and_never_regenerated() {
    let mut world = three_members(json!({})).await;
    let pods = pod_uids(&world);
    let secret: Secret = world.server.get(NAMESPACE, "orders-cluster").unwrap();
    let delete = |world: &World| {
        world
            .server
            .delete::<Secret>(NAMESPACE, "orders-cluster", None)
            .unwrap();
    };
    delete(&world);
    world.settle().await;
    let restored: Secret = world.server.get(NAMESPACE, "orders-cluster").unwrap();
    assert_eq!(restored.data, secret.data);
    // An operator that never cached the Secret cannot restore it.
    delete(&world);
    world.restart_operator();
    world.steps(20).await;
    assert!(
        world
            .server
            .get::<Secret>(NAMESPACE, "orders-cluster")
            .is_none()
    );
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(degraded.1, "SecretMissing", "{degraded:?}");
    assert_eq!(pod_uids(&world), pods, "members keep running");
}
