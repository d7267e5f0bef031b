//! Volume snapshots, masks, restores into a cluster that runs, and probes of stores.

use backlot_api::job::Task;
use backlot_api::{DatabaseBackup, Shared};
use backlot_core::backup::mover::Work;
use backlot_core::backup::{self, Act, probes};
use backlot_core::lifecycle::validate;
use backlot_core::network::routes;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::scene::{Scene, read};
use crate::world::Shape;

fn run(scene: &mut Scene) {
    for _ in 0..3 {
        (0..30).for_each(|_| drop(scene.world.step()));
        scene.settle();
    }
}

fn is_open(scene: &Scene) -> bool {
    let snapshot = scene.snapshot();
    let writes = routes::routes(&snapshot, &validate::routed(&snapshot).unwrap());
    let slices = format!("{writes:?}{}", json!(snapshot.objects.slices));
    let has_route = slices.contains("addresses");
    let services = json!(snapshot.objects.services).to_string();
    let is_selected = !services.contains("orders-ro") && !services.contains("\"none\"");
    let has_binding = snapshot.objects.binding.is_some();
    assert_eq!(has_route || is_selected, has_binding, "{slices}");
    assert_eq!(
        scene.world.condition("Ready").starts_with("True"),
        has_binding
    );
    has_binding
}

fn arrive(scene: &mut Scene) {
    scene.answer(&json!({"restored": {"backup": "nightly", "time": scene.now}}));
    scene.world.restored = true;
    run(scene);
}

#[test]
fn an_unmasked_copy_is_never_reached_nor_backed_up() {
    let from = json!({"storeName": "vault", "databaseName": "orders", "maskName": "anonymous"});
    let backup = json!({"storeName": "vault", "logArchive": true});
    let mut scene = Scene::new(json!({"members": 3, "restoreFrom": from, "backup": backup}));
    scene.settle();
    scene.assert("Restored", "False MaskNotFound");
    assert!(scene.mover.is_none());
    scene.stores[0].spec.masks = read(json!({"anonymous": {"image": "mask:1"}}));
    scene.settle();
    arrive(&mut scene);
    let Work::Mask(_, binding) = &scene.mover.as_ref().unwrap().0.work else {
        panic!("{:?}", scene.world.database.status)
    };
    assert!(binding["host"].0.starts_with(b"orders-0."));
    let end = |scene: &mut Scene, exit_code: u8| {
        // What it says of itself counts for nothing.
        let ended =
            json!({"exitCode": exit_code, "message": "\"verified\"", "finishedAt": scene.now});
        // Injected sidecars keep the pod running, and their exit codes are not the mask's.
        let status = json!({"phase": "Running", "containerStatuses": [
            {"name": "agent", "state": {"terminated": {"exitCode": 0}}},
            {"name": "mover", "state": {"terminated": ended}},
            {"name": "proxy", "state": {"running": {}}},
        ]});
        scene.mover.as_mut().unwrap().1.status = read(status);
        run(scene);
    };
    assert!(!is_open(&scene));
    end(&mut scene, 1);
    scene.assert("Restored", "False MaskFailed");
    scene.assert("Degraded", "True");
    assert!(!is_open(&scene) && scene.backups.is_empty());
    assert!(!scene.world.plan().view.unwrap().log_archive);
    scene.pass(6);
    scene.assert("Restored", "False Masking");
    assert_eq!(
        scene.world.objects.pods.len(),
        1,
        "no follower lags behind it"
    );
    end(&mut scene, 0);
    scene.assert("Restored", "True");
    assert!(is_open(&scene) && scene.backups.len() == 1);
    assert_eq!(scene.world.objects.pods.len(), 3);
    let status = scene.world.database.status.as_mut().unwrap();
    (status.backup, status.conditions) = (None, vec![]);
    scene.mover = None;
    run(&mut scene);
    assert!(is_open(&scene), "a lost status masks nothing again");
    scene.world.recreate(json!({"members": 3}));
    assert_eq!(scene.world.refusals(), [""; 0]);
}

#[test]
fn no_other_database_and_no_operation_gets_round_a_mask() {
    let from = json!({"storeName": "vault", "databaseName": "orders", "maskName": "anonymous"});
    let mut scene = Scene::new(json!({"members": 1, "restoreFrom": from}));
    scene.stores[0].spec.masks = read(json!({"anonymous": {"image": "mask:1"}}));
    scene.settle();
    arrive(&mut scene);
    let own = json!(scene.world.database.status)["clusterUid"].clone();
    let restore =
        json!({"from": {"storeName": "vault", "databaseName": "orders"}, "clusterUid": own});
    let spec = read(json!({"databaseName": "orders", "restore": restore}));
    scene.operations = vec![backlot_api::DatabaseOperation::new("back", spec).into()];
    scene.settle();
    assert!(
        json!(scene.operations[0].status)
            .to_string()
            .contains("masked copy")
    );
    let status = scene.world.database.status.as_mut().unwrap();
    let told = status
        .conditions
        .iter_mut()
        .find(|it| it.type_ == "Restored");
    told.unwrap().reason = "VerificationFailed".into();
    scene.world.edit(json!({"backup": {"storeName": "vault"}}));
    run(&mut scene);
    assert!(!is_open(&scene) && scene.backups.is_empty());
    scene.world.recreate(json!({"members": 1}));
    assert!(scene.world.refusals().concat().contains("never masked"));
}

