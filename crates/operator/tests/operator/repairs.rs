//! The operator repairs changed or deleted objects without disturbing other members.

use std::time::Duration;

use backlot_kubeio::cache::Key;
use backlot_operator::controllers::database::reconcile::reconcile;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::ResourceExt;
use serde_json::json;

use crate::faults::three_members;
use crate::world::{Listing, NAME, NAMESPACE, World};

#[tokio::test(start_paused = true)]
async fn a_secret_deleted_while_on_standby_is_restored() {
    let mut world = three_members(json!({})).await;
    let secret = |world: &World| world.server.get::<Secret>(NAMESPACE, "orders-cluster");
    let before = secret(&world).unwrap();
    world.restart_operator();
    // Fill the caches without reconciling, as a standby replica does.
    Listing::of(&world.server).fill(&world.operator.caches);
    world
        .server
        .delete::<Secret>(NAMESPACE, "orders-cluster", None)
        .unwrap();
    world.settle().await;
    let after = secret(&world).unwrap();
    assert_eq!(after.data, before.data);
    assert_eq!(after.annotations(), before.annotations());
    world.assert_ready();
}

#[tokio::test(start_paused = true)]
async fn manual_changes_to_ports_and_selectors_are_reverted() {
    let mut world = three_members(json!({})).await;
    let services = |world: &World| {
        let services = world.server.list::<Service>(NAMESPACE).into_iter();
        let specs = services.map(|service| (service.name_any(), service.spec.unwrap()));
        specs.collect::<Vec<_>>()
    };
    let before = services(&world);
    for (name, _) in &before {
        let change = |service: &mut Service| {
            let spec = service.spec.as_mut().unwrap();
            spec.ports.as_mut().unwrap()[0].port = 9;
            if let Some(selector) = &mut spec.selector {
                selector.insert("version".into(), "2".into());
            }
        };
        world.server.edit(NAMESPACE, name, change).unwrap();
    }
    assert_ne!(services(&world), before);
    world.settle().await;
    assert_eq!(services(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_database_is_polled_while_a_member_is_missing() {
    let world = three_members(json!({})).await;
    let key = Key {
        namespace: NAMESPACE.into(),
        name: NAME.into(),
    };
    let requeue_delay = async || {
        Listing::of(&world.server).fill(&world.operator.caches);
        let result = reconcile(&world.operator, &key, world.epoch).await;
        result.unwrap().unwrap()
    };
    assert!(requeue_delay().await > Duration::from_mins(1));
    let pods = &world.server;
    pods.delete::<Pod>(NAMESPACE, "orders-2", None).unwrap();
    // The pod is recreated but never scheduled.
    for _ in 0..4 {
        assert!(requeue_delay().await <= Duration::from_secs(5));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_pod_address_causes_no_view_update() {
    let mut world = three_members(json!({})).await;
    let address = |world: &World| {
        let pod: Pod = world.server.get(NAMESPACE, "orders-1").unwrap();
        pod.status.unwrap().pod_ip
    };
    let (before, calls) = (address(&world), world.agents.calls());
    world
        .server
        .delete::<Pod>(NAMESPACE, "orders-1", Some(0))
        .unwrap();
    world.settle().await;
    world.assert_ready();
    assert_ne!(address(&world), before);
    assert_eq!(world.agents.calls(), calls, "{NAME}");
}
