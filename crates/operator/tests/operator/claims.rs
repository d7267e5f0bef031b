//! Unbound claims are recreated, but only in the state in which the plan saw them (ADR 83).

use backlot_core::planning::build::Kind;
use backlot_core::planning::plan::{Target, Write};
use backlot_operator::controllers::database::apply::{ApplyError, Writer};
use backlot_standard::manifest::Elections;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::json;

use crate::world::{NAME, NAMESPACE, World, database, from};

#[tokio::test]
async fn a_claim_that_was_bound_after_the_plan_is_not_deleted() {
    let world = World::new(Elections::Agent);
    let server = &world.server;
    let database = server.create(&database(NAME, json!({}))).unwrap();
    let metadata = json!({"name": "data", "namespace": NAMESPACE});
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let claim: PersistentVolumeClaim = from(json!({"metadata": metadata, "spec": spec}));
    server.create(&claim).unwrap();
    let deletion = || {
        let claim: PersistentVolumeClaim = server.get(NAMESPACE, "data").unwrap();
        let target = Target::of(Kind::Claim, &claim);
        Write::Delete { target, why: "" }
    };
    let planned = deletion();
    let bind = |claim: &mut PersistentVolumeClaim| {
        claim.spec.as_mut().unwrap().volume_name = Some("disk".to_owned());
    };
    server.edit(NAMESPACE, "data", bind).unwrap();

    let writer = Writer::new(server.client(), backlot_api::Shared::default());
    let refused = writer.write(&database, &planned).await;
    assert!(
        matches!(refused, Err(ApplyError::Stale { .. })),
        "{refused:?}"
    );
    writer.write(&database, &deletion()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unbound_claim_is_recreated_although_the_policy_retains_volumes() {
    let spec = json!({"members": 1, "deletionPolicy": "Retain"});
    let mut world = World::with_database(Elections::Engine, spec).await;
    let uid = |world: &World, name| {
        let claim: PersistentVolumeClaim = world.server.get(NAMESPACE, name).unwrap();
        claim.uid()
    };
    world.cluster.faults.provisioning = true;
    world.edit(|it| it.spec.members = Some(2));
    world.steps(6).await;
    let (bound, unbound) = (uid(&world, "orders-0"), uid(&world, "orders-1"));

    world.edit(|it| it.spec.storage.size = Some("7Gi".into()));
    world.steps(6).await;
    world.cluster.faults.provisioning = false;
    world.settle().await;

    world.assert_ready();
    assert_eq!(uid(&world, "orders-0"), bound);
    assert_ne!(uid(&world, "orders-1"), unbound);
}
