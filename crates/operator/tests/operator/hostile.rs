//! Malformed or malicious objects must not affect other databases.

use std::collections::BTreeSet;
use std::time::Duration;

use backlot_api::{Database, DatabaseClass, DatabaseImage, labels};
use backlot_operator::Queues;
use backlot_operator::runtime::caches::Caches;
use backlot_standard::manifest::Elections;
use backlot_testkit::api_server::ApiServer;
use backlot_testkit::fault::{Fault, When};
use k8s_openapi::api::core::v1::{
    Namespace, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::faults::three_members;
use crate::world::{NAME, NAMESPACE, World, database, from};

/// Stores an object of one kind, bypassing validation.
type Plant = fn(&ApiServer, Value);

/// The watched kinds under test, each with a minimal object.
fn kinds() -> [(Plant, Value); 11] {
    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "volumeName": "x"}});
    let pod = json!({"spec": {"containers": [{"name": "x", "image": "x"}]}});
    [
        (
            ApiServer::insert_unchecked::<Database>,
            json!({"spec": {"className": "x"}}),
        ),
        (
            ApiServer::insert_unchecked::<DatabaseClass>,
            json!({"spec": {"versions": []}}),
        ),
        (
            ApiServer::insert_unchecked::<DatabaseImage>,
            json!({"spec": {"image": "x", "manifest": {}}}),
        ),
        (ApiServer::insert_unchecked::<Pod>, pod),
        (ApiServer::insert_unchecked::<PersistentVolumeClaim>, claim),
        (
            ApiServer::insert_unchecked::<PersistentVolume>,
            json!({"spec": {}}),
        ),
        (
            ApiServer::insert_unchecked::<Secret>,
            json!({"data": {"ca.key": "eA=="}}),
        ),
        (ApiServer::insert_unchecked::<Service>, json!({"spec": {}})),
        (
            ApiServer::insert_unchecked::<EndpointSlice>,
            json!({"addressType": "IPv4", "endpoints": []}),
        ),
        (
            ApiServer::insert_unchecked::<PodDisruptionBudget>,
            json!({"spec": {}}),
        ),
        (
            ApiServer::insert_unchecked::<NetworkPolicy>,
            json!({"spec": {}}),
        ),
    ]
}

/// JSON that is nested more deeply than a recursive parser allows.
fn deep() -> Value {
    (0..1000).fold(json!({}), |inner, _| json!({"f:a": inner}))
}

/// Returns objects that carry a Database's labels but were not created by the operator. They range
/// from valid to unparsable.
fn intruders(name: &str, cluster: &str, body: &Value) -> Vec<Value> {
    let changes: [fn(&mut Value); 7] = [
        |_| {},
        |it| it["metadata"]["managedFields"] = json!([{"manager": "m", "fieldsV1": deep()}]),
        |it| it["metadata"]["generation"] = json!(u64::MAX),
        |it| it["metadata"]["annotations"] = json!({"backlot.dev/x": "x".repeat(250_000)}),
        |it| it["metadata"]["labels"]["app.kubernetes.io/component"] = json!("data"),
        |it| it["spec"] = json!(7),
        |it| it["spec"] = deep(),
    ];
    let intruder = |(number, change): (usize, &fn(&mut Value))| {
        let mut object = body.clone();
        object["metadata"] = json!({
            "namespace": NAMESPACE, "name": format!("{name}-{number}"), "uid": format!("{name}-{number}"),
            "creationTimestamp": "2020-01-01T00:00:00Z",
            "labels": {(labels::MANAGED_BY): "backlot", (labels::DATABASE): NAME,
                (labels::CLUSTER_UID): cluster, (labels::ORDINAL): "0", (labels::SHARD): "0"},
        });
        change(&mut object);
        object
    };
    changes.iter().enumerate().map(intruder).collect()
}

