//! Inherited labels and annotations, through the operator's caches and writer.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::faults::three_members;
use crate::world::{NAME, NAMESPACE, World, from};

fn objects(world: &World) -> Vec<Value> {
    let lists: Vec<Vec<Value>> = from(json!([
        world.server.list::<Pod>(NAMESPACE),
        world.server.list::<PersistentVolumeClaim>(NAMESPACE),
        world.server.list::<Service>(NAMESPACE),
        world.server.list::<Secret>(NAMESPACE),
        world.server.list::<NetworkPolicy>(NAMESPACE),
        world.server.list::<PodDisruptionBudget>(NAMESPACE),
    ]));
    assert!(lists.iter().all(|list| !list.is_empty()));
    lists.concat()
}

#[tokio::test(start_paused = true)]
async fn metadata_is_added_updated_and_removed_in_place() {
    let mut world = three_members(json!({})).await;
    let annotate = |service: &mut Service| {
        service
            .annotations_mut()
            .insert("other".into(), "kept".into());
    };
    world.server.edit(NAMESPACE, NAME, annotate).unwrap();
    let original = objects(&world);
    for team in ["shop", "bank"] {
        let metadata = json!({
            "labels": {"team": team},
            "annotations": {"example.com/team": team},
            "volumeClaimAnnotations": {"example.com/only": "PersistentVolumeClaim"},
            "serviceAnnotations": {"example.com/only": "Service"},
        });
        world.edit(|database| database.spec.inherited_metadata = from(metadata));
        world.settle().await;
        for object in objects(&world) {
            let (kind, metadata) = (&object["kind"], &object["metadata"]);
            assert_eq!(metadata["labels"]["team"], team, "{kind}");
            assert_eq!(metadata["annotations"]["example.com/team"], team, "{kind}");
            let has_section = kind == "Service" || kind == "PersistentVolumeClaim";
            assert_eq!(
                metadata["annotations"].get("example.com/only"),
                has_section.then_some(kind)
            );
        }
        let requests = world.connection.recorded().len();
        world.steps(2).await;
        assert_eq!(
            world.connection.recorded().len(),
            requests,
            "a settled Database causes no requests"
        );
    }
    world.edit(|database| database.spec.inherited_metadata = from(json!({})));
    world.settle().await;
    for (now, before) in objects(&world).iter().zip(&original) {
        for field in ["uid", "labels", "annotations"] {
            assert_eq!(now["metadata"][field], before["metadata"][field]);
        }
    }
}
