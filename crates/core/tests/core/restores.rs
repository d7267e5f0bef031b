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

use crate::fixture::{Fixture, read};
use crate::world::Shape;

fn from() -> Value {
    json!({"storeName": "vault", "databaseName": "orders"})
}

/// Requests an in-place restore.
fn order(fixture: Fixture, replaces: Option<&str>) -> Fixture {
    order_with(fixture, replaces, json!({}))
}

/// Requests an in-place restore, with additional fields for the operation's `spec.restore`.
fn order_with(mut fixture: Fixture, replaces: Option<&str>, mut restore: Value) -> Fixture {
    let own = json!(fixture.world.database.status)["clusterUid"].take();
    restore["from"] = from();
    restore["clusterUid"] = replaces.map_or(own, Value::from);
    let operation: DatabaseOperation = read(json!({
        "metadata": {"name": "back", "uid": "back", "creationTimestamp": fixture.now},
        "spec": {"databaseName": "orders", "restore": restore},
    }));
    fixture.operations = vec![operation.into()];
    fixture.settle();
    fixture
}

fn staged() -> Fixture {
    order(Fixture::new(json!({"members": 3})), None)
}

/// Sets the conditions of the in-place restore's temporary Database, each given as
/// `TYPE STATUS REASON`.
fn report(fixture: &mut Fixture, conditions: &[&str]) {
    let conditions = conditions.iter().map(|it| {
        let words: Vec<_> = it.split(' ').collect();
        json!({"type": words[0], "status": words[1], "reason": words[2], "message": "details", "lastTransitionTime": fixture.now})
    });
    let status = read(json!({"conditions": conditions.collect::<Vec<_>>()}));
    fixture.temporary_database.as_mut().unwrap().status = status;
    fixture.settle();
}

const PREPARED: [&str; 2] = ["Restored True Restored", "Available False Stopped"];

fn stops_members(fixture: &Fixture) -> bool {
    let snapshot = fixture.snapshot();
    let plan = reconcile::plan(&snapshot, &validate::validate(&snapshot));
    plan.writes
        .iter()
        .any(|it| matches!(it, Write::Delete { .. }))
}

fn assert_failed(fixture: &Fixture, reason: &str, words: &str) {
    let status = fixture.operations[0].status.as_ref().unwrap();
    assert!(status.start_time.is_some() && status.start_time <= status.completion_time);
    let failed = status.conditions.last().unwrap();
    assert_eq!((&*failed.type_, &*failed.reason), ("Failed", reason));
    assert!(failed.message.contains(words), "{}", failed.message);
    assert!(fixture.temporary_database.is_none() && !stops_members(fixture));
    assert!(json!(fixture.world.database.status)["backup"]["stagingDatabase"].is_null());
}

#[test]
fn no_member_stops_before_the_restored_cluster_is_verified() {
    let mut fixture = staged();
    fixture.pass(600);
    assert!(!stops_members(&fixture) && !fixture.operations[0].is_over());
    report(&mut fixture, &PREPARED[..1]);
    assert!(!stops_members(&fixture));
    report(&mut fixture, &PREPARED);
    assert!(stops_members(&fixture) && !fixture.operations[0].is_over());
}

#[test]
fn an_image_inspection_only_delays_the_switch() {
    let mut fixture = staged();
    fixture.is_inspecting = true;
    report(&mut fixture, &PREPARED);
    assert!(!fixture.operations[0].is_over() && fixture.temporary_database.is_some());
    fixture.is_inspecting = false;
    fixture.settle();
    assert!(stops_members(&fixture));
}

