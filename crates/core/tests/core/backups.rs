//! Backups, restores and restore verification.

use backlot_api::job::Task;
use backlot_api::protection::Retention;
use backlot_api::{BackupStore, DatabaseBackup, labels};
use backlot_core::backup::{self, BackupAction, archiver};
use backlot_core::database::reconcile;
use backlot_core::lifecycle::validate;
use backlot_core::records::backup_settings;
use backlot_standard::backup::{LogState, LogStatus};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;

use crate::fixture::{Fixture, read};

#[test]
fn backups_run_immediately_then_on_schedule_and_objects_mirror_the_store() {
    let mut fixture = Fixture::new(json!({"members": 3, "backup": {"storeName": "vault"}}));
    fixture.settle();
    fixture.assert("Protected", "False NoBackupYet");
    let Some(Task::Backup(cluster, _)) = fixture.task() else {
        panic!()
    };
    assert_eq!(
        cluster.members.last().unwrap().name,
        "orders-0",
        "the leader is asked last"
    );
    fixture.complete("a", &["a"]);
    fixture.assert("Protected", "True");
    fixture.world.settle();
    fixture.pass(12 * 60);
    assert_eq!((fixture.backups.len(), fixture.task()), (1, None));
    fixture.now += SignedDuration::from_mins(59);
    assert_eq!(fixture.acts(), [], "nothing is written between checks");
    fixture.pass(60 * 24 * 3);
    fixture.assert("Protected", "False BackupOverdue");
    fixture.complete("b", &["b"]);
    assert_eq!(
        (fixture.backups.len(), fixture.task()),
        (1, None),
        "missed schedules cause one backup"
    );
}

#[test]
fn a_truncated_list_of_retained_backups_expires_only_older_objects() {
    let mut fixture = Fixture::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    fixture.settle();
    let all = ["a", "b", "c"];
    for name in all {
        fixture.complete(name, &all);
        fixture.pass(24 * 60);
    }
    fixture.complete("d", &["b"]);
    let results = fixture
        .backups
        .iter()
        .map(|it| json!(it)["status"]["result"].take());
    let snapshots: Vec<_> = results.map(|mut it| it["snapshot"].take()).collect();
    assert_eq!(snapshots, ["b", "c", "d"]);
}

#[test]
fn a_verification_ends_although_the_database_is_stopped() {
    let mut fixture =
        Fixture::new(json!({"members": 1, "backup": {"storeName": "vault", "verify": "Weekly"}}));
    fixture.settle();
    fixture.complete("a", &["a"]);
    fixture.world.edit(json!({"stopped": true}));
    fixture.world.settle();
    let restored = json!({"type": "Restored", "status": "False", "reason": "VerificationFailed", "message": "", "lastTransitionTime": fixture.now});
    fixture.temporary_database.as_mut().unwrap().status = read(json!({"conditions": [restored]}));
    fixture.settle();
    assert_eq!(fixture.temporary_database, None);
    fixture.assert("Protected", "False VerificationFailed");
}

/// A user reverts an in-place restore after the restored data was backed up. The newest backup then
/// holds discarded data, so a new backup is needed.
#[test]
fn newer_backup_of_an_abandoned_cluster_causes_a_new_backup() {
    let mut fixture = Fixture::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    fixture.settle();
    fixture.complete("a", &["a"]);
    fixture.pass(10);
    let mut abandoned = json!(fixture.backups[0]);
    abandoned["metadata"]["name"] = json!("abandoned");
    abandoned["status"]["clusterUid"] = json!("restored");
    abandoned["status"]["result"]["startTime"] = json!(fixture.now);
    fixture
        .backups
        .push(read::<DatabaseBackup>(abandoned).into());
    fixture.pass(1);
    fixture.assert("Protected", "False NoBackupYet");
    fixture.complete("b", &["a", "b"]);
    fixture.assert("Protected", "True");
    assert_eq!(fixture.task(), None);
}

#[test]
fn failed_backup_is_reported_and_retried_with_limited_history() {
    let mut fixture = Fixture::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    fixture.settle();
    for _ in 0..5 {
        fixture.answer(&json!({"failed": "the store is full"}));
        fixture.pass(4);
        assert_eq!(fixture.task(), None);
        fixture.assert("Protected", "False BackupFailed");
        fixture.pass(11);
    }
    assert_eq!(fixture.backups.len(), 3 + 1);
    fixture.complete("a", &["a"]);
    fixture.assert("Protected", "True");
}

