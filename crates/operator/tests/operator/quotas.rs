//! Quotas of a namespace.

use backlot_api::{Database, DatabaseQuota};
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller as _;
use backlot_operator::controllers::database::reconcile::reconcile;
use backlot_operator::controllers::quota_status::QuotaController;
use backlot_operator::runtime::caches::Caches;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::faults::three_members;
use crate::world::{Listing, NAME, NAMESPACE, World, database, from};

fn limit(world: &World, spec: &Value) {
    let quota: DatabaseQuota =
        from(json!({"metadata": {"name": "team", "namespace": NAMESPACE}, "spec": spec}));
    world.server.apply(&quota).unwrap();
}

#[tokio::test(start_paused = true)]
async fn concurrent_creates_respect_the_quota_despite_stale_caches_and_restarts() {
    let mut world = three_members(json!({})).await;
    limit(&world, &json!({"members": 4}));
    for name in ["a", "b", "c"] {
        world
            .server
            .create(&database(name, json!({"members": 1})))
            .unwrap();
    }
    world.has_stale_caches = true;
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
async fn a_lowered_quota_only_rejects_growth() {
    let mut world = three_members(json!({})).await;
    limit(
        &world,
        &json!({"members": 1, "memory": "1Mi", "storage": "1Gi", "classNames": ["other"]}),
    );
    world.steps(3).await;
    world.assert_ready();
    world.edit(|it| it.spec.members = Some(5));
    world.server.create(&database("new", json!({}))).unwrap();
    world.steps(5).await;
    let message = world.condition(NAME, "Ready").2;
    for fragment in [
        "spec.members: a total of 5",
        "spec.resources.limits.memory",
        "spec.storage: a total of 5Gi refused: DatabaseQuota team allows 1Gi",
    ] {
        assert!(message.contains(fragment), "{message}");
    }
    assert!(
        world
            .condition("new", "Ready")
            .2
            .starts_with("spec.className")
    );
    assert_eq!(world.server.list::<Pod>(NAMESPACE).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn members_count_until_they_have_left() {
    let mut world = three_members(json!({})).await;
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

#[tokio::test(start_paused = true)]
async fn databases_that_are_over_quota_or_stopped_are_not_polled() {
    let mut world = three_members(json!({})).await;
    limit(&world, &json!({"members": 3}));
    world.server.create(&database("new", json!({}))).unwrap();
    world.replaces_pods = true;
    world.edit(|it| it.spec.stopped = true);
    world.steps(30).await;
    for (name, reason) in [("new", "QuotaExceeded"), (NAME, "Stopped")] {
        assert_eq!(world.condition(name, "Ready").1, reason);
        let key = Key::of(&database(name, json!({})));
        let delay = Box::pin(reconcile(&world.operator, &key, world.epoch)).await;
        assert!(delay.unwrap().unwrap().as_secs() >= 60, "{name}");
    }
    // A rejected edit must be judged again soon, because the quota may be raised.
    limit(&world, &json!({"members": 3, "storage": "3Gi"}));
    world.edit(|it| it.spec.storage = from(json!({"size": "5Gi"})));
    world.steps(3).await;
    assert_eq!(world.condition(NAME, "Ready").1, "QuotaExceeded");
    let key = Key::of(&world.database());
    let delay = Box::pin(reconcile(&world.operator, &key, world.epoch)).await;
    assert!(delay.unwrap().unwrap().as_secs() <= 5);
}

/// Reconciles the quota. Returns its status and the number of API requests made.
async fn reconcile_quota(world: &World) -> (Value, usize) {
    let connection = world.server.connect();
    let controller = QuotaController {
        client: connection.client(),
        caches: Caches::default(),
    };
    Listing::of(&world.server).fill(&controller.caches);
    let stored = || -> DatabaseQuota { world.server.get(NAMESPACE, "team").unwrap() };
    controller.reconcile(&Key::of(&stored()), 1).await.unwrap();
    (json!(stored().status), connection.recorded().len())
}

#[tokio::test(start_paused = true)]
async fn usage_is_written_only_when_it_or_the_generation_changes() {
    let mut world = three_members(json!({})).await;
    let footprint = world.database().status.unwrap().footprint.unwrap();
    let status = |generation: i64, members: u64| {
        let memory =
            backlot_core::model::quantity::format_bytes(footprint.memory_bytes / 3 * members);
        let used = json!({"members": members, "memory": memory, "storage": format!("{members}Gi")});
        json!({"observedGeneration": generation, "used": used})
    };
    limit(&world, &json!({"members": 4}));
    assert_eq!(reconcile_quota(&world).await, (status(1, 3), 1));
    assert_eq!(reconcile_quota(&world).await, (status(1, 3), 0));

    // The second Database exceeds the quota and reserves nothing.
    for name in ["a", "b"] {
        let single = database(name, json!({"members": 1}));
        world.server.create(&single).unwrap();
    }
    world.steps(15).await;
    assert_eq!(reconcile_quota(&world).await, (status(1, 4), 1));

    limit(&world, &json!({"members": 2}));
    assert_eq!(reconcile_quota(&world).await, (status(2, 4), 1));
}