#[test]
fn a_restore_whose_data_was_replaced_again_names_the_original_volumes() {
    let mut fixture = staged();
    report(&mut fixture, &PREPARED);
    let status = fixture.world.database.status.as_mut().unwrap();
    let switch = status.backup.as_mut().unwrap().in_place.as_mut().unwrap();
    (switch.operation, switch.replaces) = ("later".into(), "first".into());
    let mut operation = DatabaseOperation::clone(&fixture.operations[0]);
    operation.spec.restore.as_mut().unwrap().cluster_uid = "original".into();
    (fixture.operations, fixture.temporary_database) = (vec![operation.into()], None);
    fixture.settle();
    let reported = json!(fixture.operations[0].status).to_string();
    assert!(reported.contains("Superseded") && reported.contains("cluster-uid=original"));
    assert!(!reported.contains("not changed"), "{reported}");
}

#[test]
fn a_failed_in_place_restore_leaves_the_database_running() {
    for reason in ["RestoreFailed", "VerificationFailed"] {
        let mut fixture = staged();
        report(&mut fixture, &[&format!("Restored False {reason}")]);
        assert_failed(&fixture, reason, "details. The Database was not changed");
    }
    let mut fixture = staged();
    report(&mut fixture, &["Degraded True PodNotStarting"]);
    fixture.pass(31);
    assert_failed(&fixture, "RestoreFailed", "staging Database restore-orders");
}

#[test]
fn an_in_place_restore_continues_after_a_long_retry() {
    let mut fixture = staged();
    let conditions = [
        "Restored False RestoreRetrying",
        "Degraded True RestoreRetrying",
    ];
    report(&mut fixture, &conditions);
    fixture.pass(60);
    let staging = fixture.temporary_database.as_mut().unwrap();
    let status = staging.status.as_mut().unwrap();
    status.conditions[0].reason = "Restoring".into();
    status.backup = read(json!({"lastRestoreProgressTime": fixture.now}));
    fixture.settle();
    assert!(!fixture.operations[0].is_over());
}

#[test]
fn an_in_place_restore_completes_if_the_restored_data_is_at_a_resource_limit() {
    let mut fixture = staged();
    report(&mut fixture, &PREPARED);
    for (reason, is_complete) in [("MembersNotReady", false), ("WritesBlocked", true)] {
        let status = fixture.world.database.status.as_mut().unwrap();
        let switch = status.backup.as_mut().unwrap().in_place.as_mut().unwrap();
        switch.replaces = "previous".into();
        let ready = status
            .conditions
            .iter_mut()
            .find(|it| it.type_ == "Ready")
            .unwrap();
        (ready.status, ready.reason) = ("False".into(), reason.into());
        fixture.settle();
        assert_eq!(fixture.operations[0].is_over(), is_complete, "{reason}");
    }
}

#[test]
fn an_in_place_restore_that_breaks_running_clients_must_be_acknowledged() {
    let restore = |acknowledged: Option<bool>| {
        let backup = json!({"restoreNeedsClientRestart": true});
        let fixture = Fixture::of(Shape::Quorum, backup, json!({"members": 3}));
        order_with(
            fixture,
            None,
            json!({"acknowledgeClientRestart": acknowledged}),
        )
    };
    for acknowledged in [None, Some(false)] {
        let refused = restore(acknowledged);
        assert_failed(&refused, "RestoreRefused", "acknowledgeClientRestart: true");
    }
    assert!(restore(Some(true)).temporary_database.is_some());
}

#[test]
fn in_place_restore_needs_the_cluster_uid_and_an_accepted_spec() {
    let fixture = order(Fixture::new(json!({"members": 3})), Some("another"));
    assert_failed(&fixture, "RestoreRefused", "spec.restore.clusterUid");
    for (edit, words) in [
        (json!({"members": 1000}), "spec is refused"),
        (
            json!({"changes": {"approval": "Manual"}, "members": 5}),
            "the Database has a pending plan",
        ),
    ] {
        let mut fixture = staged();
        fixture.world.edit(edit);
        report(&mut fixture, &PREPARED);
        assert_failed(&fixture, "RestoreRefused", words);
    }
}