#[test]
fn blocked_backup_uses_the_corrected_store_and_queued_backups_report_waiting() {
    let mut fixture = Fixture::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    fixture.settle();
    fixture.now += SignedDuration::from_secs(1);
    fixture.ask(DatabaseBackup::new(
        "second",
        read(json!({"databaseName": "orders"})),
    ));
    fixture.settle();
    assert!(
        json!(fixture.backups.last().unwrap().status)
            .to_string()
            .contains("waiting for DatabaseBackup")
    );
    let other = BackupStore::new("other", fixture.stores[0].spec.clone());
    fixture.stores.push(other.into());
    fixture.world.database.spec.backup = read(json!({"storeName": "other"}));
    fixture.mover = None;
    fixture.settle();
    assert_eq!(
        fixture.mover.unwrap().0.store.metadata.name.as_deref(),
        Some("other")
    );
}

#[test]
fn invalid_backup_settings_are_reported_and_the_default_policy_applies() {
    let mut fixture = Fixture::new(json!({"members": 1, "backup": {"storeName": "valut"}}));
    fixture.settle();
    fixture.assert("Protected", "False StoreNotFound");
    fixture
        .world
        .edit(json!({"backup": {"storeName": "vault", "schedule": "0 25 * * *"}}));
    fixture.settle();
    fixture.assert("Protected", "False InvalidSchedule");
    let unknown_zone = json!({"schedule": "0 2 * * *", "timeZone": "Mars/Olympus"});
    fixture.world.edit(json!({"backup": unknown_zone}));
    fixture.settle();
    fixture.assert("Protected", "False InvalidSchedule");
    fixture.world.edit(json!({"backup": null}));
    fixture.stores[0].spec.default_policy = read(json!({}));
    fixture.complete("a", &["a"]);
    fixture.assert("Protected", "True");
    fixture.stores[0].spec.namespace_selector = read(json!({"matchLabels": {"tier": "gold"}}));
    fixture.settle();
    let conditions = fixture.world.database.status.unwrap().conditions;
    assert!(conditions.iter().all(|it| it.type_ != "Protected"));
}

#[test]
fn log_archive_protects_only_with_a_later_backup_and_no_lag() {
    let mut fixture =
        Fixture::new(json!({"members": 3, "backup": {"storeName": "vault", "logArchive": true}}));
    assert!(fixture.world.plan().view.unwrap().log_archive);
    fixture.settle();
    fixture.complete("a", &["a"]);
    let since = fixture.now.as_second() + 1;
    fixture.log = Some(LogStatus {
        since,
        state: LogState::Current,
    });
    fixture.pass(1);
    fixture.assert("Protected", "False NoBackupYet");
    fixture.complete("b", &["a", "b"]);
    fixture.assert("Protected", "True");
    let is_extra = fixture
        .backups
        .iter()
        .map(|it| it.labels().contains_key(labels::EXTRA));
    assert_eq!(is_extra.collect::<Vec<_>>(), [false, true]);
    fixture.log = Some(LogStatus {
        since,
        state: LogState::Behind(since + 600),
    });
    fixture.settle();
    fixture.assert("Protected", "False LogArchiveLagging");
    let actual = fixture
        .world
        .database
        .status
        .clone()
        .unwrap()
        .backup
        .unwrap();
    assert_eq!(
        actual.latest_restore_time.unwrap().0.as_second(),
        since + 600
    );

    let (databases, operator) = (
        [fixture.world.database.clone().into()],
        fixture.snapshot().operator,
    );
    let desired = archiver::desired_archivers(
        &databases,
        fixture.offers(),
        &archiver::Shards::default(),
        &operator,
    );
    let mut pod: Pod = read(backup::mover_pod(&desired[0], 1, &operator));
    pod.status = read(json!({"phase": "Running"}));
    assert_eq!(archiver::plan_actions(desired, &[pod.clone().into()]), []);
    assert!(matches!(
        archiver::plan_actions(vec![], &[pod.into()])[..],
        [BackupAction::StopMover(_)]
    ));
}

