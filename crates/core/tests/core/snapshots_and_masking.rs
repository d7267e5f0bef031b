//! Volume snapshots, data masking, restores into a running cluster, and store probes.

use backlot_api::job::Task;
use backlot_api::{DatabaseBackup, Shared};
use backlot_core::backup::mover::Work;
use backlot_core::backup::{self, BackupAction, probes};
use backlot_core::database::status::status;
use backlot_core::lifecycle::validate;
use backlot_core::network::routes;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::fixture::{Fixture, read};
use crate::world::Shape;

fn run(fixture: &mut Fixture) {
    for _ in 0..3 {
        (0..30).for_each(|_| drop(fixture.world.step()));
        fixture.settle();
    }
}

fn is_open(fixture: &Fixture) -> bool {
    let snapshot = fixture.snapshot();
    let writes = routes::routes(&snapshot, &validate::routed(&snapshot).unwrap());
    let slices = format!("{writes:?}{}", json!(snapshot.objects.slices));
    let has_route = slices.contains("addresses");
    let services = json!(snapshot.objects.services).to_string();
    let is_selected = !services.contains("orders-ro") && !services.contains("\"none\"");
    let has_binding = snapshot.objects.binding.is_some();
    assert_eq!(has_route || is_selected, has_binding, "{slices}");
    assert_eq!(
        fixture.world.condition("Ready").starts_with("True"),
        has_binding
    );
    has_binding
}

fn arrive(fixture: &mut Fixture) {
    fixture.answer(&json!({"restored": {"backup": "nightly", "time": fixture.now}}));
    fixture.world.restored = true;
    run(fixture);
}

#[test]
fn unmasked_copy_is_neither_exposed_nor_backed_up() {
    let from = json!({"storeName": "vault", "databaseName": "orders", "maskName": "anonymous"});
    let backup = json!({"storeName": "vault", "logArchive": true});
    let mut fixture = Fixture::new(json!({"members": 3, "restoreFrom": from, "backup": backup}));
    fixture.settle();
    fixture.assert("Restored", "False MaskNotFound");
    assert!(fixture.mover.is_none());
    fixture.stores[0].spec.masks = read(json!({"anonymous": {"image": "mask:1"}}));
    fixture.settle();
    arrive(&mut fixture);
    let Work::Mask(_, binding) = &fixture.mover.as_ref().unwrap().0.work else {
        panic!("{:?}", fixture.world.database.status)
    };
    assert!(binding["host"].0.starts_with(b"orders-0."));
    let end = |fixture: &mut Fixture, exit_code: u8| {
        // The termination message of a masking container is ignored.
        let ended =
            json!({"exitCode": exit_code, "message": "\"verified\"", "finishedAt": fixture.now});
        // Injected sidecars keep the pod running, and their exit codes are not the mask's.
        let status = json!({"phase": "Running", "containerStatuses": [
            {"name": "agent", "state": {"terminated": {"exitCode": 0}}},
            {"name": "mover", "state": {"terminated": ended}},
            {"name": "proxy", "state": {"running": {}}},
        ]});
        fixture.mover.as_mut().unwrap().1.status = read(status);
        run(fixture);
    };
    assert!(!is_open(&fixture));
    let spec = fixture.world.database.spec.clone();
    fixture.world.edit(json!({"config": {"live-limit": 1}}));
    let refusals = fixture.world.refusals().concat();
    assert!(refusals.contains("until the copy is masked"), "{refusals}");
    fixture.world.database.spec = spec;
    end(&mut fixture, 1);
    fixture.assert("Restored", "False MaskFailed");
    fixture.assert("Degraded", "True");
    assert!(!is_open(&fixture) && fixture.backups.is_empty());
    assert!(!fixture.world.plan().view.unwrap().log_archive);
    fixture.pass(6);
    fixture.assert("Restored", "False Masking");
    assert_eq!(
        fixture.world.objects.pods.len(),
        1,
        "no follower lags behind it"
    );
    end(&mut fixture, 0);
    fixture.assert("Restored", "True");
    assert!(is_open(&fixture) && fixture.backups.len() == 1);
    assert_eq!(fixture.world.objects.pods.len(), 3);
    let status = fixture.world.database.status.as_mut().unwrap();
    (status.backup, status.conditions) = (None, vec![]);
    fixture.mover = None;
    run(&mut fixture);
    assert!(is_open(&fixture), "a lost status masks nothing again");
    fixture.world.recreate(json!({"members": 3}));
    assert_eq!(fixture.world.refusals(), [""; 0]);
}

