//! A restore is complete or refused.

use backlot_api::Operation;
use backlot_api::job::Task;
use backlot_core::plan::Write;
use backlot_core::{reconcile, status, validate};
use serde_json::{Value, json};

use crate::scene::{Scene, read};
use crate::world::Shape;

fn from() -> Value {
    json!({"store": "vault", "database": "orders"})
}

/// Orders an in-place restore.
fn order(mut scene: Scene, replaces: Option<&str>) -> Scene {
    let own = json!(scene.world.database.status)["clusterUid"].take();
    let restore = json!({"from": from(), "replaces": replaces.map_or(own, Value::from)});
    let operation: Operation = read(json!({
        "metadata": {"name": "back", "uid": "back", "creationTimestamp": scene.now},
        "spec": {"database": "orders", "restore": restore},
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
    let failed = scene.operations[0]
        .status
        .as_ref()
        .unwrap()
        .conditions
        .last()
        .unwrap();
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
fn an_in_place_restore_needs_consent_and_an_accepted_spec() {
    let scene = order(Scene::new(json!({"members": 3})), Some("another"));
    assert_failed(&scene, "RestoreRefused", "spec.restore.replaces");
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
fn a_backup_that_does_not_fit_one_volume_protects_nothing() {
    let spec = json!({"members": 3, "backup": {"store": "vault"}});
    let mut scene = Scene::of(Shape::Quorum, json!({"restoreSpaceFactor": 2}), spec);
    scene.settle();
    scene.complete("a", &["a"]);
    scene.assert("Protected", "True");
    scene.backups[0]
        .status
        .as_mut()
        .unwrap()
        .taken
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
    let spec = json!({"components": {"keeper": {"members": 3}}, "backup": {"store": "vault"}});
    let mut scene = Scene::of(Shape::Parts, json!({}), spec);
    scene.world.settle();
    scene.settle();
    scene.complete("a", &["a"]);
    scene.assert("Protected", "False NotRestorable: spec.components.keeper");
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