#[test]
fn verification_database_is_evaluated_and_deleted_only_if_owned() {
    let mut fixture =
        Fixture::new(json!({"members": 3, "backup": {"storeName": "vault", "verify": "Weekly"}}));
    let end = |fixture: &mut Fixture, status: &str, reason: &str| {
        let actual = json!({"type": "Restored", "status": status, "reason": reason, "message": "", "lastTransitionTime": fixture.now});
        fixture.temporary_database.as_mut().unwrap().status = read(json!({"conditions": [actual]}));
        fixture.settle();
    };
    fixture.settle();
    fixture.complete("a", &["a"]);
    let mut unowned = fixture.temporary_database.clone().unwrap();
    assert_eq!(
        (unowned.spec.members, &unowned.spec.backup),
        (Some(1), &None)
    );
    assert!(
        unowned
            .metadata
            .labels
            .as_ref()
            .unwrap()
            .contains_key(labels::VERIFIES)
    );
    end(&mut fixture, "False", "VerificationFailed");
    fixture.assert("Protected", "False VerificationFailed");
    assert_eq!(fixture.temporary_database, None);
    fixture.pass(60 * 14);
    assert!(matches!(fixture.task(), Some(Task::Backup(_, order)) if order.keep.is_none()));
    fixture.complete("b", &["a", "b"]);
    end(&mut fixture, "True", "Restored");
    fixture.assert("Protected", "True");
    fixture.pass(60 * 24);
    fixture.complete("c", &["c"]);
    assert_eq!(
        fixture.temporary_database, None,
        "once a week, also when the backup that was tried is gone"
    );
    unowned.metadata.owner_references = None;
    fixture.temporary_database = Some(unowned);
    assert_eq!(fixture.acts(), []);
}

#[test]
fn bootstrap_waits_until_the_backup_is_fully_restored() {
    let from = json!({"storeName": "vault", "databaseName": "shop/orders"});
    let mut fixture = Fixture::new(json!({"members": 3, "restoreFrom": from}));
    let bootstraps = |fixture: &Fixture| {
        let snapshot = fixture.snapshot();
        !reconcile::plan(&snapshot, &validate::validate(&snapshot))
            .operations
            .is_empty()
    };
    fixture.settle();
    fixture.assert("Restored", "False RestoreNotGranted");
    assert_eq!(fixture.task(), None);
    fixture.stores[0].spec.restore_grants =
        read(json!([{"fromNamespace": "shop", "toNamespace": "default"}]));
    fixture.settle();
    fixture.answer(&json!({"failed": "no backup fits"}));
    fixture.world.step();
    fixture.assert("Ready", "False RestoreRetrying");
    fixture.pass(1);
    assert!(matches!(fixture.task(), Some(Task::Restore(it, _)) if it.repository == "shop/orders"));
    fixture.answer(&json!({"restored": {"backup": "nightly", "time": fixture.now}}));
    assert!(!bootstraps(&fixture), "the member must confirm the restore");
    assert!(fixture.snapshot().objects.binding.is_none());
    fixture.world.restored = true;
    assert!(bootstraps(&fixture));
}

/// Returns the retention and the log archiving that the next scheduled backup is taken with.
fn next_backup_policy(fixture: &mut Fixture, snapshot: &str) -> (Option<Retention>, Option<bool>) {
    fixture.world.settle();
    fixture.pass(24 * 60);
    let Some(Task::Backup(_, request)) = fixture.task() else {
        panic!("no backup is running");
    };
    let policy = (request.keep, request.log_archive);
    fixture.complete(snapshot, &[snapshot]);
    policy
}

#[test]
fn manual_approval_holds_backup_edits_that_delete_backups_or_restart_members() {
    let policy = json!({"retention": {"daily": 30}});
    let own = json!({"storeName": "vault", "retention": {"daily": 30}});
    let low = json!({"storeName": "vault", "retention": {"daily": 10}});
    let archived = json!({"logArchive": true});
    for (before, default_policy, edit) in [
        (&own, json!(null), json!({"backup": low})),
        (&own, json!(null), json!({"backup": archived})),
        (&own, json!(null), json!({"backup": low, "changes": null})),
        (&own, json!({}), json!({"backup": null})),
        (&json!(null), policy, json!({"backup": low})),
    ] {
        let spec = json!({"members": 1, "backup": before, "changes": {"approval": "Manual"}});
        let mut fixture = Fixture::new(spec);
        fixture.stores[0].spec.default_policy = read(default_policy);
        let original = next_backup_policy(&mut fixture, "a");

        fixture.world.edit(edit.clone());
        // The backup controller can see the edit before the plan is recorded.
        fixture.settle();
        assert_eq!(next_backup_policy(&mut fixture, "b"), original, "{edit}");
        assert!(!fixture.world.plan().view.unwrap().log_archive, "{edit}");
        fixture.assert("Ready", "False WaitingForApproval");

        fixture.world.approve_pending();
        assert_ne!(next_backup_policy(&mut fixture, "c"), original, "{edit}");
    }
}