#[test]
fn adoption_and_in_place_restore_cannot_bypass_masking() {
    let from = json!({"storeName": "vault", "databaseName": "orders", "maskName": "anonymous"});
    let mut fixture = Fixture::new(json!({"members": 1, "restoreFrom": from}));
    fixture.stores[0].spec.masks = read(json!({"anonymous": {"image": "mask:1"}}));
    fixture.settle();
    arrive(&mut fixture);
    let own = json!(fixture.world.database.status)["clusterUid"].clone();
    let restore =
        json!({"from": {"storeName": "vault", "databaseName": "orders"}, "clusterUid": own});
    let spec = read(json!({"databaseName": "orders", "restore": restore}));
    fixture.operations = vec![backlot_api::DatabaseOperation::new("back", spec).into()];
    fixture.settle();
    assert!(
        json!(fixture.operations[0].status)
            .to_string()
            .contains("masked copy")
    );
    let status = fixture.world.database.status.as_mut().unwrap();
    let actual = status
        .conditions
        .iter_mut()
        .find(|it| it.type_ == "Restored");
    actual.unwrap().reason = "VerificationFailed".into();
    fixture
        .world
        .edit(json!({"backup": {"storeName": "vault"}}));
    run(&mut fixture);
    assert!(!is_open(&fixture) && fixture.backups.is_empty());
    fixture.world.recreate(json!({"members": 1}));
    assert!(fixture.world.refusals().concat().contains("never masked"));
}

#[test]
fn running_restore_loads_all_members_once_before_admitting_clients() {
    let spec =
        json!({"members": 3, "restoreFrom": {"storeName": "vault", "databaseName": "orders"}});
    let mut fixture = Fixture::of(Shape::Leaderless, json!({"restorePhase": "running"}), spec);
    fixture.world.unresponsive.insert("orders-2".into(), 1000);
    run(&mut fixture);
    assert_eq!(fixture.task(), None);
    fixture.world.unresponsive.clear();
    run(&mut fixture);
    assert!(matches!(fixture.task(), Some(Task::Restore(it, _)) if it.members.len() == 3));
    assert!(!is_open(&fixture) && fixture.world.plan().view.unwrap().restoring);
    arrive(&mut fixture);
    assert!(is_open(&fixture) && !fixture.world.plan().view.unwrap().restoring);
    fixture
        .world
        .database
        .status
        .as_mut()
        .unwrap()
        .conditions
        .clear();
    run(&mut fixture);
    assert!(
        is_open(&fixture) && fixture.task().is_none(),
        "a lost status loads nothing again"
    );
}

#[test]
fn partially_restored_cluster_is_not_adopted() {
    let spec =
        json!({"members": 3, "restoreFrom": {"storeName": "vault", "databaseName": "orders"}});
    let mut fixture = Fixture::of(Shape::Leaderless, json!({"restorePhase": "running"}), spec);
    run(&mut fixture);
    fixture.world.recreate(json!({"members": 3}));
    assert!(fixture.world.refusals().concat().contains("is incomplete"));
}

#[test]
fn incomplete_snapshot_is_deleted_with_its_backup() {
    let mut fixture = with_snapshots();
    fixture.snapshots[0].metadata.creation_timestamp = Some(fixture.now.into());
    fixture
        .world
        .edit(json!({"backup": {"storeName": "vault", "volumeSnapshots": null}}));
    fixture.world.settle();
    fixture
        .backups
        .retain(|it| it.spec.volume_snapshot_class_name.is_none());
    fixture.pass(9);
    assert_eq!(fixture.snapshots.len(), 1);
    let annotations = fixture.snapshots[0].metadata.annotations.take();
    fixture.pass(2);
    assert_eq!(
        fixture.snapshots.len(),
        1,
        "the snapshot is not known to be invalid"
    );
    fixture.snapshots[0].metadata.annotations = annotations;
    fixture.settle();
    assert_eq!(fixture.snapshots, []);
}

