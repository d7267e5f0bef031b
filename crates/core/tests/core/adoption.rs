//! Adoption of retained volumes by a Database of the same name. Adoption requires both a matching
//! identity and the data.

use backlot_api::labels;
use kube::ResourceExt;
use serde_json::json;

use crate::world::{Shape, World};

const SHAPES: [Shape; 4] = [
    Shape::Quorum,
    Shape::Agent,
    Shape::Elected,
    Shape::Leaderless,
];

/// A Database of three members that was deleted with its volumes retained and then recreated.
fn recreated(shape: Shape) -> World {
    let mut world = World::ready(shape, json!({"members": 3}));
    world.recreate(json!({"members": 3}));
    world
}

fn annotate(world: &mut World, value: Option<&str>) {
    let annotations = world
        .objects
        .secret
        .as_mut()
        .unwrap()
        .metadata
        .annotations
        .get_or_insert_default();
    annotations.remove(labels::BOOTSTRAPPED);
    annotations.extend(value.map(|value| (labels::BOOTSTRAPPED.to_owned(), value.to_owned())));
}

fn forbid_adoption(world: &mut World) {
    let annotations = world.database.annotations_mut();
    annotations.insert(labels::FORBID_ADOPTION.to_owned(), "true".to_owned());
}

/// The refusal messages for retained objects that cannot be adopted.
pub fn refusals() -> Vec<String> {
    let mut messages = vec![];
    let mut collect_refusals = |change: &dyn Fn(&mut World)| {
        let mut world = recreated(Shape::Agent);
        change(&mut world);
        messages.extend(world.refusals());
    };
    collect_refusals(&|world| annotate(world, Some("?")));
    collect_refusals(&forbid_adoption);
    collect_refusals(&|world| world.objects.claims.clear());
    collect_refusals(&|world| world.objects.secret = None);
    collect_refusals(&|world| world.edit(json!({"className": "other"})));
    collect_refusals(&|world| {
        world
            .objects
            .secret
            .as_mut()
            .unwrap()
            .metadata
            .labels
            .as_mut()
            .unwrap()
            .retain(|key, _| key == labels::CLASS);
    });
    messages
}

#[test]
fn database_of_the_same_name_adopts_retained_volumes() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 3}));
        let before = world.database.status.clone().unwrap();
        world.recreate(json!({"members": 3}));
        world.settle();
        let after = world.database.status.clone().unwrap();
        assert_eq!(after.cluster_uid, before.cluster_uid, "{shape:?}");
        assert_ne!(after.cluster_uid, world.database.metadata.uid, "{shape:?}");
        assert_eq!(after.groups[0].leader, before.groups[0].leader, "{shape:?}");
        assert_eq!(world.records(), "0:joined 1:joined 2:joined", "{shape:?}");
        assert_eq!(world.engine.bootstraps.len(), 1, "{shape:?}");
        assert!(world.condition("Ready").starts_with("True"), "{shape:?}");
        for (was, is) in before.groups[0]
            .members
            .iter()
            .zip(&after.groups[0].members)
        {
            assert_eq!(
                was.incarnation, is.incarnation,
                "{shape:?}: volumes are recorded again"
            );
        }
    }
}

#[test]
fn adoption_with_fewer_members_scales_down_one_at_a_time() {
    let mut world = World::ready(Shape::Agent, json!({"members": 4}));
    world.recreate(json!({"members": 2}));
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined");
    assert_eq!(world.engine.members.len(), 2);
}

#[test]
fn database_that_lost_its_status_does_not_bootstrap_again() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.database.status = None;
        world.settle();
        assert_eq!(world.records(), "0:joined 1:joined 2:joined", "{shape:?}");
        assert_eq!(world.engine.bootstraps.len(), 1, "{shape:?}");
    }
}

#[test]
fn unreadable_bootstrap_record_is_not_treated_as_absent() {
    let mut world = recreated(Shape::Agent);
    annotate(&mut world, Some("{\"groups\": 7}"));
    let refusals = world.refusals();
    assert!(
        refusals.len() == 1
            && refusals[0]
                .starts_with("BootstrapRecordUnreadable: Secret orders-cluster: annotation"),
        "{refusals:?}"
    );
    assert!(
        refusals[0].ends_with("Restore the Secret from a backup"),
        "{refusals:?}"
    );
}

