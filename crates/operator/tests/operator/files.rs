//! Files from ConfigMaps and Secrets are copied, rolled out one member at a time, and cleaned up.

use std::collections::BTreeSet;

use backlot_api::labels::READABLE;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::ResourceExt as _;
use serde_json::json;

use crate::faults::{pod_uids, three_members};
use crate::world::{NAME, NAMESPACE, World, from};

/// Returns the content of the file `words.txt` in each member's pod.
fn mounted(world: &World) -> Vec<String> {
    let content = |pod: Pod| {
        let mut volumes = pod.spec?.volumes?.into_iter();
        let name = volumes.find(|it| it.name == "files")?.secret?.secret_name?;
        let secret: Secret = world.server.get(NAMESPACE, &name).unwrap();
        String::from_utf8(secret.data?.remove("words.txt")?.0).ok()
    };
    let pods = world.server.list::<Pod>(NAMESPACE).into_iter();
    pods.map(|pod| content(pod).unwrap_or_default()).collect()
}

fn copies(world: &World) -> usize {
    let secrets = world.server.list::<Secret>(NAMESPACE).into_iter();
    secrets
        .filter(|it| it.name_any().contains("-files-"))
        .count()
}

async fn with_file() -> World {
    let mut world = three_members(json!({})).await;
    world.replaces_pods = true;
    let metadata = json!({"name": "words", "namespace": NAMESPACE, "labels": {READABLE: "true"}});
    let map: ConfigMap = from(json!({"metadata": metadata, "data": {"all": "first"}}));
    world.server.create(&map).unwrap();
    let file = json!({"name": "words.txt", "configMapKeyRef": {"name": "words", "key": "all"}});
    world.edit(|it| it.spec.files = vec![from(file)]);
    world.settle().await;
    world.assert_ready();
    assert_eq!(mounted(&world), ["first"; 3]);
    world
}

fn set_content(world: &World, content: &str) {
    let change = |map: &mut ConfigMap| map.data = Some([("all".into(), content.into())].into());
    world.server.edit(NAMESPACE, "words", change).unwrap();
}

#[tokio::test(start_paused = true)]
async fn changed_content_reaches_one_member_at_a_time() {
    let mut world = with_file().await;
    set_content(&world, "second");
    let mut updated = BTreeSet::new();
    for _ in 0..100 {
        world.step().await;
        updated.insert(mounted(&world).iter().filter(|it| *it == "second").count());
    }
    assert_eq!(updated, [0, 1, 2, 3].into());
    world.assert_ready();
    assert_eq!(copies(&world), 1);

    world.edit(|it| it.spec.files.clear());
    world.settle().await;
    assert_eq!(
        (mounted(&world), copies(&world)),
        (vec![String::new(); 3], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn members_keep_their_files_while_the_source_is_unusable() {
    let mut world = with_file().await;
    let pods = pod_uids(&world);
    set_content(&world, &"x".repeat(1_000_001));
    world.settle().await;
    assert!(world.condition(NAME, "Ready").2.contains("at most 1000000"));
    let deleted = world.server.delete::<ConfigMap>(NAMESPACE, "words", None);
    deleted.unwrap();
    world.restart_operator();
    world.settle().await;
    assert_eq!(world.condition(NAME, "Ready").1, "InvalidFile");
    assert_eq!(pod_uids(&world), pods);

    let deleted = world.server.delete::<Pod>(NAMESPACE, "orders-1", Some(0));
    deleted.unwrap();
    world.settle().await;
    assert_eq!(mounted(&world), ["first"; 3]);
}

#[tokio::test(start_paused = true)]
async fn members_whose_copy_is_lost_start_with_the_desired_files() {
    let mut world = with_file().await;
    world.edit(|it| it.spec.stopped = true);
    world.max_down = 3;
    world.settle().await;
    set_content(&world, "second");
    let secrets = world.server.list::<Secret>(NAMESPACE).into_iter();
    for name in secrets
        .map(|it| it.name_any())
        .filter(|it| it.contains("-files-"))
    {
        world
            .server
            .delete::<Secret>(NAMESPACE, &name, None)
            .unwrap();
    }
    world.edit(|it| it.spec.stopped = false);
    world.steps(3).await;
    let status = world.database().status.unwrap();
    let group = &status.groups[0];
    assert!(group.members.iter().all(|it| it.revision == group.revision));
    world.settle().await;
    assert_eq!(mounted(&world), ["second"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_secret_without_the_label_is_not_read() {
    let mut world = three_members(json!({})).await;
    let reference = json!({"name": format!("{NAME}-cluster"), "key": "ca.key"});
    let file = json!({"name": "words.txt", "secretKeyRef": reference});
    world.edit(|it| it.spec.files = vec![from(file)]);
    world.settle().await;
    let (_, reason, message) = world.condition(NAME, "Ready");
    assert_eq!(reason, "InvalidFile");
    assert!(message.contains("with the label backlot.dev/readable=true"));
    assert_eq!(copies(&world), 0);
}