fn cut(fixture: &mut Fixture, status: &Value) {
    fixture.snapshots.last_mut().unwrap().status = read(status.clone());
    fixture.settle();
}

fn ready(fixture: &mut Fixture) {
    cut(
        fixture,
        &json!({"readyToUse": true, "creationTime": fixture.now, "restoreSize": "1Gi"}),
    );
}

fn with_snapshots() -> Fixture {
    let snapshots =
        json!({"volumeSnapshotClassName": "fast", "schedule": "0 * * * *", "retentionCount": 2});
    let mut fixture = Fixture::new(
        json!({"members": 3, "backup": {"storeName": "vault", "volumeSnapshots": snapshots}}),
    );
    fixture.settle();
    fixture.complete("a", &["a"]);
    fixture
}

fn names<K: kube::Resource>(all: &[Shared<K>]) -> String {
    let all: Vec<_> = all
        .iter()
        .filter_map(|it| it.meta().name.as_deref()?.rsplit('-').next())
        .collect();
    all.join(" ")
}

#[test]
fn retention_deletes_only_scheduled_snapshots_that_have_newer_replacements() {
    let mut fixture = with_snapshots();
    assert_eq!(
        fixture.snapshots[0]
            .spec
            .source
            .persistent_volume_claim_name,
        "orders-0"
    );
    ready(&mut fixture);
    fixture.ask(DatabaseBackup::new(
        "mine",
        read(json!({"databaseName": "orders", "method": "VolumeSnapshot", "volumeSnapshotClassName": "fast"})),
    ));
    fixture.settle();
    ready(&mut fixture);
    fixture.pass(60);
    ready(&mut fixture);
    fixture.pass(60);
    cut(&mut fixture, &json!({"error": {"message": "no room"}}));
    fixture.pass(11);
    fixture.assert("Protected", "False BackupFailed");
    assert!(
        json!(fixture.world.database.status)
            .to_string()
            .contains("no room")
    );
    assert_eq!(names(&fixture.snapshots), "1200 mine 1300");
    fixture.in_use = vec!["orders-snapshot-20261201-1200".into()];
    fixture.pass(6);
    ready(&mut fixture);
    fixture.assert("Protected", "True");
    assert_eq!(names(&fixture.snapshots), "1200 mine 1300 1417");
    fixture.in_use.clear();
    fixture.settle();
    assert_eq!(names(&fixture.snapshots), "mine 1300 1417");
    assert_eq!(
        names(&fixture.backups),
        "1200 mine 1300 1400 1417",
        "the first is in the store"
    );
    assert_eq!(fixture.acts(), []);
}

#[test]
fn pending_manual_snapshot_does_not_block_the_schedule() {
    let mut fixture = with_snapshots();
    ready(&mut fixture);
    fixture.pass(55);
    fixture.ask(DatabaseBackup::new(
        "mine",
        read(json!({"databaseName": "orders", "method": "VolumeSnapshot", "volumeSnapshotClassName": "fast"})),
    ));
    fixture.pass(6);
    assert_eq!(names(&fixture.snapshots), "1200 mine 1301");
}

#[test]
fn a_snapshot_counts_if_its_member_led_until_it_was_cut() {
    let mut fixture = with_snapshots();
    let fail_over = |fixture: &mut Fixture| {
        let annotations = fixture.snapshots[0].metadata.annotations.as_mut().unwrap();
        for value in annotations.values_mut() {
            *value = value.replace("orders-0", "orders-1");
        }
    };
    fail_over(&mut fixture);
    ready(&mut fixture);
    assert_eq!(
        fixture.snapshots[0].status, None,
        "the snapshot is recreated"
    );
    let now = fixture.now;
    cut(&mut fixture, &json!({"creationTime": now}));
    fail_over(&mut fixture);
    fixture.pass(30);
    ready(&mut fixture);
    assert_eq!(fixture.snapshots[0].cut_by(), Some(now));
    assert!(
        json!(fixture.world.database.status)
            .to_string()
            .contains("lastVolumeSnapshotTime")
    );
    fixture.stores[0].spec.volume_snapshot_class_names.clear();
    fixture.pass(60);
    fixture.assert("Protected", "False SnapshotClassNotFound");
    assert_eq!(fixture.snapshots.len(), 1);
}