#[test]
fn deleting_the_operation_or_the_staging_database_cancels_the_restore() {
    let mut fixture = staged();
    fixture.operations.clear();
    fixture.settle();
    assert_eq!(fixture.temporary_database, None);

    let mut fixture = staged();
    report(&mut fixture, &PREPARED);
    fixture.temporary_database = None;
    let snapshot = fixture.snapshot();
    let validation = validate::validate(&snapshot);
    let plan = reconcile::plan(&snapshot, &validation);
    assert_eq!(plan.writes, []);
    fixture.world.database.status = Some(status::status(&snapshot, &validation, &plan));
    fixture.settle();
    assert_failed(&fixture, "RestoreFailed", "was deleted");
}

#[test]
fn an_impossible_restore_ends_until_the_spec_is_edited() {
    let mut fixture = Fixture::new(json!({"members": 1, "restoreFrom": from()}));
    fixture.settle();
    for _ in 0..5 {
        fixture.answer(&json!({"failed": "no answer"}));
        fixture.pass(10);
    }
    fixture.assert(
        "Restored",
        "False RestoreFailed: the restore failed after 5 attempts: no answer",
    );
    assert_eq!(fixture.task(), None);
    fixture.world.edit(json!({"storage": {"size": "10Gi"}}));
    fixture.world.settle_with_obstacles();
    fixture.settle();
    assert!(matches!(fixture.task(), Some(Task::Restore(_, it)) if it.max_bytes == Some(9 << 30)));
    fixture.answer(&json!({"refused": "a gap"}));
    fixture.pass(600);
    fixture.assert("Restored", "False RestoreFailed: a gap");
    assert_eq!(fixture.task(), None);
}

#[test]
fn a_failed_restore_is_retried_in_a_pod_with_the_new_memory() {
    let mut fixture = Fixture::new(json!({"members": 1, "restoreFrom": from()}));
    fixture.settle();
    fixture.answer(&json!({"refused": "too little memory"}));
    fixture
        .world
        .edit(json!({"resources": {"limits": {"memory": "7Gi"}}}));
    for _ in 0..40 {
        fixture.settle();
        if fixture.task().is_some() {
            break;
        }
        drop(fixture.world.step());
    }
    assert!(matches!(fixture.task(), Some(Task::Restore(..))));
    let pod = json!(fixture.world.objects.pod("orders-0"));
    assert_eq!(
        pod["spec"]["containers"][0]["resources"]["limits"]["memory"],
        (7_u64 << 30).to_string()
    );
}

#[test]
fn status_names_the_data_that_backups_exclude() {
    let method = json!({"name": "dump", "consistency": "sample", "excludes": "queued messages"});
    let spec = json!({"members": 3, "backup": {"storeName": "vault"}});
    let mut fixture = Fixture::of(Shape::Quorum, json!({"methods": [method]}), spec);
    fixture.settle();
    fixture.complete("a", &["a"]);
    let protected = fixture.world.condition("Protected");
    assert!(
        protected.contains("backups do not contain queued messages"),
        "{protected}"
    );
}

#[test]
fn a_backup_that_does_not_fit_one_volume_protects_nothing() {
    let spec = json!({"members": 3, "backup": {"storeName": "vault"}});
    let mut fixture = Fixture::of(Shape::Quorum, json!({"restoreSpaceFactor": 2}), spec);
    fixture.settle();
    fixture.complete("a", &["a"]);
    fixture.assert("Protected", "True");
    fixture.backups[0]
        .status
        .as_mut()
        .unwrap()
        .result
        .as_mut()
        .unwrap()
        .bytes = 500 << 20;
    fixture.settle();
    fixture.assert(
        "Protected",
        "False NotRestorable: the newest backup is 500 MiB",
    );
    fixture.world.edit(json!({"storage": {"size": "2Gi"}}));
    fixture.world.settle();
    fixture.settle();
    fixture.assert("Protected", "True");
}