#[test]
fn a_running_cluster_takes_a_backup_once_and_with_all_members_before_clients_come() {
    let spec =
        json!({"members": 3, "restoreFrom": {"storeName": "vault", "databaseName": "orders"}});
    let mut scene = Scene::of(Shape::Leaderless, json!({"restorePhase": "running"}), spec);
    scene.world.silent.insert("orders-2".into(), 1000);
    run(&mut scene);
    assert_eq!(scene.task(), None);
    scene.world.silent.clear();
    run(&mut scene);
    assert!(matches!(scene.task(), Some(Task::Restore(it, _)) if it.members.len() == 3));
    assert!(!is_open(&scene) && scene.world.plan().view.unwrap().restoring);
    arrive(&mut scene);
    assert!(is_open(&scene) && !scene.world.plan().view.unwrap().restoring);
    scene
        .world
        .database
        .status
        .as_mut()
        .unwrap()
        .conditions
        .clear();
    run(&mut scene);
    assert!(
        is_open(&scene) && scene.task().is_none(),
        "a lost status loads nothing again"
    );
}

#[test]
fn a_cluster_that_is_half_loaded_is_not_taken_back() {
    let spec =
        json!({"members": 3, "restoreFrom": {"storeName": "vault", "databaseName": "orders"}});
    let mut scene = Scene::of(Shape::Leaderless, json!({"restorePhase": "running"}), spec);
    run(&mut scene);
    scene.world.recreate(json!({"members": 3}));
    assert!(scene.world.refusals().concat().contains("not whole"));
}

#[test]
fn a_snapshot_whose_backup_went_before_it_was_cut_goes_too() {
    let mut scene = with_snapshots();
    scene.snapshots[0].metadata.creation_timestamp = Some(scene.now.into());
    scene
        .world
        .edit(json!({"backup": {"storeName": "vault", "volumeSnapshots": null}}));
    scene.world.settle();
    scene
        .backups
        .retain(|it| it.spec.volume_snapshot_class_name.is_none());
    scene.pass(9);
    assert_eq!(scene.snapshots.len(), 1);
    let annotations = scene.snapshots[0].metadata.annotations.take();
    scene.pass(2);
    assert_eq!(
        scene.snapshots.len(),
        1,
        "nothing proves that it is no good"
    );
    scene.snapshots[0].metadata.annotations = annotations;
    scene.settle();
    assert_eq!(scene.snapshots, []);
}

fn cut(scene: &mut Scene, status: &Value) {
    scene.snapshots.last_mut().unwrap().status = read(status.clone());
    scene.settle();
}

fn ready(scene: &mut Scene) {
    cut(
        scene,
        &json!({"readyToUse": true, "creationTime": scene.now, "restoreSize": "1Gi"}),
    );
}

fn with_snapshots() -> Scene {
    let snapshots =
        json!({"volumeSnapshotClassName": "fast", "schedule": "0 * * * *", "retentionCount": 2});
    let mut scene = Scene::new(
        json!({"members": 3, "backup": {"storeName": "vault", "volumeSnapshots": snapshots}}),
    );
    scene.settle();
    scene.complete("a", &["a"]);
    scene
}

fn names<K: kube::Resource>(all: &[Shared<K>]) -> String {
    let all: Vec<_> = all
        .iter()
        .filter_map(|it| it.meta().name.as_deref()?.rsplit('-').next())
        .collect();
    all.join(" ")
}

#[test]
fn only_scheduled_snapshots_go_and_only_for_newer_good_ones() {
    let mut scene = with_snapshots();
    assert_eq!(
        scene.snapshots[0].spec.source.persistent_volume_claim_name,
        "orders-0"
    );
    ready(&mut scene);
    scene.ask(DatabaseBackup::new(
        "mine",
        read(json!({"databaseName": "orders", "method": "VolumeSnapshot", "volumeSnapshotClassName": "fast"})),
    ));
    scene.settle();
    ready(&mut scene);
    scene.pass(60);
    ready(&mut scene);
    scene.pass(60);
    cut(&mut scene, &json!({"error": {"message": "no room"}}));
    scene.pass(11);
    scene.assert("Protected", "False BackupFailed");
    assert!(
        json!(scene.world.database.status)
            .to_string()
            .contains("no room")
    );
    assert_eq!(names(&scene.snapshots), "1200 mine 1300");
    scene.in_use = vec!["orders-snapshot-20261201-1200".into()];
    scene.pass(6);
    ready(&mut scene);
    scene.assert("Protected", "True");
    assert_eq!(names(&scene.snapshots), "1200 mine 1300 1417");
    scene.in_use.clear();
    scene.settle();
    assert_eq!(names(&scene.snapshots), "mine 1300 1417");
    assert_eq!(
        names(&scene.backups),
        "1200 mine 1300 1400 1417",
        "the first is in the store"
    );
    assert_eq!(scene.acts(), []);
}