#[tokio::test(start_paused = true)]
async fn no_object_of_a_watched_kind_stops_a_healthy_database() {
    let mut world = three_members(json!({})).await;
    world.watch();
    for (turn, (plant, body)) in kinds().into_iter().enumerate() {
        for (name, cluster) in [("a", &*world.cluster_uid()), ("b", "another")] {
            for object in intruders(name, cluster, &body) {
                plant(&world.server, object);
            }
        }
        world.restart_operator();
        world.edit(|database| {
            let greeting = ("greeting".into(), from(json!(turn.to_string())));
            database.spec.config.extend([greeting]);
        });
        world.steps(10).await;
        world.assert_ready();
        let database = world.database();
        let observed = database.status.unwrap().observed_generation;
        assert_eq!(observed, database.metadata.generation, "{turn}");
        assert_eq!(world.condition(NAME, "Progressing").1, "Settled", "{turn}");
    }
    let next = database("next", json!({"members": 3}));
    world.server.create(&next).unwrap();
    world.steps(30).await;
    assert_eq!(world.condition("next", "Ready").0, "True");
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_database_image_does_not_affect_running_databases() {
    let mut world = three_members(json!({})).await;
    let kept = world.server.list::<DatabaseImage>("").remove(0);
    for (name, engine) in [("a", "fake"), ("a-1-000000000000", "a")] {
        let mut foreign = DatabaseImage::new(name, kept.spec.clone());
        foreign.spec.manifest.engine = engine.to_owned();
        foreign.spec.manifest.version = "1".to_owned();
        foreign.spec.manifest.components.clear();
        world.server.create(&foreign).unwrap();
    }
    let image = world.server.list::<DatabaseImage>("").len();
    assert_eq!(image, 3);
    world.edit(|database| database.spec.members = Some(5));
    world.settle().await;
    world.assert_ready();
    assert_eq!(world.members.joined(&world.cluster_uid()).len(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_foreign_claim_with_a_databases_labels_is_ignored() {
    let mut world = World::new(Elections::Engine);
    let claim: PersistentVolumeClaim = from(json!({
        "metadata": {"name": "orders-0-backup", "namespace": NAMESPACE, "labels": {
            (labels::MANAGED_BY): "backlot", (labels::DATABASE): NAME, (labels::CLUSTER_UID): "another"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    }));
    world.server.create(&claim).unwrap();
    let orders = database(NAME, json!({"members": 3}));
    world.server.create(&orders).unwrap();
    world.settle().await;
    world.assert_ready();
}

#[tokio::test(start_paused = true)]
async fn a_forged_secret_record_does_not_trigger_an_inspection() {
    let mut world = three_members(json!({})).await;
    let record = |world: &World, image: &str| {
        let record = json!({"groups": [], "image": image}).to_string();
        let change = |secret: &mut Secret| {
            let record = (labels::BOOTSTRAPPED.to_owned(), record);
            secret.annotations_mut().extend([record]);
        };
        world
            .server
            .edit(NAMESPACE, "orders-cluster", change)
            .unwrap();
    };
    let lost = |world: &World| {
        let lost = world.operator.lost_images.borrow();
        let images = lost.values().flat_map(|(_, images)| images.clone());
        images.collect::<Vec<_>>()
    };
    record(&world, "evil.example/miner@sha256:1");
    world.pass().await;
    assert_eq!(lost(&world), Vec::<String>::new());
    // An image from the class's repository is trusted.
    record(&world, "registry.example/fake@sha256:1");
    world.pass().await;
    assert_eq!(lost(&world), ["registry.example/fake@sha256:1"]);
    world
        .server
        .delete::<Database>(NAMESPACE, NAME, None)
        .unwrap();
    world.steps(2).await;
    assert_eq!(lost(&world), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn unrelated_deletions_do_not_evict_a_cached_deleted_secret() {
    let mut world = three_members(json!({})).await;
    let secret: Secret = world.server.get(NAMESPACE, "orders-cluster").unwrap();
    let delete = |world: &World, name: &str| {
        let deleted = world.server.delete::<Secret>(NAMESPACE, name, None);
        deleted.unwrap();
    };
    world.watch();
    world.restart_operator();
    world.pass().await;
    delete(&world, "orders-cluster");
    for number in 0..1100 {
        let name = format!("a{number}-cluster");
        let mut other = secret.clone();
        other.metadata.resource_version = None;
        other.metadata.name = Some(name.clone());
        let database = (labels::DATABASE.to_owned(), format!("a{number}"));
        other.labels_mut().extend([database]);
        world.server.create(&other).unwrap();
        delete(&world, &name);
    }
    world.steps(3).await;
    let back: Secret = world.server.get(NAMESPACE, "orders-cluster").unwrap();
    assert_eq!(back.data, secret.data);
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_is_deleted_gives_no_errors() {
    let mut world = three_members(json!({})).await;
    let server = world.server.clone();
    server.delete::<Namespace>("", NAMESPACE, None).unwrap();
    // Kubernetes deletes the objects of a namespace one by one.
    server
        .delete::<Pod>(NAMESPACE, "orders-1", Some(0))
        .unwrap();
    for _ in 0..3 {
        world.pass().await;
        assert_eq!(world.errors, vec![]);
        assert_ne!(world.condition(NAME, "Degraded").1, "WriteRejected");
    }
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_namespace_does_not_block_others() {
    let world = World::new(Elections::Engine);
    let connection = world.server.connect();
    let gone = When::Matching {
        method: None,
        path: "/namespaces/gone/".into(),
        times: u64::MAX,
    };
    connection.inject(gone, Fault::Forbidden);
    let scopes = BTreeSet::from([NAMESPACE.to_owned(), "gone".to_owned()]);
    let caches = Caches::default();
    let (client, queues) = (connection.client(), Queues::new(&caches));
    backlot_operator::start_watches(&client, &scopes, &caches, &queues);
    assert!(!caches.are_ready(&scopes));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(caches.are_ready(&scopes));
    assert!(caches.has_synced(NAMESPACE) && !caches.has_synced("gone"));
    // Restoring the permission takes effect without an operator restart.
    connection.heal();
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert!(caches.has_synced("gone"));
}

#[tokio::test(start_paused = true)]
async fn late_responses_are_used_and_do_not_degrade_the_database() {
    let mut world = World::new(Elections::Engine);
    world.agents.delay_responses(true);
    let orders = database(NAME, json!({"members": 3}));
    world.server.create(&orders).unwrap();
    world.settle().await;
    for members in [5, 1, 3] {
        world.edit(|database| {
            let clients = ("maxClients".into(), from(json!(100 + members)));
            database.spec.config.extend([clients]);
            database.spec.members = Some(members);
        });
        world.step().await;
        assert_eq!(world.condition(NAME, "Progressing").0, "True");
        assert_eq!(world.condition(NAME, "Degraded").0, "False");
        world.settle().await;
        world.assert_ready();
        let joined = world.members.joined(&world.cluster_uid()).len();
        assert_eq!(joined, usize::try_from(members).unwrap());
    }
}