#[test]
fn separate_voters_are_neither_protected_nor_restored_in_place() {
    let spec =
        json!({"components": [{"name": "keeper", "members": 3}], "backup": {"storeName": "vault"}});
    let mut fixture = Fixture::of(Shape::Parts, json!({}), spec);
    fixture.world.settle();
    fixture.settle();
    fixture.complete("a", &["a"]);
    fixture.assert("Protected", "False NotRestorable: spec.components[keeper]");
    assert_failed(&order(fixture, None), "RestoreRefused", "separate voters");
}

#[test]
fn a_running_restore_accepts_separate_voters() {
    let spec = json!({"components": [{"name": "keeper", "members": 3}], "restoreFrom": from()});
    let mut fixture = Fixture::of(Shape::Parts, json!({"restorePhase": "running"}), spec);
    fixture.world.settle();
    fixture.settle();
    let Some(Task::Restore(cluster, choice)) = fixture.task() else {
        panic!("{}", fixture.world.condition("Ready"));
    };
    // The voters take part, but only after the members that store the data.
    let is_voter = cluster.members.iter().map(|it| it.name.contains("keeper"));
    let storing = choice.spread_over.unwrap() as usize;
    assert!(is_voter.eq([vec![false; storing], vec![true; 3]].concat()));
}

#[test]
fn a_running_restore_needs_room_for_each_members_share_of_the_replicas() {
    let spec = json!({"members": 3, "backup": {"storeName": "vault"}});
    let mut fixture = Fixture::of(Shape::Quorum, json!({"restorePhase": "running"}), spec);
    fixture.settle();
    fixture.complete("a", &["a"]);
    for (one_copy, all_copies, protected) in [
        (2000_u64, 2000_u64, "True"),
        (1000, 3000, "False NotRestorable: the newest backup is 1000"),
        (800, 4000, "True"),
    ] {
        let space =
            json!({"unreplicatedBytes": one_copy << 20, "replicatedBytes": all_copies << 20});
        let status = fixture.backups[0].status.as_mut().unwrap();
        status.result.as_mut().unwrap().restore_space = serde_json::from_value(space).unwrap();
        fixture.settle();
        fixture.assert("Protected", protected);
    }
}

#[test]
fn storage_tiers_count_towards_the_room_for_a_restore() {
    let tier = json!({"name": "front", "members": 1, "storage": {"size": "9Gi"}});
    let voters = json!({"name": "keeper", "members": 1, "storage": {"size": "100Gi"}});
    let spec = json!({
        "members": 1, "storage": {"size": "1Gi"}, "components": [tier, voters], "restoreFrom": from(),
    });
    let mut fixture = Fixture::of(Shape::Parts, json!({"restorePhase": "running"}), spec);
    fixture.world.settle();
    fixture.settle();
    let Some(Task::Restore(cluster, choice)) = fixture.task() else {
        panic!("{}", fixture.world.condition("Ready"));
    };
    assert_eq!((cluster.members.len(), choice.spread_over), (3, Some(2)));
    assert_eq!(choice.max_bytes, Some((5 << 30) / 10 * 9));
}

#[test]
fn one_member_cannot_declare_a_running_restore_loaded() {
    let spec = json!({"members": 3, "restoreFrom": from()});
    let mut fixture = Fixture::of(Shape::Leaderless, json!({"restorePhase": "running"}), spec);
    fixture.world.settle_with_obstacles();
    fixture.restored_member = Some("orders-1");
    fixture.settle();
    fixture.assert("Restored", "False Restoring");
    assert!(matches!(fixture.task(), Some(Task::Restore(it, _)) if it.members.len() == 2));
    fixture.answer(&json!({"restored": {"backup": "nightly", "time": fixture.now}}));
    fixture.assert("Restored", "True");
}

