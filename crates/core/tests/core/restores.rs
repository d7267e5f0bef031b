//! A restore is complete or refused.

use backlot_api::job::Task;
use backlot_api::{DatabaseOperation, labels};
use backlot_core::database::{reconcile, status, view};
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::Snapshot;
use backlot_core::planning::plan::Write;
use backlot_standard::tls::Stage;
use jiff::SignedDuration;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::scene::{Scene, read};
use crate::world::Shape;

fn from() -> Value {
    json!({"storeName": "vault", "databaseName": "orders"})
}

/// Orders an in-place restore.
fn order(scene: Scene, replaces: Option<&str>) -> Scene {
    order_with(scene, replaces, json!({}))
}

/// Like [`order`], with further fields of `spec.restore`.
fn order_with(mut scene: Scene, replaces: Option<&str>, mut restore: Value) -> Scene {
    let own = json!(scene.world.database.status)["clusterUid"].take();
    restore["from"] = from();
    restore["clusterUid"] = replaces.map_or(own, Value::from);
    let operation: DatabaseOperation = read(json!({
        "metadata": {"name": "back", "uid": "back", "creationTimestamp": scene.now},
        "spec": {"databaseName": "orders", "restore": restore},
    }));
    scene.operations = vec![operation.into()];
    scene.settle();
    scene
}

fn staged() -> Scene {
    order(Scene::new(json!({"members": 3})), None)
}

/// Sets the conditions of the staging Database, each as `TYPE STATUS REASON`.
fn report(scene: &mut Scene, conditions: &[&str]) {
    let conditions = conditions.iter().map(|it| {
        let words: Vec<_> = it.split(' ').collect();
        json!({"type": words[0], "status": words[1], "reason": words[2], "message": "details", "lastTransitionTime": scene.now})
    });
    let status = read(json!({"conditions": conditions.collect::<Vec<_>>()}));
    scene.trial.as_mut().unwrap().status = status;
    scene.settle();
}

const PREPARED: [&str; 2] = ["Restored True Restored", "Available False Stopped"];

fn stops_members(scene: &Scene) -> bool {
    let snapshot = scene.snapshot();
    let plan = reconcile::plan(&snapshot, &validate::validate(&snapshot));
    plan.writes
        .iter()
        .any(|it| matches!(it, Write::Delete { .. }))
}

fn assert_failed(scene: &Scene, reason: &str, words: &str) {
    let status = scene.operations[0].status.as_ref().unwrap();
    assert!(status.start_time.is_some() && status.start_time <= status.completion_time);
    let failed = status.conditions.last().unwrap();
    assert_eq!((&*failed.type_, &*failed.reason), ("Failed", reason));
    assert!(failed.message.contains(words), "{}", failed.message);
    assert!(scene.trial.is_none() && !stops_members(scene));
    assert!(json!(scene.world.database.status)["backup"]["stagingDatabase"].is_null());
}

#[test]
fn no_member_stops_before_the_restored_cluster_is_verified() {
    let mut scene = staged();
    scene.pass(600);
    assert!(!stops_members(&scene) && !scene.operations[0].is_over());
    report(&mut scene, &PREPARED[..1]);
    assert!(!stops_members(&scene));
    report(&mut scene, &PREPARED);
    assert!(stops_members(&scene) && !scene.operations[0].is_over());
}

#[test]
fn a_failed_in_place_restore_leaves_the_database_running() {
    for reason in ["RestoreFailed", "VerificationFailed"] {
        let mut scene = staged();
        report(&mut scene, &[&format!("Restored False {reason}")]);
        assert_failed(&scene, reason, "details. The Database was not changed");
    }
    let mut scene = staged();
    report(&mut scene, &["Degraded True PodNotStarting"]);
    scene.pass(31);
    assert_failed(&scene, "RestoreFailed", "staging Database restore-orders");
}

#[test]
fn an_in_place_restore_completes_if_the_restored_data_is_at_a_resource_limit() {
    let mut scene = staged();
    report(&mut scene, &PREPARED);
    for (reason, is_complete) in [("MembersNotReady", false), ("WritesBlocked", true)] {
        let status = scene.world.database.status.as_mut().unwrap();
        let switch = status.backup.as_mut().unwrap().in_place.as_mut().unwrap();
        switch.replaces = "previous".into();
        let ready = status
            .conditions
            .iter_mut()
            .find(|it| it.type_ == "Ready")
            .unwrap();
        (ready.status, ready.reason) = ("False".into(), reason.into());
        scene.settle();
        assert_eq!(scene.operations[0].is_over(), is_complete, "{reason}");
    }
}

