//! Quotas of a namespace.

use backlot_api::{Database, DatabaseQuota};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::faults::three;
use crate::world::{NAME, NAMESPACE, World, database, from};

fn limit(world: &World, spec: &Value) {
    let quota: DatabaseQuota =
        from(json!({"metadata": {"name": "team", "namespace": NAMESPACE}, "spec": spec}));
    world.server.apply(&quota).unwrap();
}

#[tokio::test(start_paused = true)]
async fn of_many_that_come_at_once_one_gets_the_last_place_also_by_stale_caches_and_a_new_operator()
{
    let mut world = three(json!({})).await;
    limit(&world, &json!({"members": 4}));
    for name in ["a", "b", "c"] {
        world
            .server
            .create(&database(name, json!({"members": 1})))
            .unwrap();
    }
    world.is_behind = true;
    for _ in 0..2 {
        world.steps(15).await;
        assert_eq!(world.server.list::<Pod>(NAMESPACE).len(), 4);
        assert_eq!(world.condition("c", "Ready").1, "QuotaExceeded");
        world.restart_operator();
    }
    world
        .server
        .delete::<Database>(NAMESPACE, "a", None)
        .unwrap();
    world.steps(30).await;
    assert_eq!(
        ["b", "c"].map(|it| world.condition(it, "Ready").1),
        ["Ready", "QuotaExceeded"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_lower_quota_takes_nothing_away_and_refuses_only_more() {
    let mut world = three(json!({})).await;
    limit(
        &world,
        &json!({"members": 1, "memory": "1Mi", "storage": "1Gi", "classes": ["other"]}),
    );
    world.steps(3).await;
    world.must_be_ready();
    world.edit(|it| it.spec.members = Some(5));
    world.server.create(&database("new", json!({}))).unwrap();
    world.steps(5).await;
    let told = world.condition(NAME, "Ready").2;
    for words in [
        "spec.members: 5 in all",
        "spec.resources.memory",
        "spec.storage: 5Gi in all refused: DatabaseQuota team allows 1Gi",
    ] {
        assert!(told.contains(words), "{told}");
    }
    assert!(world.condition("new", "Ready").2.starts_with("spec.class"));
    assert_eq!(world.server.list::<Pod>(NAMESPACE).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn members_count_until_they_have_left() {
    let mut world = three(json!({})).await;
    for (is_paused, members) in [(true, 3), (false, 1)] {
        world.edit(|it| (it.spec.members, it.spec.paused) = (Some(1), is_paused));
        world.steps(40).await;
        let footprint = world.database().status.unwrap().footprint.unwrap();
        assert_eq!(
            (footprint.members, footprint.storage_bytes >> 30),
            (members, members)
        );
    }
}