#[test]
fn only_the_bootstrap_member_is_restored_from_a_compatible_snapshot() {
    let mut source = with_snapshots();
    ready(&mut source);
    let copy = |database: &str, size: &str, time: Value| {
        let name = &source.snapshots[0].metadata.name;
        let from = json!({"storeName": "vault", "databaseName": database, "volumeSnapshotName": name, "targetTime": time});
        let mut copy =
            Fixture::new(json!({"members": 3, "storage": {"size": size}, "restoreFrom": from}));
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
        json!(copy.world.objects.pods)
            .to_string()
            .matches("FROM_SNAPSHOT")
            .count(),
        1
    );
}

#[test]
fn a_snapshot_restore_continues_after_the_storage_class_is_corrected() {
    let mut source = with_snapshots();
    ready(&mut source);
    let name = &source.snapshots[0].metadata.name;
    let from = json!({"storeName": "vault", "databaseName": "orders", "volumeSnapshotName": name});
    let storage = json!({"size": "1Gi", "storageClassName": "missing"});
    let mut copy = Fixture::new(json!({"members": 3, "storage": storage, "restoreFrom": from}));
    copy.snapshots.clone_from(&source.snapshots);
    run(&mut copy);
    copy.world
        .edit(json!({"storage": {"storageClassName": "fast"}}));
    run(&mut copy);
    let Some(Task::Restore(cluster, _)) = copy.task() else {
        panic!("the restore does not start")
    };
    let claim = json!(copy.world.objects.claim(&cluster.members[0].name));
    assert_eq!(claim["spec"]["dataSource"]["kind"], "VolumeSnapshot");
    assert_eq!(claim["spec"]["storageClassName"], "fast");
}

#[test]
fn store_is_probed_after_each_edit_and_until_it_is_available() {
    let fixture = Fixture::new(json!({"members": 1}));
    let (mut store, mut now, mut pod) = (fixture.stores[0].clone(), fixture.now, None::<Pod>);
    let mut tries = vec![json!({"failed": "403"}), json!("done"), json!("done")].into_iter();
    let mut reported = vec![];
    for second in 0..200 {
        store.metadata.generation = Some(1 + second / 100);
        let observed = probes::Observed {
            pod: pod.as_ref(),
            ..Default::default()
        };
        match probes::plan_actions(&store, observed, now)
            .into_iter()
            .next()
        {
            Some(BackupAction::StartMover(mover)) if mover.job.starts_with("monitor-") => {}
            Some(BackupAction::StartMover(mover)) => {
                let mut new: Pod = read(backup::mover_pod(&mover, 1, &fixture.snapshot().operator));
                let ended = json!({"exitCode": 0, "message": tries.next().unwrap().to_string(), "finishedAt": now});
                new.status = read(
                    json!({"containerStatuses": [{"name": "mover", "state": {"terminated": ended}}]}),
                );
                pod = Some(new);
            }
            Some(BackupAction::UpdateStoreStatus(judged)) => {
                reported.push((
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
        json!(reported),
        json!([
            [1, "StoreFailed"],
            [62, "StoreAvailable"],
            [101, "StoreAvailable"]
        ])
    );
    assert_eq!(pod, None);
}

#[test]
fn backups_start_although_clients_are_not_routed() {
    for has_foreign_slice in [false, true] {
        let mut fixture = Fixture::new(json!({"members": 3}));
        run(&mut fixture);
        fixture
            .world
            .edit(json!({"backup": {"storeName": "vault"}}));
        fixture.world.settle();
        let slices = &mut fixture.world.objects.slices;
        let reason = if has_foreign_slice {
            let mut copy = slices[0].clone();
            copy.metadata.name = Some("copy".into());
            slices.push(copy);
            "False ForeignEndpoints"
        } else {
            slices.clear();
            "False LeaderNotRouted"
        };
        let snapshot = fixture.world.snapshot();
        let (validation, plan) = (validate::validate(&snapshot), fixture.world.plan());
        fixture.world.database.status = Some(status(&snapshot, &validation, &plan));
        fixture.assert("Ready", reason);
        fixture.settle();
        fixture.assert("Ready", reason);
        assert_eq!(fixture.backups.len(), 1);
    }
}
