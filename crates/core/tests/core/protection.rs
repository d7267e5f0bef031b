//! Backups, restores and trials.

use backlot_api::job::Task;
use backlot_api::{BackupStore, DatabaseBackup, labels};
use backlot_core::backup::{self, Act, archiver};
use backlot_core::database::reconcile;
use backlot_core::lifecycle::validate;
use backlot_standard::backup::{LogState, LogStatus};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use crate::scene::{Scene, read};

#[test]
fn a_schedule_backs_up_at_once_then_in_its_time_and_objects_mirror_the_store() {
    let mut scene = Scene::new(json!({"members": 3, "backup": {"storeName": "vault"}}));
    scene.settle();
    scene.assert("Protected", "False NoBackupYet");
    let Some(Task::Backup(cluster, _)) = scene.task() else {
        panic!()
    };
    assert_eq!(
        cluster.members.last().unwrap().name,
        "orders-0",
        "the leader is asked last"
    );
    scene.complete("a", &["a"]);
    scene.assert("Protected", "True");
    scene.world.settle();
    scene.pass(12 * 60);
    assert_eq!((scene.backups.len(), scene.task()), (1, None));
    scene.now += SignedDuration::from_mins(59);
    assert_eq!(scene.acts(), [], "nothing is written between checks");
    scene.pass(60 * 24 * 3);
    scene.assert("Protected", "False BackupOverdue");
    scene.complete("b", &["b"]);
    assert_eq!(
        (scene.backups.len(), scene.task()),
        (1, None),
        "what was missed is made up once"
    );
}

#[test]
fn a_failed_backup_is_told_and_tried_again_and_few_failures_are_kept() {
    let mut scene = Scene::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    scene.settle();
    for _ in 0..5 {
        scene.answer(&json!({"failed": "the store is full"}));
        scene.pass(4);
        assert_eq!(scene.task(), None);
        scene.assert("Protected", "False BackupFailed");
        scene.pass(11);
    }
    assert_eq!(scene.backups.len(), 3 + 1);
    scene.complete("a", &["a"]);
    scene.assert("Protected", "True");
}

#[test]
fn a_backup_that_cannot_start_gives_way_when_the_store_is_corrected_and_others_say_that_they_wait()
{
    let mut scene = Scene::new(json!({"members": 1, "backup": {"storeName": "vault"}}));
    scene.settle();
    scene.now += SignedDuration::from_secs(1);
    scene.ask(DatabaseBackup::new(
        "second",
        read(json!({"databaseName": "orders"})),
    ));
    scene.settle();
    assert!(
        json!(scene.backups.last().unwrap().status)
            .to_string()
            .contains("comes first")
    );
    let other = BackupStore::new("other", scene.stores[0].spec.clone());
    scene.stores.push(other.into());
    scene.world.database.spec.backup = read(json!({"storeName": "other"}));
    scene.mover = None;
    scene.settle();
    assert_eq!(
        scene.mover.unwrap().0.store.metadata.name.as_deref(),
        Some("other")
    );
}

#[test]
fn wrong_settings_are_told_and_a_default_holds_where_there_are_none() {
    let mut scene = Scene::new(json!({"members": 1, "backup": {"storeName": "valut"}}));
    scene.settle();
    scene.assert("Protected", "False StoreNotFound");
    scene
        .world
        .edit(json!({"backup": {"storeName": "vault", "schedule": "0 25 * * *"}}));
    scene.settle();
    scene.assert("Protected", "False InvalidSchedule");
    let unknown_zone = json!({"schedule": "0 2 * * *", "timeZone": "Mars/Olympus"});
    scene.world.edit(json!({"backup": unknown_zone}));
    scene.settle();
    scene.assert("Protected", "False InvalidSchedule");
    scene.world.edit(json!({"backup": null}));
    scene.stores[0].spec.default_policy = read(json!({}));
    scene.complete("a", &["a"]);
    scene.assert("Protected", "True");
    scene.stores[0].spec.namespace_selector = read(json!({"matchLabels": {"tier": "gold"}}));
    scene.settle();
    let conditions = scene.world.database.status.unwrap().conditions;
    assert!(conditions.iter().all(|it| it.type_ != "Protected"));
}