#[test]
fn removing_restore_from_does_not_expose_partial_data() {
    let spec = json!({"members": 3, "restoreFrom": from()});
    let mut fixture = Fixture::of(Shape::Leaderless, json!({"restorePhase": "running"}), spec);
    fixture.world.settle_with_obstacles();
    fixture.settle();
    fixture.world.edit(json!({"restoreFrom": null}));
    fixture.world.settle_with_obstacles();
    fixture.settle();
    fixture.assert("Restored", "False Restoring");
    assert!(matches!(fixture.task(), Some(Task::Restore(..))));
    assert!(fixture.snapshot().objects.binding.is_none());

    fixture.restored_member = Some("orders-1");
    fixture.answer(&json!({"restored": {"backup": "nightly", "time": fixture.now}}));
    fixture.world.settle();
    fixture.assert("Ready", "True");
    let database = fixture.snapshot().database;
    let accepted = database.status.unwrap().accepted_spec.unwrap();
    assert_eq!(*accepted, database.spec);
}

#[test]
fn removing_restore_from_does_not_bootstrap_an_empty_database() {
    let mut fixture = Fixture::new(json!({"members": 1, "restoreFrom": from()}));
    fixture.settle();
    fixture.world.edit(json!({"restoreFrom": null}));
    fixture.world.settle_with_obstacles();
    fixture.settle();
    fixture.assert("Ready", "False Restoring");
    assert!(matches!(fixture.task(), Some(Task::Restore(..))));

    // The bootstrap precedes the verification, which must still report its result.
    fixture.answer(&json!({"restored": {"backup": "nightly", "time": fixture.now}}));
    fixture.world.restored = true;
    fixture.world.settle();
    fixture.settle();
    fixture.assert("Restored", "True");
}

#[test]
fn a_restore_without_log_replay_reports_the_period_of_the_backup() {
    let spec = json!({"members": 3, "restoreFrom": from()});
    let mut fixture = Fixture::of(Shape::Leaderless, json!({"restorePhase": "running"}), spec);
    fixture.world.settle_with_obstacles();
    fixture.restored_member = Some("orders-1");
    fixture.settle();
    let (start, end) = ("2025-01-01T02:00:00Z", "2025-01-01T04:00:00Z");
    let restored = json!({"backup": "nightly", "time": start, "backupCompletionTime": end});
    fixture.answer(&json!({"restored": restored}));
    let condition = fixture.world.condition("Restored");
    let period = format!("between {start} and {end}");
    assert!(condition.contains(&period), "{condition}");
}

#[test]
fn a_restored_database_survives_the_restore_of_its_namespace() {
    let spec = json!({"members": 1, "restoreFrom": from()});
    let mut fixture = Fixture::new(spec.clone());
    fixture.world.restored = true;
    fixture.world.settle();
    fixture.settle();
    fixture.world.settle();
    let annotations = fixture.world.database.metadata.annotations.clone();
    fixture.world.recreate(spec);
    fixture.world.database.metadata.annotations = annotations;
    fixture.world.settle();
    fixture.settle();
    fixture.assert("Ready", "True");
    assert_eq!(fixture.task(), None);
}

#[test]
fn warnings_of_a_restore_stay_in_its_condition() {
    let mut fixture = Fixture::new(json!({"members": 1, "restoreFrom": from()}));
    fixture.world.restored = true;
    fixture.world.settle();
    let warning = json!([
        {"member": "orders-0", "verb": "restore", "message": "x is missing"},
        {"member": "orders-0", "verb": "found", "message": "y is shorter"},
    ]);
    fixture.world.database.status.as_mut().unwrap().warnings = read(warning);
    fixture.settle();
    fixture.world.settle();
    fixture.assert(
        "Restored",
        "True Restored: a backup of orders; warning: x is missing; warning: y is shorter",
    );
}

