//! The operator's behavior when agents, volumes or the API server fail, or specs are invalid.

use std::collections::BTreeSet;

use backlot_api::{Database, labels};
use backlot_standard::manifest::Elections;
use backlot_testkit::fault::{Fault, When};
use http::Method;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::world::{self, NAME, NAMESPACE, World, from};

pub fn pod_uids(world: &World) -> BTreeSet<String> {
    world
        .server
        .list::<Pod>(NAMESPACE)
        .iter()
        .filter_map(ResourceExt::uid)
        .collect()
}

/// Method and path of each request that changed an object, excluding status and events.
pub fn changes(world: &World) -> Vec<(Method, String)> {
    let writes = world
        .connection
        .writes()
        .into_iter()
        .filter(|write| write.changed);
    let writes = writes.map(|write| (write.method, write.path));
    writes
        .filter(|(_, path)| !path.ends_with("/status") && !path.contains("/events"))
        .collect()
}

pub async fn three_members(spec: Value) -> World {
    let mut body = json!({"members": 3});
    body.as_object_mut()
        .unwrap()
        .extend(spec.as_object().unwrap().clone());
    let world = World::with_database(Elections::Engine, body).await;
    world.connection.clear_record();
    world
}

#[tokio::test(start_paused = true)]
async fn agents_that_cannot_be_reached_for_long_change_nothing() {
    let mut world = three_members(json!({})).await;
    let pods = pod_uids(&world);
    for name in ["orders-0", "orders-1", "orders-2"] {
        world.members.cut_off(NAMESPACE, name);
    }
    world.steps(40).await;
    assert_eq!(changes(&world), vec![]);
    assert_eq!(pod_uids(&world), pods);
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(degraded.0, "True", "{degraded:?}");
    assert!(degraded.2.contains("orders-0"), "{degraded:?}");
    for name in ["orders-0", "orders-1", "orders-2"] {
        world.members.reconnect(NAMESPACE, name);
    }
    world.settle().await;
    world.assert_ready();
    assert_eq!(pod_uids(&world), pods);
}