#[test]
fn a_log_protects_only_with_a_backup_after_its_begin_and_while_it_is_stored() {
    let mut scene =
        Scene::new(json!({"members": 3, "backup": {"storeName": "vault", "logArchive": true}}));
    assert!(scene.world.plan().view.unwrap().log_archive);
    scene.settle();
    scene.complete("a", &["a"]);
    let since = scene.now.as_second() + 1;
    scene.log = Some(LogStatus {
        since,
        state: LogState::Current,
    });
    scene.pass(1);
    scene.assert("Protected", "False NoBackupYet");
    scene.complete("b", &["a", "b"]);
    scene.assert("Protected", "True");
    scene.log = Some(LogStatus {
        since,
        state: LogState::Behind(since + 600),
    });
    scene.settle();
    scene.assert("Protected", "False LogArchiveLagging");
    let told = scene.world.database.status.clone().unwrap().backup.unwrap();
    assert_eq!(told.latest_restore_time.unwrap().0.as_second(), since + 600);

    let (databases, operator) = (
        [scene.world.database.clone().into()],
        scene.snapshot().operator,
    );
    let wanted = archiver::wanted(&databases, scene.offers(), &operator);
    let mut pod: Pod = read(backup::mover_pod(&wanted[0], 1, &operator));
    pod.status = read(json!({"phase": "Running"}));
    assert_eq!(archiver::acts(wanted, &[pod.clone().into()]), []);
    assert!(matches!(
        archiver::acts(vec![], &[pod.into()])[..],
        [Act::Stop(_)]
    ));
}

#[test]
fn a_trial_is_judged_and_thrown_away_and_no_other_database_is() {
    let mut scene =
        Scene::new(json!({"members": 3, "backup": {"storeName": "vault", "verify": "Weekly"}}));
    let end = |scene: &mut Scene, status: &str, reason: &str| {
        let told = json!({"type": "Restored", "status": status, "reason": reason, "message": "", "lastTransitionTime": scene.now});
        scene.trial.as_mut().unwrap().status = read(json!({"conditions": [told]}));
        scene.settle();
    };
    scene.settle();
    scene.complete("a", &["a"]);
    let mut stranger = scene.trial.clone().unwrap();
    assert_eq!(
        (stranger.spec.members, &stranger.spec.backup),
        (Some(1), &None)
    );
    assert!(
        stranger
            .metadata
            .labels
            .as_ref()
            .unwrap()
            .contains_key(labels::VERIFIES)
    );
    end(&mut scene, "False", "VerificationFailed");
    scene.assert("Protected", "False VerificationFailed");
    assert_eq!(scene.trial, None);
    scene.pass(60 * 14);
    assert!(matches!(scene.task(), Some(Task::Backup(_, order)) if order.keep.is_none()));
    scene.complete("b", &["a", "b"]);
    end(&mut scene, "True", "Restored");
    scene.assert("Protected", "True");
    scene.pass(60 * 24);
    scene.complete("c", &["c"]);
    assert_eq!(
        scene.trial, None,
        "once a week, also when the backup that was tried is gone"
    );
    stranger.metadata.owner_references = None;
    scene.trial = Some(stranger);
    assert_eq!(scene.acts(), []);
}

