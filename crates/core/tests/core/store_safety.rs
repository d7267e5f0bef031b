//! Damage reports, the final log archive, and the isolation of namespaces in a store.

use backlot_api::Reason;
use backlot_api::job::Task;
use backlot_api::labels;
use backlot_core::backup::{Act, archiver, probes};
use backlot_core::database::{reconcile, status};
use backlot_core::lifecycle::validate;
use backlot_core::planning::plan::{Plan, Write};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::scene::{Scene, read};

fn protected() -> Scene {
    let mut scene =
        Scene::new(json!({"members": 3, "backup": {"storeName": "vault", "logArchive": true}}));
    scene.log = read(json!({"since": 0, "state": "current"}));
    scene.settle();
    scene.complete("a", &["a"]);
    scene.assert("Protected", "True");
    scene
}

fn backup_status(scene: &Scene) -> Value {
    json!(scene.world.database.status)["backup"].take()
}

/// Plans one reconcile and records its status.
fn plan(scene: &mut Scene) -> Plan {
    let snapshot = scene.snapshot();
    let validation = validate::validate(&snapshot);
    let plan = reconcile::plan(&snapshot, &validation);
    scene.world.database.status = Some(status::status(&snapshot, &validation, &plan));
    plan
}

fn deleted(plan: &Plan) -> Vec<&str> {
    let names = plan.writes.iter().filter_map(|write| match write {
        Write::Delete { target, .. } => Some(&*target.name),
        _ => None,
    });
    names.collect()
}

#[test]
fn a_gap_ends_protection_until_an_automatic_backup_follows() {
    let mut scene = protected();
    let start = scene.now;
    let problem = json!({"backupFinished": start.as_second(), "recoverableTo": start.as_second(), "message": "segment 02"});
    scene.archive = read(json!({"problem": problem}));
    scene.pass(3);
    scene.assert("Protected", "False ArchiveDamaged");
    assert_eq!(backup_status(&scene)["latestRestoreTime"], json!(start));
    scene.complete("b", &["a", "b"]);
    scene.assert("Protected", "True");
    assert_eq!(
        backup_status(&scene)["earliestRestoreTime"],
        json!(scene.now)
    );
    scene.pass(3);
    assert_eq!(scene.task(), None);
}

#[test]
fn recovery_and_verification_start_where_the_log_does() {
    let backup = json!({"storeName": "vault", "logArchive": true, "verify": "Daily"});
    let mut scene = Scene::new(json!({"members": 1, "backup": backup}));
    scene.settle();
    scene.complete("a", &["a"]);
    scene.log = read(json!({"since": scene.now.as_second() + 1, "state": "current"}));
    scene.pass(1);
    scene.complete("b", &["a", "b"]);
    assert_eq!(
        backup_status(&scene)["earliestRestoreTime"],
        json!(scene.now)
    );
    let from = scene.trial.unwrap().spec.restore_from.unwrap();
    assert_eq!(
        (from.backup_name.as_deref(), from.target_time),
        (Some("b"), Some(scene.now))
    );
}

#[test]
fn a_stop_or_a_deletion_waits_for_the_archiver_but_not_forever() {
    for (is_deleted, is_store_up) in [(false, true), (false, false), (true, true), (true, false)] {
        let mut scene = protected();
        scene.world.database.spec.stopped = !is_deleted;
        scene.world.database.metadata.deletion_timestamp = is_deleted.then(|| scene.now.into());
        assert_eq!(plan(&mut scene).writes, []);
        assert!(archiver::is_served(&scene.world.database));
        if is_store_up {
            scene.archive = read(json!({"draining": true}));
        } else {
            scene.now += SignedDuration::from_mins(2);
        }
        let last = plan(&mut scene);
        assert_eq!(deleted(&last).len(), 3);
        assert_eq!(
            last.events
                .iter()
                .any(|it| it.reason == Reason::FinalLogNotArchived),
            !is_store_up
        );
        scene.world.objects.pods.clear();
        let writes = plan(&mut scene).writes;
        if is_deleted {
            assert!(format!("{writes:?}").contains("finalizers"));
        } else {
            scene.settle();
            scene.assert(
                "Protected",
                if is_store_up {
                    "True"
                } else {
                    "False FinalLogNotArchived"
                },
            );
        }
    }
}

