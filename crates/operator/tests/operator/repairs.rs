//! What others change or delete around a database is put right, and is news to nobody else.

use std::time::Duration;

use backlot_kubeio::cache::Key;
use backlot_operator::controllers::database::reconcile::reconcile;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::ResourceExt;
use serde_json::json;

use crate::faults::three;
use crate::world::{Listing, NAME, NAMESPACE, World};

#[tokio::test(start_paused = true)]
async fn a_secret_that_was_deleted_before_the_operator_led_is_put_back() {
    let mut world = three(json!({})).await;
    let secret = |world: &World| world.server.get::<Secret>(NAMESPACE, "orders-cluster");
    let before = secret(&world).unwrap();
    world.restart_operator();
    // As a standby, which watches and decides nothing.
    Listing::of(&world.server).fill(&world.operator.caches);
    world
        .server
        .delete::<Secret>(NAMESPACE, "orders-cluster", None)
        .unwrap();
    world.settle().await;
    let after = secret(&world).unwrap();
    assert_eq!(after.data, before.data);
    assert_eq!(after.annotations(), before.annotations());
    world.must_be_ready();
}

#[tokio::test(start_paused = true)]
async fn lists_and_selectors_that_were_changed_by_hand_are_put_right() {
    let mut world = three(json!({})).await;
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
async fn while_a_member_is_missing_somebody_looks_without_news() {
    let world = three(json!({})).await;
    let key = Key {
        namespace: NAMESPACE.into(),
        name: NAME.into(),
    };
    let pause = async || {
        Listing::of(&world.server).fill(&world.operator.caches);
        let again = reconcile(&world.operator, &key, world.epoch).await;
        again.unwrap().unwrap()
    };
    assert!(pause().await > Duration::from_mins(1));
    let pods = &world.server;
    pods.delete::<Pod>(NAMESPACE, "orders-2", None).unwrap();
    // The pod is made again, and no node takes it.
    for _ in 0..4 {
        assert!(pause().await <= Duration::from_secs(5));
    }
}

#[tokio::test(start_paused = true)]
async fn the_new_address_of_a_lost_pod_is_no_news_to_the_others() {
    let mut world = three(json!({})).await;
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
    world.must_be_ready();
    assert_ne!(address(&world), before);
    assert_eq!(world.agents.calls(), calls, "{NAME}");
}