#[test]
fn manual_approval_holds_the_end_of_each_kind_of_protection() {
    let snapshots = |count| json!({"volumeSnapshotClassName": "fast", "retentionCount": count});
    for (field, before, after) in [
        ("logArchive", json!(true), json!(false)),
        ("verify", json!("Daily"), json!(null)),
        ("volumeSnapshots", snapshots(5), json!(null)),
        ("volumeSnapshots", snapshots(5), snapshots(2)),
    ] {
        let backup = json!({"storeName": "vault", field: before});
        let spec = json!({"members": 1, "backup": backup, "changes": {"approval": "Manual"}});
        let mut world = Fixture::new(spec).world;
        world.settle();
        let original = world.database.spec.backup.clone();

        world.edit(json!({"backup": {field: after}}));
        world.settle();
        let in_effect = backup_settings::effective(&world.database);
        assert_eq!(in_effect, original.as_ref(), "{field}: {after}");

        world.approve_pending();
        world.settle();
        let in_effect = backup_settings::effective(&world.database);
        assert_ne!(in_effect, original.as_ref(), "{field}: {after}");
    }
}

#[test]
fn manual_approval_keeps_an_inherited_policy_whose_change_deletes_backups_or_restarts_members() {
    let low = json!({"retention": {"daily": 10}});
    let archived = json!({"retention": {"daily": 30}, "logArchive": true});
    for (default_policy, reported) in [
        (low, "retention.daily 30 → 10"),
        (archived, "log archiving enabled"),
        (json!(null), "default policy removed"),
    ] {
        let mut fixture = Fixture::new(json!({"members": 1, "changes": {"approval": "Manual"}}));
        fixture.stores[0].spec.default_policy = read(json!({"retention": {"daily": 20}}));
        next_backup_policy(&mut fixture, "a");
        fixture.stores[0].spec.default_policy = read(json!({"retention": {"daily": 30}}));
        let original = next_backup_policy(&mut fixture, "b");
        assert_eq!(original.0.unwrap().daily, 30);

        fixture.stores[0].spec.default_policy = read(default_policy);
        assert_eq!(
            next_backup_policy(&mut fixture, "c"),
            original,
            "{reported}"
        );
        let protected = fixture.world.condition("Protected");
        assert!(protected.starts_with("True"), "{protected}");
        assert!(protected.contains(reported), "{protected}");

        fixture.world.edit(json!({"changes": null}));
        fixture.world.settle();
        fixture.settle();
        let in_effect = backup_settings::effective(&fixture.world.database);
        let default_policy = fixture.stores[0].spec.default_policy.as_ref();
        assert_eq!(in_effect.map(|it| &it.policy), default_policy);
    }
}

#[test]
fn manual_approval_withholds_only_the_disruptive_part_of_a_default_policy() {
    let mut fixture = Fixture::new(json!({"members": 1, "changes": {"approval": "Manual"}}));
    fixture.stores[0].spec.default_policy = read(json!({"retention": {"daily": 30}}));
    next_backup_policy(&mut fixture, "a");

    let mut successor = fixture.stores[0].clone();
    successor.metadata.name = Some("successor".into());
    successor.spec.default_policy = read(json!({"retention": {"daily": 14, "monthly": 12}}));
    fixture.stores[0].spec.default_policy = None;
    fixture.stores.push(successor);
    fixture.settle();
    let in_effect = backup_settings::effective(&fixture.world.database).unwrap();
    let retention = in_effect.policy.retention.unwrap();
    assert_eq!(in_effect.store_name, "successor");
    assert_eq!((retention.daily, retention.monthly), (30, 12));
    let protected = fixture.world.condition("Protected");
    assert!(protected.contains("retention.daily 30 → 14"), "{protected}");
}

