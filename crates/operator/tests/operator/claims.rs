//! A claim is deleted only in the state in which the plan saw it (ADR 83).

use backlot_core::planning::build::Kind;
use backlot_core::planning::plan::{Target, Write};
use backlot_operator::controllers::database::apply::{ApplyError, Writer};
use backlot_standard::manifest::Elections;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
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
