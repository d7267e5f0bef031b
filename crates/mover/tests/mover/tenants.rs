//! Ownership, retention and quotas in a shared store.

use std::sync::Arc;
use std::time::Duration;

use backlot_mover::Surroundings as _;
use backlot_mover::store::Quota;
use serde_json::json;

use crate::damage::files;
use crate::fixture::{Fault, Fixture, noise};
use crate::logs::{log, round, with_leader, write};

#[test]
fn recreated_namespace_needs_a_restore_grant() {
    let mut fixture = Fixture::new();
    fixture.set_data(b"secret");
    fixture.options = json!({"namespaceUid": "first"});
    fixture.back_up("theirs", 1).unwrap();
    assert!(
        fixture
            .refusal(json!({"namespaceUid": "second"}))
            .contains("spec.restoreGrants")
    );
    fixture.options = json!({"namespaceUid": "second"});
    fixture.back_up("ours", 1).unwrap();
    fixture
        .restore(json!({"namespaceUid": "second", "backup": "ours"}))
        .unwrap();
    assert_eq!(fixture.data_of("theirs").unwrap(), b"secret");
}

#[test]
fn a_recreated_database_is_not_taken_for_the_newest_state() {
    let mut fixture = Fixture::new();
    fixture.set_data(b"rows");
    fixture.back_up("full", 1).unwrap();
    fixture.uid = "recreated".into();
    fixture.back_up("empty", 1).unwrap();
    assert!(
        fixture
            .refusal(json!({}))
            .contains("The last backup of the earlier Database is full")
    );
    (fixture.uid, fixture.options) = ("restored".into(), json!({"isRestored": true}));
    fixture.back_up("again", 1).unwrap();
    fixture.restore(json!({})).unwrap();
    assert!(
        fixture
            .refusal(json!({"maxBytes": 3}))
            .contains("raise spec.storage.size")
    );
}

#[test]
fn a_cluster_that_resumes_after_an_abandoned_restore_is_the_newest_state() {
    let mut fixture = Fixture::new();
    let original = fixture.uid.clone();
    fixture.set_data(b"rows");
    fixture.back_up("before", 1).unwrap();
    (fixture.uid, fixture.options) = ("restored".into(), json!({"isRestored": true}));
    fixture.set_data(b"abandoned");
    fixture.back_up("abandoned", 1).unwrap();
    (fixture.uid, fixture.options) = (original, json!({}));
    fixture.set_data(b"more rows");
    // The second backup no longer finds one from before the restore, which retention has deleted.
    for name in ["resumed", "later"] {
        fixture.back_up(name, 1).unwrap();
        assert_eq!(fixture.restore(json!({})).unwrap()[0].1, b"more rows");
    }
}

#[test]
fn policy_cannot_shorten_the_minimum_retention() {
    let mut fixture = Fixture::new();
    fixture.options = json!({"minimumRetentionDays": 3});
    fixture.set_data(b"rows");
    for (name, count) in [("a", 1), ("b", 2), ("c", 3), ("d", 3)] {
        fixture.back_up(name, 1).unwrap();
        assert_eq!(files(&fixture, "snapshots").len(), count);
        fixture.pause(Duration::from_hours(48));
    }
}

#[test]
fn retention_frees_a_store_that_accepts_no_write() {
    let mut fixture = Fixture::new();
    for (seed, name) in [(1, "a"), (2, "b")] {
        fixture.options = json!({"about": name});
        fixture.set_data(&noise(seed, 9000));
        fixture.back_up(name, 5).unwrap();
    }
    fixture.faulty.set(Fault::FullAt(0));
    assert!(
        fixture
            .back_up("c", 1)
            .unwrap_err()
            .to_string()
            .contains("cannot be written")
    );
    assert_eq!(
        files(&fixture, "data").len(),
        2,
        "the tree and the data of b"
    );
    assert!(fixture.data_of("b").unwrap() == noise(2, 9000));
}

#[test]
fn a_quota_limits_backups_and_logs_of_one_namespace() {
    let mut fixture = with_leader();
    fixture
        .store
        .write("bank/large", vec![noise(0, 90_000).into()])
        .unwrap();
    fixture.store = fixture
        .store
        .clone()
        .with_quota("shop", Some(Arc::new(Quota::new(50_000))));
    for (seed, name) in [(1, "a"), (2, "b")] {
        fixture.set_data(&noise(seed, 18_000));
        fixture.back_up(name, 5).unwrap();
    }
    fixture.set_data(&noise(3, 18_000));
    assert!(
        fixture
            .back_up("c", 5)
            .unwrap_err()
            .to_string()
            .contains("quota is exhausted")
    );
    fixture.back_up("c", 1).unwrap();
    write(&fixture, "01");
    fixture.members[1]
        .state()
        .spool
        .insert("01".into(), noise(4, 40_000));
    assert!(format!("{:#}", round(&fixture, None).unwrap_err()).contains("quota is exhausted"));
    assert_eq!(fixture.members[1].state().spool.len(), 1);
}

#[test]
fn backups_from_before_an_adoption_expire_with_a_restore_grant() {
    let mut fixture = with_leader();
    for (name, owner, inherits, warns) in [
        ("01", "first", false, false),
        ("02", "second", false, true),
        ("03", "second", true, false),
        ("04", "second", true, false),
    ] {
        fixture.options = json!({"namespaceUid": owner, "inheritsBackups": inherits});
        write(&fixture, name);
        round(&fixture, None).unwrap();
        let outcome = format!("{:?}", fixture.order(name, 1));
        assert_eq!(outcome.contains("spec.restoreGrants"), warns, "{outcome}");
        fixture.pause(Duration::from_hours(48));
    }
    assert!(!log(&fixture).segments("").unwrap().contains_key("01"));
}

/// Returns a fixture with one backup, whose archived log uses so much of the storage quota that a
/// second backup does not fit.
fn filled_by_the_log() -> Fixture {
    let mut fixture = with_leader();
    fixture.store = fixture
        .store
        .clone()
        .with_quota("shop", Some(Arc::new(Quota::new(100_000))));
    write(&fixture, "01");
    fixture.back_up("first", 5).unwrap();
    fixture.members[1]
        .state()
        .spool
        .insert("01".into(), noise(1, 70_000));
    write(&fixture, "02");
    round(&fixture, None).unwrap();
    fixture.set_data(&noise(2, 40_000));
    fixture
}

#[test]
fn lower_retention_frees_the_log_of_the_first_backup() {
    let fixture = filled_by_the_log();
    fixture.set_data(b"small");
    fixture.back_up("second", 5).unwrap();
    fixture.set_data(&noise(2, 40_000));
    fixture.back_up("third", 1).unwrap();
}

#[test]
fn only_a_full_quota_with_archiving_off_discards_the_newest_log() {
    let mut fixture = filled_by_the_log();
    for (archives, days, fault, error) in [
        (true, 0, Fault::None, "quota is exhausted"),
        (false, 1, Fault::None, "quota is exhausted"),
        (false, 0, Fault::FullAt(0), "refused on purpose"),
    ] {
        fixture.options = json!({"logArchive": archives, "minimumRetentionDays": days});
        fixture.set_data(&noise(2, if fault == Fault::None { 40_000 } else { 9 }));
        fixture.faulty.set(fault);
        let why = fixture.back_up("second", 1).unwrap_err().to_string();
        assert!(why.contains(error), "{why}");
        assert_eq!(log(&fixture).segments("").unwrap().len(), 2);
    }
    fixture.faulty.set(Fault::None);
    fixture.set_data(&noise(2, 40_000));
    fixture.back_up("second", 1).unwrap();
}