#[test]
fn withheld_changes_survive_a_missing_store_and_are_reported_while_stopped() {
    let mut fixture = Fixture::new(json!({"members": 1, "changes": {"approval": "Manual"}}));
    let set_daily = |fixture: &mut Fixture, daily: u32| {
        fixture.stores[0].spec.default_policy = read(json!({"retention": {"daily": daily}}));
        fixture.settle();
        fixture.world.condition("Protected")
    };
    set_daily(&mut fixture, 30);
    let original = next_backup_policy(&mut fixture, "a");
    set_daily(&mut fixture, 10);

    let stores = std::mem::take(&mut fixture.stores);
    fixture.settle();
    fixture.assert("Protected", "False StoreNotFound");
    fixture.stores = stores;
    assert_eq!(next_backup_policy(&mut fixture, "b"), original);

    fixture.world.edit(json!({"stopped": true}));
    fixture.world.settle();
    let protected = set_daily(&mut fixture, 5);
    assert!(protected.contains("30 → 5") && !protected.contains("30 → 10"));
    assert!(!set_daily(&mut fixture, 30).contains("not applied"));
}

#[test]
fn a_longer_retention_needs_no_approval_and_the_preview_lists_restarts_for_archiving() {
    let backup = json!({"storeName": "vault"});
    let spec = json!({"members": 3, "backup": backup, "changes": {"approval": "Manual"}});
    let mut fixture = Fixture::new(spec);
    let longer = json!({"retention": {"daily": 30, "weekly": 5}});
    fixture.world.edit(json!({"backup": longer}));
    let (retention, _) = next_backup_policy(&mut fixture, "a");
    assert_eq!(retention.unwrap().daily, 30);
    fixture.assert("Ready", "True");

    fixture.world.edit(json!({"backup": {"logArchive": true}}));
    let preview = fixture.world.preview();
    assert_eq!(preview.changes, ["log archiving enabled"]);
    assert_eq!(preview.steps.len(), 3);
}

#[test]
fn backup_edits_keep_their_baseline_while_another_edit_waits_for_approval() {
    let mut fixture = Fixture::new(json!({"members": 1, "changes": {"approval": "Manual"}}));
    fixture.stores[0].spec.default_policy = read(json!({"logArchive": true}));
    next_backup_policy(&mut fixture, "a");
    let retention = json!({"daily": 60, "weekly": 5});
    let backup = json!({"storeName": "vault", "logArchive": true, "retention": retention});
    fixture.world.edit(json!({"members": 3, "backup": backup}));
    fixture.settle();
    assert!(fixture.world.plan().view.unwrap().log_archive);
    let longer = next_backup_policy(&mut fixture, "b");
    assert_eq!((longer.0.unwrap().daily, longer.1), (60, Some(true)));

    fixture.world.edit(json!({"backup": {"retention": null}}));
    assert_eq!(next_backup_policy(&mut fixture, "c"), longer);
}

#[test]
fn retained_data_is_not_mistaken_for_a_restore() {
    let mut fixture = Fixture::new(json!({"members": 1}));
    fixture.world.recreate(
        json!({"members": 1, "restoreFrom": {"storeName": "vault", "databaseName": "orders"}}),
    );
    assert!(
        fixture
            .world
            .refusals()
            .concat()
            .contains("with this name still exists")
    );
}

#[test]
fn missing_store_keeps_the_spool_and_unreachable_members_are_unprotected() {
    let mut fixture = Fixture::new(json!({"members": 1}));
    fixture.stores[0].spec.default_policy = read(json!({"logArchive": true}));
    fixture.log = Some(LogStatus {
        since: 0,
        state: LogState::Current,
    });
    fixture.settle();
    fixture.complete("a", &["a"]);
    let stores = std::mem::take(&mut fixture.stores);
    fixture.settle();
    fixture.assert("Protected", "False StoreNotFound");
    assert!(fixture.world.plan().view.unwrap().log_archive);
    fixture.stores = stores;
    fixture.settle();
    fixture.assert("Protected", "True");
    fixture.world.unresponsive.insert("orders-0".into(), 1000);
    fixture.settle();
    fixture.assert("Protected", "False LogArchiveLagging");
}