#[test]
fn an_in_place_restore_that_breaks_running_clients_must_be_acknowledged() {
    let restore = |acknowledged: Option<bool>| {
        let backup = json!({"restoreNeedsClientRestart": true});
        let scene = Scene::of(Shape::Quorum, backup, json!({"members": 3}));
        order_with(
            scene,
            None,
            json!({"acknowledgeClientRestart": acknowledged}),
        )
    };
    for acknowledged in [None, Some(false)] {
        let refused = restore(acknowledged);
        assert_failed(&refused, "RestoreRefused", "acknowledgeClientRestart: true");
    }
    assert!(restore(Some(true)).trial.is_some());
}

#[test]
fn an_in_place_restore_needs_consent_and_an_accepted_spec() {
    let scene = order(Scene::new(json!({"members": 3})), Some("another"));
    assert_failed(&scene, "RestoreRefused", "spec.restore.clusterUid");
    for (edit, words) in [
        (json!({"members": 1000}), "spec is refused"),
        (
            json!({"changes": {"approval": "Manual"}, "members": 5}),
            "a plan of the Database waits",
        ),
    ] {
        let mut scene = staged();
        scene.world.edit(edit);
        report(&mut scene, &PREPARED);
        assert_failed(&scene, "RestoreRefused", words);
    }
}

#[test]
fn deleting_the_operation_or_the_staging_database_cancels_the_restore() {
    let mut scene = staged();
    scene.operations.clear();
    scene.settle();
    assert_eq!(scene.trial, None);

    let mut scene = staged();
    report(&mut scene, &PREPARED);
    scene.trial = None;
    let snapshot = scene.snapshot();
    let validation = validate::validate(&snapshot);
    let plan = reconcile::plan(&snapshot, &validation);
    assert_eq!(plan.writes, []);
    scene.world.database.status = Some(status::status(&snapshot, &validation, &plan));
    scene.settle();
    assert_failed(&scene, "RestoreFailed", "was deleted");
}

#[test]
fn an_impossible_restore_ends_until_the_spec_is_edited() {
    let mut scene = Scene::new(json!({"members": 1, "restoreFrom": from()}));
    scene.settle();
    for _ in 0..5 {
        scene.answer(&json!({"failed": "no answer"}));
        scene.pass(10);
    }
    scene.assert(
        "Restored",
        "False RestoreFailed: gave up after 5 attempts: no answer",
    );
    assert_eq!(scene.task(), None);
    scene.world.edit(json!({"storage": {"size": "10Gi"}}));
    scene.world.settle_with_obstacles();
    scene.settle();
    assert!(matches!(scene.task(), Some(Task::Restore(_, it)) if it.max_bytes == Some(9 << 30)));
    scene.answer(&json!({"refused": "a gap"}));
    scene.pass(600);
    scene.assert("Restored", "False RestoreFailed: a gap");
    assert_eq!(scene.task(), None);
}

#[test]
fn a_failed_restore_is_retried_in_a_pod_with_the_new_memory() {
    let mut scene = Scene::new(json!({"members": 1, "restoreFrom": from()}));
    scene.settle();
    scene.answer(&json!({"refused": "too little memory"}));
    scene
        .world
        .edit(json!({"resources": {"limits": {"memory": "7Gi"}}}));
    for _ in 0..40 {
        scene.settle();
        if scene.task().is_some() {
            break;
        }
        drop(scene.world.step());
    }
    assert!(matches!(scene.task(), Some(Task::Restore(..))));
    let pod = json!(scene.snapshot().objects.pod("orders-0"));
    assert_eq!(
        pod["spec"]["containers"][0]["resources"]["limits"]["memory"],
        (7_u64 << 30).to_string()
    );
}

#[test]
fn a_backup_that_does_not_fit_one_volume_protects_nothing() {
    let spec = json!({"members": 3, "backup": {"storeName": "vault"}});
    let mut scene = Scene::of(Shape::Quorum, json!({"restoreSpaceFactor": 2}), spec);
    scene.settle();
    scene.complete("a", &["a"]);
    scene.assert("Protected", "True");
    scene.backups[0]
        .status
        .as_mut()
        .unwrap()
        .result
        .as_mut()
        .unwrap()
        .bytes = 500 << 20;
    scene.settle();
    scene.assert(
        "Protected",
        "False NotRestorable: the newest backup has 500 MiB",
    );
    scene.world.edit(json!({"storage": {"size": "2Gi"}}));
    scene.world.settle();
    scene.settle();
    scene.assert("Protected", "True");
}

#[test]
fn separate_voters_are_neither_protected_nor_restored_in_place() {
    let spec =
        json!({"components": [{"name": "keeper", "members": 3}], "backup": {"storeName": "vault"}});
    let mut scene = Scene::of(Shape::Parts, json!({}), spec);
    scene.world.settle();
    scene.settle();
    scene.complete("a", &["a"]);
    scene.assert("Protected", "False NotRestorable: spec.components[keeper]");
    assert_failed(&order(scene, None), "RestoreRefused", "separate voters");
}