#[test]
fn a_snapshot_that_a_person_waits_for_holds_up_no_schedule() {
    let mut scene = with_snapshots();
    ready(&mut scene);
    scene.pass(55);
    scene.ask(DatabaseBackup::new(
        "mine",
        read(json!({"databaseName": "orders", "method": "VolumeSnapshot", "volumeSnapshotClassName": "fast"})),
    ));
    scene.pass(6);
    assert_eq!(names(&scene.snapshots), "1200 mine 1301");
}

#[test]
fn a_snapshot_counts_if_its_member_led_until_it_was_cut() {
    let mut scene = with_snapshots();
    let fail_over = |scene: &mut Scene| {
        let annotations = scene.snapshots[0].metadata.annotations.as_mut().unwrap();
        for value in annotations.values_mut() {
            *value = value.replace("orders-0", "orders-1");
        }
    };
    fail_over(&mut scene);
    ready(&mut scene);
    assert_eq!(scene.snapshots[0].status, None, "it is made anew");
    let now = scene.now;
    cut(&mut scene, &json!({"creationTime": now}));
    fail_over(&mut scene);
    scene.pass(30);
    ready(&mut scene);
    assert_eq!(scene.snapshots[0].cut_by(), Some(now));
    assert!(
        json!(scene.world.database.status)
            .to_string()
            .contains("lastVolumeSnapshotTime")
    );
    scene.stores[0].spec.volume_snapshot_class_names.clear();
    scene.pass(60);
    scene.assert("Protected", "False SnapshotClassNotFound");
    assert_eq!(scene.snapshots.len(), 1);
}

#[test]
fn only_the_founder_is_made_from_a_snapshot_and_only_from_one_that_fits() {
    let mut source = with_snapshots();
    ready(&mut source);
    let copy = |database: &str, size: &str, time: Value| {
        let name = &source.snapshots[0].metadata.name;
        let from = json!({"storeName": "vault", "databaseName": database, "volumeSnapshotName": name, "targetTime": time});
        let mut copy =
            Scene::new(json!({"members": 3, "storage": {"size": size}, "restoreFrom": from}));
        copy.snapshots.clone_from(&source.snapshots);
        run(&mut copy);
        copy
    };
    for (database, size, time) in [
        ("other", "1Gi", Value::Null),
        ("orders", "512Mi", Value::Null),
        ("orders", "1Gi", json!(source.now)),
    ] {
        let unfit = copy(database, size, time);
        unfit.assert("Restored", "False SnapshotNotFound");
        assert!(
            !json!(unfit.world.objects.claims)
                .to_string()
                .contains("VolumeSnapshot")
        );
    }
    let copy = copy("orders", "1Gi", Value::Null);
    let Some(Task::Restore(cluster, choice)) = copy.task() else {
        panic!()
    };
    assert!(cluster.members[0].name == "orders-0" && choice.volume.is_some());
    let objects = copy.snapshot().objects;
    assert_eq!(
        json!(objects.claims)
            .to_string()
            .matches("VolumeSnapshot")
            .count(),
        1
    );
    assert_eq!(
        json!(objects.pods)
            .to_string()
            .matches("FROM_SNAPSHOT")
            .count(),
        1
    );
}

#[test]
fn a_store_is_tried_after_each_edit_and_until_it_works() {
    let scene = Scene::new(json!({"members": 1}));
    let (mut store, mut now, mut pod) = (scene.stores[0].clone(), scene.now, None::<Pod>);
    let mut tries = vec![json!({"failed": "403"}), json!("done"), json!("done")].into_iter();
    let mut said = vec![];
    for second in 0..200 {
        store.metadata.generation = Some(1 + second / 100);
        match probes::acts(&store, pod.as_ref(), None, now)
            .into_iter()
            .next()
        {
            Some(Act::Start(mover)) => {
                let mut new: Pod = read(backup::mover_pod(&mover, 1, &scene.snapshot().operator));
                let ended = json!({"exitCode": 0, "message": tries.next().unwrap().to_string(), "finishedAt": now});
                new.status = read(
                    json!({"containerStatuses": [{"name": "mover", "state": {"terminated": ended}}]}),
                );
                pod = Some(new);
            }
            Some(Act::Judge(judged)) => {
                said.push((
                    second,
                    judged.status.as_ref().unwrap().conditions[0].reason.clone(),
                ));
                store = (*judged).into();
            }
            Some(_) => pod = None,
            None => {}
        }
        now += SignedDuration::from_secs(1);
    }
    assert_eq!(
        json!(said),
        json!([
            [1, "StoreFailed"],
            [62, "StoreAvailable"],
            [101, "StoreAvailable"]
        ])
    );
    assert_eq!(pod, None);
}