#[test]
fn backup_records_the_running_version_and_verification_uses_the_current_size() {
    let growth = json!({"autoGrow": {"increment": "1Gi", "maxSize": "9Gi"}});
    let mut fixture = Fixture::new(
        json!({"members": 3, "storage": growth, "backup": {"storeName": "vault", "verify": "Weekly"}}),
    );
    fixture.world.full.insert("orders-0".into(), (80, 1));
    fixture.world.settle();
    fixture.world.edit(
        json!({"changes": {"maintenanceWindow": {"schedule": "0 2 * * *", "duration": "1h"}}}),
    );
    let mut newer = fixture.world.image.clone();
    (newer.pinned, newer.manifest.version) = ("acme@sha256:2".into(), "1.2.4".into());
    fixture.world.publish(newer);
    fixture.world.settle();
    fixture.settle();
    assert!(
        json!(fixture.task())
            .to_string()
            .contains(r#""version":"1.2.3""#)
    );
    fixture.complete("a", &["a"]);
    assert_eq!(
        json!(fixture.temporary_database)["spec"]["storage"]["size"],
        "2Gi"
    );
}

#[test]
fn verification_omits_a_setting_that_the_class_has_since_denied() {
    let mut fixture = Fixture::new(json!({
        "members": 3, "config": {"live-limit": 5, "max-connections": 50},
        "backup": {"storeName": "vault", "verify": "Weekly"},
    }));
    fixture.settle();
    fixture.world.deny_settings(&["live-*"]);
    fixture.complete("a", &["a"]);
    let config = &json!(fixture.temporary_database)["spec"]["config"];
    assert_eq!(config, &json!({"max-connections": 50}));
}

#[test]
fn exceeded_quota_does_not_fail_verification() {
    let mut fixture =
        Fixture::new(json!({"members": 1, "backup": {"storeName": "vault", "verify": "Weekly"}}));
    fixture.settle();
    fixture.complete("a", &["a"]);
    for (reason, is_evaluated) in [("QuotaExceeded", false), ("PodNotStarting", true)] {
        let actual = json!({"type": "Ready", "status": "False", "reason": reason, "message": "", "lastTransitionTime": fixture.now});
        let verification = fixture.temporary_database.as_mut().unwrap();
        verification.status = read(json!({"conditions": [actual]}));
        verification.metadata.creation_timestamp =
            read(json!(fixture.now - SignedDuration::from_hours(25)));
        fixture.settle();
        assert_eq!(fixture.temporary_database.is_none(), is_evaluated);
    }
}

#[test]
fn a_running_backup_reports_progress_relative_to_the_previous_backup() {
    let mut fixture = Fixture::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    let newest = |fixture: &Fixture| json!(fixture.backups.last().unwrap().status);
    let message = |fixture: &Fixture| newest(fixture)["conditions"][0]["message"].take();
    fixture.settle();
    let pod = &fixture.mover.as_ref().unwrap().1;
    assert!(json!(pod)["spec"]["activeDeadlineSeconds"].is_null());
    fixture.report_transfer(40, None, false);
    assert_eq!(message(&fixture), "copied 40Mi at 1Mi/s");
    fixture.complete("a", &["a"]);
    assert!(newest(&fixture)["progress"].is_null());
    let status = fixture.backups[0].status.as_mut().unwrap();
    status.result.as_mut().unwrap().bytes = 100 << 20;

    fixture.pass(24 * 60);
    fixture
        .mover
        .as_mut()
        .unwrap()
        .1
        .metadata
        .creation_timestamp = Some(fixture.now.into());
    fixture.settle();
    assert!(newest(&fixture)["progress"].is_null(), "an old report");
    fixture.report_transfer(40, None, false);
    assert_eq!(message(&fixture), "copied 40Mi of 100Mi at 1Mi/s, 1m left");
    assert_eq!(newest(&fixture)["progress"]["remainingSeconds"], 60);
    fixture.report_transfer(120, None, false);
    assert_eq!(message(&fixture), "copied 120Mi at 1Mi/s");
    fixture.report_transfer(130, None, true);
    assert_eq!(
        message(&fixture),
        "copied 130Mi of 130Mi; verifying the stored data"
    );
}

#[test]
fn a_verification_times_out_only_without_progress() {
    let backup = json!({"storeName": "vault", "verify": "Weekly"});
    let mut fixture = Fixture::new(json!({"members": 1, "backup": backup}));
    let has_failed = |it: &Fixture| json!(it.backups).to_string().contains("made no progress");
    fixture.settle();
    fixture.complete("a", &["a"]);
    fixture.pass(23 * 60);
    let status = json!({"backup": {"lastRestoreProgressTime": fixture.now}});
    fixture.temporary_database.as_mut().unwrap().status = read(status);
    fixture.pass(23 * 60);
    assert!(!has_failed(&fixture));
    fixture.pass(2 * 60);
    assert!(has_failed(&fixture));
}