#[test]
fn nothing_is_founded_before_the_founder_has_a_whole_backup() {
    let from = json!({"storeName": "vault", "databaseName": "shop/orders"});
    let mut scene = Scene::new(json!({"members": 3, "restoreFrom": from}));
    let founds = |scene: &Scene| {
        let snapshot = scene.snapshot();
        !reconcile::plan(&snapshot, &validate::validate(&snapshot))
            .operations
            .is_empty()
    };
    scene.settle();
    scene.assert("Restored", "False RestoreNotGranted");
    assert_eq!(scene.task(), None);
    scene.stores[0].spec.restore_grants =
        read(json!([{"fromNamespace": "shop", "toNamespace": "default"}]));
    scene.settle();
    scene.answer(&json!({"failed": "no backup fits"}));
    scene.world.step();
    scene.assert("Ready", "False RestoreRetrying");
    scene.pass(1);
    assert!(matches!(scene.task(), Some(Task::Restore(it, _)) if it.repository == "shop/orders"));
    scene.answer(&json!({"restored": {"backup": "nightly", "time": scene.now}}));
    assert!(!founds(&scene), "the mover's word is not the volume's");
    assert!(scene.snapshot().objects.binding.is_none());
    scene.world.restored = true;
    assert!(founds(&scene));
}

#[test]
fn data_that_was_left_is_never_taken_for_a_restore() {
    let mut scene = Scene::new(json!({"members": 1}));
    scene.world.recreate(
        json!({"members": 1, "restoreFrom": {"storeName": "vault", "databaseName": "orders"}}),
    );
    assert!(
        scene
            .world
            .refusals()
            .concat()
            .contains("has left its data")
    );
}

#[test]
fn a_store_that_is_away_costs_no_spool_and_silent_members_protect_nothing() {
    let mut scene = Scene::new(json!({"members": 1}));
    scene.stores[0].spec.default_policy = read(json!({"logArchive": true}));
    scene.log = Some(LogStatus {
        since: 0,
        state: LogState::Current,
    });
    scene.settle();
    scene.complete("a", &["a"]);
    let stores = std::mem::take(&mut scene.stores);
    scene.settle();
    scene.assert("Protected", "False StoreNotFound");
    assert!(scene.world.plan().view.unwrap().log_archive);
    scene.stores = stores;
    scene.settle();
    scene.assert("Protected", "True");
    scene.world.silent.insert("orders-0".into(), 1000);
    scene.settle();
    scene.assert("Protected", "False LogArchiveLagging");
}

#[test]
fn a_backup_names_the_version_that_members_run_and_its_trial_has_their_room() {
    let growth = json!({"autoGrow": {"increment": "1Gi", "maxSize": "9Gi"}});
    let mut scene = Scene::new(
        json!({"members": 3, "storage": growth, "backup": {"storeName": "vault", "verify": "Weekly"}}),
    );
    scene.world.full.insert("orders-0".into(), (80, 1));
    scene.world.settle();
    scene.world.edit(
        json!({"changes": {"maintenanceWindow": {"schedule": "0 2 * * *", "duration": "1h"}}}),
    );
    let mut newer = scene.world.image.clone();
    (newer.pinned, newer.manifest.version) = ("acme@sha256:2".into(), "1.2.4".into());
    scene.world.publish(newer);
    scene.world.settle();
    scene.settle();
    assert!(
        json!(scene.task())
            .to_string()
            .contains(r#""version":"1.2.3""#)
    );
    scene.complete("a", &["a"]);
    assert_eq!(json!(scene.trial)["spec"]["storage"]["size"], "2Gi");
}

#[test]
fn a_trial_without_room_in_the_quota_says_nothing_of_the_backup() {
    let mut scene =
        Scene::new(json!({"members": 1, "backup": {"storeName": "vault", "verify": "Weekly"}}));
    scene.settle();
    scene.complete("a", &["a"]);
    for (reason, is_judged) in [("QuotaExceeded", false), ("PodNotStarting", true)] {
        let told = json!({"type": "Ready", "status": "False", "reason": reason, "message": "", "lastTransitionTime": scene.now});
        let trial = scene.trial.as_mut().unwrap();
        trial.status = read(json!({"conditions": [told]}));
        trial.metadata.creation_timestamp = read(json!(scene.now - SignedDuration::from_hours(25)));
        scene.settle();
        assert_eq!(scene.trial.is_none(), is_judged);
    }
}