#[tokio::test(start_paused = true)]
async fn scaling_in_removes_no_member_while_agents_are_unreachable() {
    let mut world = three_members(json!({})).await;
    for name in ["orders-0", "orders-1", "orders-2"] {
        world.members.cut_off(NAMESPACE, name);
    }
    world.edit(|database| database.spec.members = Some(1));
    world.steps(20).await;
    assert_eq!(world.server.list::<Pod>(NAMESPACE).len(), 3);
    assert_eq!(world.members.joined(&world.cluster_uid()).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn invalid_databases_do_not_block_others() {
    let mut world = World::new(Elections::Engine);
    let invalid = [
        ("a-class", json!({"className": "nowhere"})),
        ("a-version", json!({"version": "99"})),
        ("a-setting", json!({"config": {"noSuchKey": "1"}})),
        ("a-type", json!({"config": {"maxClients": "many"}})),
        (
            "a-size",
            json!({"storage": {"size": "1"}, "members": 9, "resources": {"limits": {"memory": "1"}}}),
        ),
        (
            "a-component",
            json!({"components": [{"name": "nobody", "members": 3}]}),
        ),
    ];
    for (name, spec) in &invalid {
        world
            .server
            .create(&world::database(name, spec.clone()))
            .unwrap();
    }
    let mut secret: Secret = from(json!({
        "metadata": {"name": "a-secret-cluster", "namespace": NAMESPACE, "labels": {
            (labels::MANAGED_BY): "backlot", (labels::DATABASE): "a-secret", (labels::CLASS): "fake", (labels::CLUSTER_UID): "x"}},
        "stringData": {},
    }));
    secret.metadata.annotations =
        Some([(labels::BOOTSTRAPPED.to_owned(), "{not json".to_owned())].into());
    secret.data = Some(
        [
            ("ca.crt", "x"),
            ("operator.crt", "x"),
            ("operator.key", "x"),
        ]
        .map(|(key, value)| (key.to_owned(), k8s_openapi::ByteString(value.into())))
        .into(),
    );
    world.server.create(&secret).unwrap();
    world
        .server
        .create(&world::database("a-secret", json!({"members": 1})))
        .unwrap();
    world
        .server
        .create(&world::database(NAME, json!({"members": 3})))
        .unwrap();
    world.steps(25).await;
    world.assert_ready();
    for name in invalid.iter().map(|(name, _)| *name).chain(["a-secret"]) {
        let degraded = world.condition(name, "Degraded");
        assert_eq!(degraded.0, "True", "{name}: {degraded:?}");
        assert!(degraded.2.len() > 20, "{name}: {degraded:?}");
        assert!(
            world
                .server
                .get::<Pod>(NAMESPACE, &format!("{name}-0"))
                .is_none(),
            "{name}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn revoked_permissions_crash_nothing_and_heal() {
    let mut world = World::new(Elections::Engine);
    world
        .server
        .create(&world::database(NAME, json!({"members": 3})))
        .unwrap();
    let revoke = |method: Option<Method>, path: &str| {
        world.connection.inject(
            When::Matching {
                method,
                path: path.to_owned(),
                times: 1000,
            },
            Fault::Forbidden,
        );
    };
    revoke(None, "/services");
    revoke(Some(Method::POST), "/pods");
    revoke(None, "/events");
    world.steps(5).await;
    assert!(!world.errors.is_empty());
    let ready = world.condition(NAME, "Ready");
    assert_eq!(ready.0, "False", "{ready:?}");
    assert_eq!(
        world.server.list::<PersistentVolumeClaim>(NAMESPACE).len(),
        3,
        "permitted writes continue"
    );
    world.connection.heal();
    world.settle().await;
    world.assert_ready();
}

#[tokio::test(start_paused = true)]
async fn changes_wait_until_the_status_can_be_written() {
    let mut world = three_members(json!({})).await;
    let path = "/databases/orders/status".to_owned();
    world.connection.inject(
        When::Matching {
            method: None,
            path,
            times: 1000,
        },
        Fault::Forbidden,
    );
    world.edit(|database| database.spec.members = Some(5));
    world.steps(10).await;
    assert_eq!(
        world.server.list::<Pod>(NAMESPACE).len(),
        3,
        "nothing is done that cannot be recorded first"
    );
    world.connection.heal();
    world.settle().await;
    world.assert_ready();
    assert_eq!(world.server.list::<Pod>(NAMESPACE).len(), 5);
}

#[tokio::test(start_paused = true)]
async fn an_exhausted_quota_stops_one_member_and_not_the_others() {
    let mut world = World::new(Elections::Engine);
    world
        .server
        .create(&world::database(NAME, json!({"members": 3})))
        .unwrap();
    world
        .server
        .create(&world::database("second", json!({"members": 1})))
        .unwrap();
    // Pods are created by a POST to the collection. Reject one such request in each of three steps.
    world.step().await;
    let path = format!("/namespaces/{NAMESPACE}/pods");
    let quota = || When::Matching {
        method: Some(Method::POST),
        path: path.clone(),
        times: 1,
    };
    for _ in 0..3 {
        world.connection.inject(quota(), Fault::QuotaExceeded);
        world.step().await;
    }
    assert!(
        world
            .server
            .list::<Pod>(NAMESPACE)
            .iter()
            .all(|pod| pod.metadata.deletion_timestamp.is_none())
    );
    world.settle().await;
    world.assert_ready();
    assert_eq!(world.condition("second", "Ready").0, "True");
}

#[tokio::test(start_paused = true)]
async fn a_quickly_recreated_database_is_a_new_cluster() {
    let mut world = three_members(json!({"deletionPolicy": "Delete"})).await;
    let first = world.cluster_uid();
    world
        .server
        .delete::<Database>(NAMESPACE, NAME, None)
        .unwrap();
    let recreated = world::database(NAME, json!({"members": 3, "deletionPolicy": "Delete"}));
    let mut is_created = false;
    for _ in 0..30 {
        if !is_created {
            is_created = world.server.create(&recreated).is_ok();
        }
        world.has_stale_caches = !world.has_stale_caches;
        world.step().await;
    }
    world.has_stale_caches = false;
    world.settle().await;
    assert!(is_created);
    world.assert_ready();
    let second = world.cluster_uid();
    assert_ne!(first, second);
    for pod in world.server.list::<Pod>(NAMESPACE) {
        assert_eq!(pod.labels()[labels::CLUSTER_UID], second);
        assert_eq!(
            world.members.read(NAMESPACE, &pod.name_any()).get("before"),
            None,
            "no data of the first one"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_retaining_database_leaves_volumes_and_secret() {
    let mut world = three_members(json!({"deletionPolicy": "Retain"})).await;
    world
        .server
        .delete::<Database>(NAMESPACE, NAME, None)
        .unwrap();
    world.settle().await;
    assert!(world.server.list::<Pod>(NAMESPACE).is_empty());
    assert!(world.server.list::<Service>(NAMESPACE).is_empty());
    assert_eq!(
        world.server.list::<PersistentVolumeClaim>(NAMESPACE).len(),
        3
    );
    let secrets: Vec<_> = world
        .server
        .list::<Secret>(NAMESPACE)
        .iter()
        .map(ResourceExt::name_any)
        .collect();
    assert_eq!(secrets, ["orders-cluster"]);
    for volume in world.server.list::<PersistentVolume>("") {
        assert_eq!(
            volume
                .spec
                .unwrap()
                .persistent_volume_reclaim_policy
                .as_deref(),
            Some("Retain")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn retained_volumes_of_another_class_are_refused() {
    let mut world = three_members(json!({})).await;
    world
        .server
        .delete::<Database>(NAMESPACE, NAME, None)
        .unwrap();
    world.settle().await;
    world
        .server
        .edit::<Secret>(NAMESPACE, "orders-cluster", |secret| {
            secret
                .labels_mut()
                .insert(labels::CLASS.to_owned(), "other".to_owned());
        })
        .unwrap();
    world
        .server
        .create(&world::database(NAME, json!({"members": 3})))
        .unwrap();
    world.steps(5).await;
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(degraded.1, "RetainedClassMismatch", "{degraded:?}");
    assert!(world.server.list::<Pod>(NAMESPACE).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_refused_edit_touches_nothing_and_reverting_it_recovers() {
    let mut world = three_members(json!({})).await;
    world.edit(|database| {
        drop(
            database
                .spec
                .config
                .insert("noSuchKey".into(), from(json!("1"))),
        );
    });
    world.steps(5).await;
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(
        (degraded.0.as_str(), degraded.1.as_str()),
        ("True", "InvalidSetting"),
        "{degraded:?}"
    );
    assert_eq!(changes(&world), vec![]);
    // Revert the rejected edit.
    world.edit(|database| database.spec.config.clear());
    world.settle().await;
    world.assert_ready();
}

#[tokio::test(start_paused = true)]
async fn an_api_server_outage_of_an_hour_restarts_nothing() {
    let mut world = three_members(json!({})).await;
    let (pods, starts) = (pod_uids(&world), world.members.count("", "start"));
    let all = When::Matching {
        method: None,
        path: "/".to_owned(),
        times: 100_000,
    };
    world.connection.inject(all, Fault::Disconnect);
    world.edit(|database| {
        drop(
            database
                .spec
                .config
                .insert("greeting".into(), from(json!("hi"))),
        );
    });
    world.steps(36).await;
    assert_eq!(
        (pod_uids(&world), world.members.count("", "start")),
        (pods, starts)
    );
    world.connection.heal();
    world.steps(3).await;
    world.assert_ready();
    assert_eq!(world.members.count("", "reconfigure"), 3);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_retained_volume_is_reported_and_other_members_serve() {
    let mut world = three_members(json!({})).await;
    let claim: PersistentVolumeClaim = world.server.get(NAMESPACE, "orders-2").unwrap();
    world
        .server
        .delete::<Database>(NAMESPACE, NAME, None)
        .unwrap();
    world.settle().await;
    world
        .members
        .wipe_volume(&claim.spec.unwrap().volume_name.unwrap());
    // All members come back at the same time.
    world.max_down = 3;
    world
        .server
        .create(&world::database(NAME, json!({"members": 3})))
        .unwrap();
    world.steps(12).await;
    assert_eq!(
        world.members.count("", "found"),
        1,
        "the cluster is not bootstrapped again"
    );
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(degraded.0, "True");
    assert!(degraded.2.contains("orders-2"), "{degraded:?}");
    assert_eq!(world.condition(NAME, "Available").0, "True");
    for name in ["orders-0", "orders-1"] {
        assert_eq!(
            world
                .members
                .read(NAMESPACE, name)
                .get("before")
                .map(String::as_str),
            Some("1")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_volume_does_not_bootstrap_a_second_cluster() {
    let mut world = three_members(json!({})).await;
    let claim: PersistentVolumeClaim = world.server.get(NAMESPACE, "orders-0").unwrap();
    world
        .members
        .wipe_volume(&claim.spec.unwrap().volume_name.unwrap());
    world
        .server
        .delete::<Pod>(NAMESPACE, "orders-0", Some(0))
        .unwrap();
    world.steps(12).await;
    assert_eq!(
        world.members.count("", "found"),
        1,
        "an empty bootstrap member must not create a second cluster"
    );
    let degraded = world.condition(NAME, "Degraded");
    assert!(degraded.2.contains("orders-0"), "{degraded:?}");
    assert_eq!(
        world
            .members
            .read(NAMESPACE, "orders-1")
            .get("before")
            .map(String::as_str),
        Some("1")
    );
}

#[tokio::test(start_paused = true)]
async fn an_operation_that_is_done_and_no_longer_reported_is_not_waited_for() {
    let mut world = World::with_database(
        Elections::Engine,
        json!({"members": 1, "deletionPolicy": "Delete"}),
    )
    .await;
    // Each resize adds a rebalance operation, and a member reports only its recent operations.
    for members in [3, 1].into_iter().cycle().take(12) {
        world.edit(|database| database.spec.members = Some(members));
        world.settle().await;
        world.assert_ready();
        assert_eq!(
            world.condition(NAME, "Progressing").1,
            "Settled",
            "{members}"
        );
    }
}
