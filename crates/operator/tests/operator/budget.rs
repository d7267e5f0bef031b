//! Limits on the objects and writes per Database. A settled Database causes no requests.

use std::collections::BTreeMap;

use backlot_standard::manifest::Elections;
use http::Method;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use serde_json::json;

use crate::world::{NAME, NAMESPACE, World, database, invariants};

async fn create_database(elections: Elections) -> World {
    let mut world = World::new(elections);
    // The operator measures the age of a pending pod against the real clock.
    let behind = jiff::Timestamp::now().duration_since(world.server.now());
    world.server.advance(behind);
    world
        .server
        .create(&database(NAME, json!({"members": 3})))
        .unwrap();
    world.settle().await;
    world.assert_ready();
    world
}

#[tokio::test(start_paused = true)]
async fn a_three_member_database_needs_few_objects_and_writes() {
    for elections in [Elections::Engine, Elections::Agent] {
        let world = create_database(elections).await;
        let writes: Vec<_> = world
            .connection
            .writes()
            .into_iter()
            .filter(|write| write.changed)
            .collect();
        let is_status = |path: &str| path.ends_with("/status");
        let mut created: BTreeMap<String, usize> = BTreeMap::new();
        for write in writes.iter().filter(|write| write.method == Method::POST) {
            *created.entry(invariants::target(write).0).or_default() += 1;
        }
        let events = created.remove("events").unwrap_or_default();
        // Kubernetes makes one slice for each Service with a selector.
        let slices: Vec<EndpointSlice> = world.server.list(NAMESPACE);
        let by_kubernetes = slices
            .iter()
            .filter(|slice| slice.name_any().ends_with("-simulated"))
            .count();
        let objects: usize = created.values().sum();
        let others = objects - created["pods"] - created["persistentvolumeclaims"] + by_kubernetes;
        let status = writes.iter().filter(|write| is_status(&write.path)).count();
        let event_writes = writes
            .iter()
            .filter(|write| write.path.contains("/events"))
            .count();
        let policies = writes
            .iter()
            .filter(|write| write.path.contains("/persistentvolumes/"))
            .count();
        let rest = writes.len() - status - event_writes - policies;
        println!(
            "elections {elections:?}: {objects} objects {created:?} and {by_kubernetes} made by \
             Kubernetes; {} writes: {rest} to these objects, {policies} to their volumes, \
             {status} to status, {event_writes} for {events} events; {} requests; {} \
             calls of agents",
            writes.len(),
            world.connection.recorded().len(),
            world.agents.calls(),
        );
        assert_eq!((created["pods"], created["persistentvolumeclaims"]), (3, 3));
        assert!(
            others <= 10,
            "{others} others: {created:?} and {by_kubernetes} by Kubernetes"
        );
        assert_eq!(
            policies, 6,
            "per volume: policy with the first escrow, final escrow"
        );
        // The bootstrap record on the Secret is written for the bootstrap member and for each
        // member that joins. A recreated Database uses it to find the members that hold data.
        let records = created["pods"];
        let routes = 1;
        assert_eq!(
            rest,
            objects + records + routes,
            "writes for {objects} objects"
        );
        // Two of these writes report pods waiting for volumes, and one reports rebalancing.
        assert!(status <= 9, "{status} writes of status");
        assert!(event_writes <= 4, "{event_writes} writes of events");
        let calls = world.agents.calls();
        assert!(calls <= 19, "{calls} views and operations");
    }
}

#[tokio::test(start_paused = true)]
async fn stale_caches_cause_no_duplicate_creates() {
    let mut world = World::new(Elections::Engine);
    let database = database(NAME, json!({"members": 3}));
    world.server.create(&database).unwrap();
    world.has_stale_caches = true;
    for _ in 0..8 {
        world.pass().await;
    }
    let created = world.connection.writes().into_iter();
    let created = created.filter(|write| write.method == Method::POST);
    let (created, refused): (Vec<_>, Vec<_>) = created.partition(|write| write.changed);
    assert!(created.len() > 10, "{created:?}");
    assert_eq!(refused, vec![]);
}

#[tokio::test(start_paused = true)]
async fn a_settled_database_costs_no_request() {
    let mut world = World::with_database(Elections::Engine, json!({"members": 3})).await;
    world.connection.clear_record();
    let calls = world.agents.calls();
    world.steps(20).await;
    assert_eq!(world.connection.recorded(), vec![]);
    assert_eq!(world.agents.calls(), calls);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_operator_finds_nothing_to_write() {
    let mut world = World::with_database(
        Elections::Agent,
        json!({"members": 3, "deletionPolicy": "Delete"}),
    )
    .await;
    let starts = world.members.count("", "start");
    world.restart_operator();
    world.steps(10).await;
    assert_eq!(world.connection.recorded(), vec![]);
    assert_eq!(
        world.members.count("", "start"),
        starts,
        "no engine is restarted"
    );
    assert_eq!(world.agents.calls(), 0, "members hold the view already");
}