#[test]
fn lost_leader_is_not_replaced_by_an_empty_member() {
    let mut world = recreated(Shape::Agent);
    world.remove_claim("orders-0");
    world.settle_with_obstacles();
    assert!(
        world.objects.claim("orders-0").is_none(),
        "no empty volume in its place"
    );
    let status = world.database.status.as_ref().unwrap();
    assert_eq!(
        status.leader.as_deref(),
        Some("orders-1"),
        "a member with data must be the leader"
    );
    assert!(
        world
            .condition("Degraded")
            .contains("VolumeLost: volume claim orders-0")
    );
    assert_eq!(world.engine.bootstraps.len(), 1);
}

#[test]
fn bootstrapped_cluster_without_volumes_is_rejected() {
    for shape in SHAPES {
        let mut world = recreated(shape);
        let names: Vec<_> = world
            .objects
            .claims
            .iter()
            .filter_map(|claim| claim.metadata.name.clone())
            .collect();
        for name in &names {
            world.remove_claim(name);
        }
        assert_eq!(
            world.refusals(),
            [
                "RetainedVolumesMissing: Secret orders-cluster belongs to a database that was \
                 already initialized, but none of its volumes exists. Restore the claims \
                 labelled backlot.dev/database=orders, or delete the Secret to start with an empty \
                 database"
            ]
        );
        world.objects.secret = None;
        world.engine = crate::world::Engine::default();
        world.settle();
        assert!(world.condition("Ready").starts_with("True"), "{shape:?}");
    }
}

#[test]
fn volumes_without_their_secret_are_not_touched() {
    let mut world = recreated(Shape::Quorum);
    world.objects.secret = None;
    assert_eq!(
        world.refusals(),
        [
            "VolumeIdentityMismatch: claim orders-0 holds data of an earlier Database, and its \
             Secret orders-cluster is missing or belongs to a different database. To keep the \
             data, run kubectl backlot adopt orders -n default; otherwise delete the claim"
        ]
    );
}

#[test]
fn database_that_forbids_adoption_leaves_retained_data_untouched_until_that_is_lifted() {
    let mut world = recreated(Shape::Quorum);
    forbid_adoption(&mut world);
    world.written.clear();
    world.settle();
    assert!(world.refusals()[0].starts_with("AdoptionForbidden: "));
    assert_eq!(world.database.status.as_ref().unwrap().cluster_uid, None);
    assert_eq!(world.written, [""; 0]);
    world.database.annotations_mut().clear();
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined 2:joined");
    assert_eq!(world.engine.bootstraps.len(), 1);
}

#[test]
fn new_database_loses_the_annotation_that_forbids_adoption() {
    let mut world = World::new(Shape::Quorum, json!({"members": 3}));
    forbid_adoption(&mut world);
    world.settle();
    assert!(world.condition("Ready").starts_with("True"));
    assert!(world.database.annotations().is_empty());
    // The Secret is the Database's own, even if the status is lost before the annotation is removed.
    forbid_adoption(&mut world);
    world.database.status = None;
    world.settle();
    assert!(world.condition("Ready").starts_with("True"));
}

#[test]
fn another_class_does_not_get_the_volumes() {
    let mut world = recreated(Shape::Quorum);
    world.edit(json!({"className": "other"}));
    assert_eq!(
        world.refusals(),
        [
            "RetainedClassMismatch: volumes and Secret orders-cluster of an earlier Database \
             orders of class acme still exist and cannot be used with class other. Choose another name, or delete the \
             Secret and the claims labelled backlot.dev/database=orders"
        ]
    );
}

#[test]
fn a_secret_that_names_no_cluster_or_another_one_is_not_used() {
    let mut world = World::ready(Shape::Quorum, json!({}));
    let secret = world.objects.secret.as_mut().unwrap();
    secret
        .metadata
        .labels
        .as_mut()
        .unwrap()
        .insert(labels::CLUSTER_UID.into(), "other".into());
    assert!(
        world.refusals()[0]
            .starts_with("SecretIdentityMismatch: Secret orders-cluster does not belong")
    );
    let secret = world.objects.secret.as_mut().unwrap();
    secret
        .metadata
        .labels
        .as_mut()
        .unwrap()
        .remove(labels::CLUSTER_UID);
    world.database.status = None;
    assert!(
        world.refusals()[0]
            .starts_with("SecretIdentityMismatch: Secret orders-cluster has no label")
    );
}

#[test]
fn member_that_left_is_not_adopted() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"members": 2}));
    world.settle();
    world.recreate(json!({"members": 3}));
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined 3:joined");
}