#[test]
fn the_switch_waits_for_an_unreachable_node() {
    let mut fixture = staged();
    let conditions = json!([{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "True"}]);
    let pod = &mut fixture.world.objects.pods[2];
    pod.status = read(json!({"phase": "Running", "conditions": conditions}));
    fixture.world.agents.remove(&pod.name_any());
    report(&mut fixture, &PREPARED);
    let reported = json!(fixture.operations[0].status).to_string();
    assert!(
        reported.contains("restored data is waiting: the node of"),
        "{reported}"
    );
    assert!(!stops_members(&fixture));
    fixture.world.objects.pods.pop();
    fixture.settle();
    assert!(stops_members(&fixture));

    let overdue = fixture.now - SignedDuration::from_hours(1);
    fixture.world.objects.pods[0].metadata.deletion_timestamp = Some(overdue.into());
    let snapshot = fixture.snapshot();
    record_status(&mut fixture, &snapshot);
    fixture.assert("Degraded", "True PodTerminating");
}

fn record_status(fixture: &mut Fixture, snapshot: &Snapshot) {
    let validation = validate::validate(snapshot);
    let plan = reconcile::plan(snapshot, &validation);
    fixture.world.database.status = Some(status::status(snapshot, &validation, &plan));
}

#[test]
fn backups_of_the_replaced_cluster_do_not_protect_a_stopped_database() {
    let mut fixture = Fixture::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    fixture.settle();
    fixture.complete("a", &["a"]);
    fixture.world.edit(json!({"stopped": true}));
    fixture.world.settle();
    let mut fixture = order(fixture, None);
    report(&mut fixture, &PREPARED);
    fixture.assert("Protected", "True");
    let secret = fixture.world.objects.secret.as_mut().unwrap();
    secret
        .labels_mut()
        .insert(labels::CLUSTER_UID.into(), "verification".into());
    fixture.world.objects.claims.clear();
    for _ in 0..2 {
        let snapshot = fixture.snapshot();
        record_status(&mut fixture, &snapshot);
    }
    fixture.settle();
    fixture.assert("Available", "False Stopped");
    fixture.assert("Protected", "False NoBackupYet");
    assert!(json!(fixture.world.database.status)["backup"]["lastBackupTime"].is_null());
}

/// The temporary Database of an in-place restore must use the target's log archiving setting.
/// Otherwise the restored members would need a restart to enable archiving.
#[test]
fn staged_members_spool_their_log_if_the_target_archives_it() {
    for archives in [false, true] {
        let backup = json!({"storeName": "vault", "logArchive": archives});
        let fixture = order(Fixture::new(json!({"members": 3, "backup": backup})), None);
        let mut snapshot = fixture.snapshot();
        let desired = validate::routed(&snapshot).unwrap();
        let staging = snapshot.objects.counterpart.as_mut().unwrap();
        let target = std::mem::replace(&mut snapshot.database, (*staging.database).clone());
        staging.database = target.into();
        let view = view::view(&snapshot, &desired, &[], Stage::Disabled);
        assert_eq!(view.log_archive, archives);
    }
}

#[test]
fn a_running_restore_reports_progress() {
    let mut fixture = Fixture::new(json!({"members": 1, "restoreFrom": from()}));
    let progress =
        |it: &Fixture| json!(it.world.database.status)["backup"]["restoreProgress"].take();
    fixture.settle();
    fixture.report_transfer(40, Some(100), false);
    let text = "40Mi of 100Mi at 1Mi/s, 1m left";
    assert!(fixture.world.condition("Restored").ends_with(text));
    assert_eq!(progress(&fixture)["remainingSeconds"], 60);
    fixture.world.step();
    let summary = json!(fixture.world.database.status)["summary"].to_string();
    assert!(summary.contains(text), "{summary}");
    let reported = json!(fixture.now);
    fixture.pass(2);
    assert!(progress(&fixture).is_null(), "the report is outdated");
    assert!(
        fixture
            .world
            .condition("Restored")
            .ends_with("is being restored")
    );
    let backup = json!(fixture.world.database.status)["backup"].take();
    assert_eq!(backup["lastRestoreProgressTime"], reported);
}