#[test]
fn an_asynchronous_leader_stops_before_its_followers() {
    let mut scene = Scene::new(json!({"members": 3, "durability": "Async"}));
    scene.world.edit(json!({"stopped": true}));
    assert_eq!(deleted(&plan(&mut scene)), ["orders-0"]);
    scene.world.settle();
    assert!(scene.world.objects.pods.is_empty());
}

#[test]
fn a_restore_reads_only_its_namespaces_backups_without_consent() {
    for (consent_for, owner) in [("another", Some("namespace-1")), ("namespace-1", None)] {
        let mut scene = Scene::new(
            json!({"members": 1, "restoreFrom": {"storeName": "vault", "databaseName": "old"}}),
        );
        scene.stores[0].spec.restore_grants = read(
            json!([{"fromNamespace": "default", "toNamespace": "default", "toNamespaceUid": consent_for}]),
        );
        scene.settle();
        assert!(
            matches!(scene.task(), Some(Task::Restore(_, it)) if it.namespace_uid.as_deref() == owner)
        );
        assert!(
            json!(scene.mover.unwrap().1)
                .to_string()
                .contains(r#""subPath":"default""#)
        );
    }
}

#[test]
fn backup_slots_are_shared_among_namespaces() {
    for (running, minutes, starts) in [
        (&["default"][..], 0, true),
        (&["default", "a"], 0, false),
        (&["a", "a", "b"], 0, true),
        (&["a", "a", "b", "c"], 0, false),
        (&["a", "a", "b", "c"], 60, true),
    ] {
        let mut scene = Scene::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
        for namespace in running {
            let labels = json!({labels::STORE: "vault", labels::JOB: "backup-1"});
            let metadata = json!({"name": format!("mover.{namespace}.db"), "labels": labels, "creationTimestamp": scene.now});
            scene
                .other_movers
                .push(read::<Pod>(json!({"metadata": metadata})).into());
        }
        scene.pass(minutes);
        assert_eq!(scene.task().is_some(), starts, "{running:?}");
    }
}

#[test]
fn a_ready_store_is_probed_again_and_its_failure_ends_protection() {
    let mut scene = protected();
    let now = scene.now;
    let probed = |status, reason| {
        let ready = json!({"type": "Ready", "status": status, "reason": reason, "message": "", "lastTransitionTime": now});
        read(json!({"lastProbeTime": now, "conditions": [ready]}))
    };
    scene.stores[0].status = probed("True", "StoreAvailable");
    let after = |minutes| {
        probes::acts(
            &scene.stores[0],
            None,
            None,
            now + SignedDuration::from_mins(minutes),
        )
    };
    assert_eq!(after(4), []);
    assert!(matches!(after(5)[..], [Act::Start(_)]));
    scene.stores[0].status = probed("False", "StoreFailed");
    scene.settle();
    scene.assert("Protected", "False StoreFailed");
}

#[test]
fn backups_of_an_earlier_namespace_protect_only_with_consent() {
    let mut scene = protected();
    let status = scene.backups[0].status.as_mut().unwrap();
    assert_eq!(
        status.namespace_uid.replace("earlier".into()).unwrap(),
        "namespace-1"
    );
    scene.settle();
    scene.assert("Protected", "False NoBackupYet");
    scene.stores[0].spec.restore_grants =
        read(json!([{"fromNamespace": "default", "toNamespace": "default"}]));
    scene.settle();
    scene.assert("Protected", "True");
    scene.pass(24 * 60);
    assert!(matches!(scene.task(), Some(Task::Backup(_, it)) if it.inherits_backups));
}

#[test]
fn a_backup_is_taken_before_the_log_outgrows_a_restore() {
    let mut scene = protected();
    let newest = scene.now.as_second();
    for (mebibytes, is_due, condition) in [
        (400, false, "True"),
        (500, true, "True"),
        (1000, true, "False NotRestorable"),
    ] {
        scene.archive = read(json!({"newestBackup": newest, "logBytes": mebibytes << 20}));
        scene.pass(3);
        assert_eq!(scene.task().is_some(), is_due);
        scene.assert("Protected", condition);
    }
    scene.complete("b", &["a", "b"]);
    scene.pass(3);
    scene.assert("Protected", "True");
    assert_eq!(scene.task(), None);
}

#[test]
fn a_backup_that_the_store_has_lost_is_replaced() {
    let mut scene = protected();
    for condition in ["True", "False ArchiveDamaged"] {
        scene.archive = read(json!({"checkedAt": scene.now.as_second()}));
        scene.pass(3);
        scene.assert("Protected", condition);
    }
    scene.complete("b", &["b"]);
    scene.assert("Protected", "True");
}

#[test]
fn an_archiver_is_not_replaced_while_members_shut_down() {
    for (is_stopped, grace, stays) in [(true, 30, true), (true, -1, false), (false, 30, false)] {
        let mut scene = protected();
        scene.world.database.spec.stopped = is_stopped;
        let end = scene.now + SignedDuration::from_secs(grace);
        scene.world.objects.pods[0].metadata.deletion_timestamp = Some(end.into());
        let databases = [scene.world.database.clone().into()];
        let mut wanted = archiver::wanted(&databases, scene.offers(), &scene.snapshot().operator);
        let metadata = json!({"name": wanted[0].name, "labels": {labels::JOB: "archive-earlier"}});
        let pods =
            [read::<Pod>(json!({"metadata": metadata, "status": {"phase": "Running"}})).into()];
        archiver::defer_replacement(&mut wanted, &pods, &scene.world.objects.pods, scene.now);
        assert_eq!(archiver::acts(wanted, &pods).is_empty(), stays);
    }
}

#[test]
fn an_archiver_is_not_replaced_during_a_cascading_deletion() {
    for (finalizer, is_namespace_deleted, stays) in [
        ("foregroundDeletion", false, true),
        (labels::FINALIZER, true, true),
        (labels::FINALIZER, false, false),
    ] {
        let mut scene = protected();
        scene.world.database.metadata.deletion_timestamp = Some(scene.now.into());
        scene.world.database.metadata.finalizers = Some(vec![finalizer.to_owned()]);
        let databases = [scene.world.database.clone().into()];
        let mut wanted = archiver::wanted(&databases, scene.offers(), &scene.snapshot().operator);
        let metadata = json!({"name": wanted[0].name, "labels": {labels::JOB: "archive-earlier"}});
        let pods = [read(
            json!({"metadata": metadata, "status": {"phase": "Running"}}),
        )];
        let deleted = is_namespace_deleted.then_some(scene.now);
        let namespaces = [read(
            json!({"metadata": {"name": wanted[0].namespace, "deletionTimestamp": deleted}}),
        )];
        archiver::keep_during_cascade(&mut wanted, &pods, &databases, &namespaces, scene.now);
        assert_eq!(archiver::acts(wanted, &pods).is_empty(), stays);
    }
}

#[test]
fn a_deleted_database_without_its_secret_outlives_its_pods() {
    let mut scene = protected();
    let deleted = Some(scene.now.into());
    scene.world.objects.secret = None;
    scene.world.database.spec.deletion_policy = read(json!("Retain"));
    scene.world.database.metadata.finalizers = Some(vec![labels::FINALIZER.to_owned()]);
    for pod in &mut scene.world.objects.pods {
        pod.metadata.deletion_timestamp.clone_from(&deleted);
    }
    scene.world.database.metadata.deletion_timestamp = deleted;
    let plan = scene.world.step().plan;
    assert!(
        plan.activities
            .iter()
            .any(|it| it.message.contains("stop first")),
        "{plan:?}"
    );
}

#[test]
fn a_stop_before_the_backup_that_a_fork_needs_is_not_protected() {
    let mut scene = protected();
    scene.world.database.spec.stopped = true;
    let problem = json!({"backupFinished": scene.now.as_second(), "message": "forked"});
    scene.archive = read(json!({"draining": true, "problem": problem}));
    assert_eq!(deleted(&plan(&mut scene)).len(), 3);
    scene.world.objects.pods.clear();
    plan(&mut scene);
    scene.settle();
    scene.assert("Protected", "False FinalLogNotArchived");
}

#[test]
fn a_gap_fails_the_final_archive_but_a_damaged_backup_with_a_fallback_does_not() {
    for (gap, fallback_age, is_archived) in
        [(None, 60, true), (Some(2), 60, false), (None, 0, false)]
    {
        let mut scene = protected();
        scene.world.database.spec.stopped = true;
        let problem =
            json!({"backupFinished": scene.now.as_second(), "recoverableTo": gap, "message": ""});
        let from = scene.now.as_second() - fallback_age;
        scene.archive =
            read(json!({"draining": true, "recoverableFrom": from, "problem": problem}));
        plan(&mut scene);
        let status = json!(scene.world.database.status);
        assert_eq!(status["stop"]["logArchived"], is_archived);
    }
}

#[test]
fn a_vanished_backup_is_reported_and_replaced_without_a_log_archive() {
    let mut scene = Scene::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    scene.settle();
    scene.complete("a", &["a"]);
    scene.presence = Some(json!({"damaged": "missing"}));
    scene.pass(60);
    scene.assert("Protected", "False ArchiveDamaged");
    scene.complete("b", &["b"]);
    scene.assert("Protected", "True");

    scene.presence = None;
    scene.pass(60);
    assert!(matches!(scene.task(), Some(Task::CheckPresence(_, id)) if id == "b"));
    scene.pass(24 * 60);
    assert!(matches!(scene.task(), Some(Task::Backup(..))));
}

#[test]
fn the_backup_of_a_stopped_database_is_checked() {
    let mut scene = protected();
    scene.world.database.spec.stopped = true;
    scene.archive = read(json!({"draining": true}));
    plan(&mut scene);
    scene.world.objects.pods.clear();
    plan(&mut scene);
    for (outcome, protected) in [
        (json!({"failed": "403"}), "False StoreFailed"),
        (json!("done"), "True"),
        (json!({"damaged": "missing"}), "False ArchiveDamaged"),
    ] {
        scene.presence = Some(outcome);
        scene.pass(60);
        scene.assert("Protected", protected);
    }
}

#[test]
fn a_successful_check_does_not_hide_a_failed_backup() {
    let mut scene = Scene::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    scene.settle();
    scene.complete("a", &["a"]);
    scene.pass(24 * 60);
    scene.answer(&json!({"failed": "the store is full"}));
    scene.world.database.spec.stopped = true;
    scene.world.objects.pods.clear();
    plan(&mut scene);
    for outcome in [json!({"failed": "403"}), json!("done")] {
        scene.presence = Some(outcome);
        scene.pass(60);
    }
    scene.assert("Protected", "False BackupFailed");
}

#[test]
fn an_archive_failure_during_the_shutdown_is_reported() {
    for is_deleted in [false, true] {
        let mut scene = protected();
        scene.world.database.spec.stopped = !is_deleted;
        scene.world.database.metadata.deletion_timestamp = is_deleted.then(|| scene.now.into());
        scene.archive = read(json!({"draining": true}));
        plan(&mut scene);
        scene.archive = read(json!({"draining": true, "drainFailed": true}));
        let events = plan(&mut scene).events;
        assert!(
            events
                .iter()
                .any(|it| it.reason == Reason::FinalLogNotArchived)
        );
        if !is_deleted {
            scene.world.objects.pods.clear();
            plan(&mut scene);
            scene.settle();
            scene.assert("Protected", "False FinalLogNotArchived");
        }
    }
}