#[test]
fn member_that_left_is_marked_before_its_pod_is_deleted() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"members": 2}));
    world.until("orders-2 left", |world| world.records().contains("2:left"));
    world.until("its pod goes", |world| {
        world
            .objects
            .pod("orders-2")
            .is_none_or(|pod| pod.metadata.deletion_timestamp.is_some())
    });
    world.recreate(json!({"members": 2}));
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined");
}

#[test]
fn bootstrap_without_a_record_waits_until_all_retained_volumes_are_inspected() {
    let mut world = recreated(Shape::Agent);
    annotate(&mut world, None);
    // One volume is empty. The other two have data, but their agents are initially unreachable.
    world.volume("orders-2").has_data = false;
    world.unresponsive = [("orders-0".into(), 20), ("orders-1".into(), 20)].into();
    (0..10).for_each(|_| drop(world.step()));
    assert!(
        world.condition("Ready").contains("WaitingForMembers"),
        "{}",
        world.condition("Ready")
    );
    (0..20).for_each(|_| drop(world.step()));
    assert!(
        world
            .condition("Degraded")
            .starts_with("True UnexpectedData"),
        "{}",
        world.condition("Degraded")
    );
    assert_eq!(world.engine.bootstraps.len(), 1);
    assert_eq!(
        world.database.status.as_ref().unwrap().groups[0].bootstrap_member,
        None
    );
}

#[test]
fn only_the_bootstrap_member_completes_an_interrupted_bootstrap() {
    let mut world = World::new(Shape::Agent, json!({"members": 3}));
    world.until("bootstrapped", |world| !world.engine.bootstraps.is_empty());
    let bootstrap_member = world.database.status.as_ref().unwrap().groups[0]
        .bootstrap_member
        .clone();
    assert!(!world.database.status.as_ref().unwrap().groups[0].bootstrapped);
    world.recreate(json!({"members": 3}));
    world.step();
    assert_eq!(
        world.database.status.as_ref().unwrap().groups[0].bootstrap_member,
        bootstrap_member
    );
    world.settle();
    assert!(world.condition("Ready").starts_with("True"));
    assert_eq!(world.engine.bootstraps.len(), 1);
}

fn images(world: &World) -> Vec<String> {
    let specs = world
        .objects
        .pods
        .iter()
        .map(|pod| pod.spec.clone().unwrap());
    let images = specs.map(|spec| spec.containers[0].image.clone().unwrap());
    let digest = |image: String| image.rsplit(':').next().unwrap().to_owned();
    images.map(digest).collect()
}

fn publish(world: &mut World, version: &str, digest: &str) {
    let mut image = world.image.clone();
    image.pinned = format!("registry.example/acme@sha256:{digest}");
    image.manifest.version = version.into();
    world.publish(image);
}

#[test]
fn adoption_waits_until_the_image_that_wrote_the_data_is_inspected() {
    for version in ["1.2.4", "2.0.0"] {
        let mut world = recreated(Shape::Agent);
        let (known, first) = (world.images.clone(), world.image.clone());
        publish(&mut world, version, "02");
        world.images.remove(&first.pinned);
        world.settle_with_obstacles();
        assert_eq!(images(&world), [""; 0], "{version}");
        assert!(
            world
                .condition("Ready")
                .starts_with("False ImageNotInspected: the Database's current image registry.example/acme@sha256:00"),
            "{}",
            world.condition("Ready")
        );
        world.images.extend(known);
        world.until("all run", |world| images(world).len() == 3);
        assert_eq!(images(&world), ["00"; 3], "{version}");
    }
}

#[test]
fn adopted_members_start_with_their_old_image_and_update_one_at_a_time() {
    let mut world = recreated(Shape::Quorum);
    publish(&mut world, "1.2.4", "24");
    world.until("pods", |world| images(world).len() == 3);
    assert_eq!(images(&world), ["00"; 3]);
    // The simulation panics if two members are disrupted at the same time.
    world.settle();
    assert_eq!(images(&world), ["24"; 3]);
}

#[test]
fn lost_status_restarts_no_member_after_an_update() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.edit(json!({"resources": {"limits": {"memory": "1Gi"}}}));
        world.settle();
        let pods = |world: &World| {
            let pods = world.objects.pods.iter();
            pods.map(ResourceExt::uid).collect::<Vec<_>>()
        };
        let before = pods(&world);
        world.database.status = None;
        world.settle();
        assert_eq!(pods(&world), before, "{shape:?}");
        assert!(world.condition("Ready").starts_with("True"), "{shape:?}");
    }
}