#[test]
fn one_member_cannot_declare_a_running_restore_loaded() {
    let spec = json!({"members": 3, "restoreFrom": from()});
    let mut scene = Scene::of(Shape::Leaderless, json!({"restorePhase": "running"}), spec);
    scene.world.settle_with_obstacles();
    scene.restored_member = Some("orders-1");
    scene.settle();
    scene.assert("Restored", "False Restoring");
    assert!(matches!(scene.task(), Some(Task::Restore(it, _)) if it.members.len() == 2));
    scene.answer(&json!({"restored": {"backup": "nightly", "time": scene.now}}));
    scene.assert("Restored", "True");
}

#[test]
fn a_restored_database_survives_the_restore_of_its_namespace() {
    let spec = json!({"members": 1, "restoreFrom": from()});
    let mut scene = Scene::new(spec.clone());
    scene.world.restored = true;
    scene.world.settle();
    scene.settle();
    scene.world.settle();
    let annotations = scene.world.database.metadata.annotations.clone();
    scene.world.recreate(spec);
    scene.world.database.metadata.annotations = annotations;
    scene.world.settle();
    scene.settle();
    scene.assert("Ready", "True");
    assert_eq!(scene.task(), None);
}

#[test]
fn warnings_of_a_restore_stay_in_its_condition() {
    let mut scene = Scene::new(json!({"members": 1, "restoreFrom": from()}));
    scene.world.restored = true;
    scene.world.settle();
    let warning = json!([{"member": "orders-0", "verb": "restore", "message": "x is missing"}]);
    scene.world.database.status.as_mut().unwrap().warnings = read(warning);
    scene.settle();
    scene.world.settle();
    scene.assert(
        "Restored",
        "True Restored: a backup of orders; warning: x is missing",
    );
}

#[test]
fn the_switch_waits_for_an_unreachable_node() {
    let mut scene = staged();
    let conditions = json!([{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "True"}]);
    let pod = &mut scene.world.objects.pods[2];
    pod.status = read(json!({"phase": "Running", "conditions": conditions}));
    scene.world.agents.remove(&pod.name_any());
    report(&mut scene, &PREPARED);
    let said = json!(scene.operations[0].status).to_string();
    assert!(said.contains("the switch waits: the node of"), "{said}");
    assert!(!stops_members(&scene));
    scene.world.objects.pods.pop();
    scene.settle();
    assert!(stops_members(&scene));

    let overdue = scene.now - SignedDuration::from_hours(1);
    scene.world.objects.pods[0].metadata.deletion_timestamp = Some(overdue.into());
    let snapshot = scene.snapshot();
    record_status(&mut scene, &snapshot);
    scene.assert("Degraded", "True PodTerminating");
}

fn record_status(scene: &mut Scene, snapshot: &Snapshot) {
    let validation = validate::validate(snapshot);
    let plan = reconcile::plan(snapshot, &validation);
    scene.world.database.status = Some(status::status(snapshot, &validation, &plan));
}

#[test]
fn backups_of_the_replaced_cluster_do_not_protect_a_stopped_database() {
    let mut scene = Scene::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    scene.settle();
    scene.complete("a", &["a"]);
    scene.world.edit(json!({"stopped": true}));
    scene.world.settle();
    let mut scene = order(scene, None);
    report(&mut scene, &PREPARED);
    scene.assert("Protected", "True");
    let secret = scene.world.objects.secret.as_mut().unwrap();
    secret
        .labels_mut()
        .insert(labels::CLUSTER_UID.into(), "trial".into());
    scene.world.objects.claims.clear();
    for _ in 0..2 {
        let snapshot = scene.snapshot();
        record_status(&mut scene, &snapshot);
    }
    scene.settle();
    scene.assert("Available", "False Stopped");
    scene.assert("Protected", "False NoBackupYet");
    assert!(json!(scene.world.database.status)["backup"]["lastBackupTime"].is_null());
}

/// Otherwise the restored members would restart after the switch, to turn archiving on.
#[test]
fn staged_members_spool_their_log_if_the_target_archives_it() {
    for archives in [false, true] {
        let backup = json!({"storeName": "vault", "logArchive": archives});
        let scene = order(Scene::new(json!({"members": 3, "backup": backup})), None);
        let mut snapshot = scene.snapshot();
        let wanted = validate::routed(&snapshot).unwrap();
        let staging = snapshot.objects.counterpart.as_mut().unwrap();
        let target = std::mem::replace(&mut snapshot.database, (*staging.database).clone());
        staging.database = target.into();
        let view = view::view(&snapshot, &wanted, &[], Stage::Disabled);
        assert_eq!(view.log_archive, archives);
    }
}
