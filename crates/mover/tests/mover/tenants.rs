//! Ownership, retention and quotas in a shared store.

use std::sync::Arc;
use std::time::Duration;

use backlot_mover::Surroundings as _;
use backlot_mover::store::Quota;
use serde_json::json;

use crate::damage::files;
use crate::logs::{led, log, round, write};
use crate::world::{Fault, World, noise};

#[test]
fn the_next_namespace_with_the_same_name_needs_consent() {
    let mut world = World::new();
    world.hold(b"secret");
    world.options = json!({"namespaceUid": "first"});
    world.back_up("theirs", 1).unwrap();
    assert!(
        world
            .refusal(json!({"namespaceUid": "second"}))
            .contains("spec.restoreGrants")
    );
    world.options = json!({"namespaceUid": "second"});
    world.back_up("ours", 1).unwrap();
    world
        .restore(json!({"namespaceUid": "second", "backup": "ours"}))
        .unwrap();
    assert_eq!(world.data_of("theirs").unwrap(), b"secret");
}

#[test]
fn a_recreated_database_is_not_taken_for_the_newest_state() {
    let mut world = World::new();
    world.hold(b"rows");
    world.back_up("full", 1).unwrap();
    world.uid = "recreated".into();
    world.back_up("empty", 1).unwrap();
    assert!(
        world
            .refusal(json!({}))
            .contains("The last backup of the earlier Database is full")
    );
    (world.uid, world.options) = ("restored".into(), json!({"isRestored": true}));
    world.back_up("again", 1).unwrap();
    world.restore(json!({})).unwrap();
    assert!(
        world
            .refusal(json!({"maxBytes": 3}))
            .contains("raise spec.storage.size")
    );
}

#[test]
fn keep_cannot_shorten_the_minimum_retention() {
    let mut world = World::new();
    world.options = json!({"minimumRetentionDays": 3});
    world.hold(b"rows");
    for (name, count) in [("a", 1), ("b", 2), ("c", 3), ("d", 3)] {
        world.back_up(name, 1).unwrap();
        assert_eq!(files(&world, "snapshots").len(), count);
        world.pause(Duration::from_hours(48));
    }
}

#[test]
fn retention_frees_a_store_that_accepts_no_write() {
    let mut world = World::new();
    for (seed, name) in [(1, "a"), (2, "b")] {
        world.options = json!({"about": name});
        world.hold(&noise(seed, 9000));
        world.back_up(name, 5).unwrap();
    }
    world.faulty.set(Fault::FullAt(0));
    assert!(
        world
            .back_up("c", 1)
            .unwrap_err()
            .to_string()
            .contains("cannot be written")
    );
    assert_eq!(files(&world, "data").len(), 2, "the tree and the data of b");
    assert!(world.data_of("b").unwrap() == noise(2, 9000));
}

#[test]
fn a_quota_limits_backups_and_logs_of_one_namespace() {
    let mut world = led();
    world
        .store
        .write("bank/large", vec![noise(0, 90_000).into()])
        .unwrap();
    world.store = world
        .store
        .clone()
        .with_quota("shop", Some(Arc::new(Quota::new(50_000))));
    for (seed, name) in [(1, "a"), (2, "b")] {
        world.hold(&noise(seed, 18_000));
        world.back_up(name, 5).unwrap();
    }
    world.hold(&noise(3, 18_000));
    assert!(
        world
            .back_up("c", 5)
            .unwrap_err()
            .to_string()
            .contains("quota is exhausted")
    );
    world.back_up("c", 1).unwrap();
    write(&world, "01");
    world.members[1]
        .held()
        .spool
        .insert("01".into(), noise(4, 40_000));
    assert!(format!("{:#}", round(&world, None).unwrap_err()).contains("quota is exhausted"));
    assert_eq!(world.members[1].held().spool.len(), 1);
}

#[test]
fn backups_from_before_an_adoption_expire_with_consent() {
    let mut world = led();
    for (name, owner, inherits, warns) in [
        ("01", "first", false, false),
        ("02", "second", false, true),
        ("03", "second", true, false),
        ("04", "second", true, false),
    ] {
        world.options = json!({"namespaceUid": owner, "inheritsBackups": inherits});
        write(&world, name);
        round(&world, None).unwrap();
        let outcome = format!("{:?}", world.order(name, 1));
        assert_eq!(outcome.contains("spec.restoreGrants"), warns, "{outcome}");
        world.pause(Duration::from_hours(48));
    }
    assert!(!log(&world).segments("").unwrap().contains_key("01"));
}

/// One backup and a log that leaves no room for a second backup of the present data.
fn filled_by_the_log() -> World {
    let mut world = led();
    world.store = world
        .store
        .clone()
        .with_quota("shop", Some(Arc::new(Quota::new(100_000))));
    write(&world, "01");
    world.back_up("first", 5).unwrap();
    world.members[1]
        .held()
        .spool
        .insert("01".into(), noise(1, 70_000));
    write(&world, "02");
    round(&world, None).unwrap();
    world.hold(&noise(2, 40_000));
    world
}

#[test]
fn a_lower_keep_frees_the_log_of_the_first_backup() {
    let world = filled_by_the_log();
    world.hold(b"small");
    world.back_up("second", 5).unwrap();
    world.hold(&noise(2, 40_000));
    world.back_up("third", 1).unwrap();
}

#[test]
fn only_a_full_quota_with_archiving_off_discards_the_newest_log() {
    let mut world = filled_by_the_log();
    for (archives, days, fault, error) in [
        (true, 0, Fault::None, "quota is exhausted"),
        (false, 1, Fault::None, "quota is exhausted"),
        (false, 0, Fault::FullAt(0), "refused on purpose"),
    ] {
        world.options = json!({"logArchive": archives, "minimumRetentionDays": days});
        world.hold(&noise(2, if fault == Fault::None { 40_000 } else { 9 }));
        world.faulty.set(fault);
        let why = world.back_up("second", 1).unwrap_err().to_string();
        assert!(why.contains(error), "{why}");
        assert_eq!(log(&world).segments("").unwrap().len(), 2);
    }
    world.faulty.set(Fault::None);
    world.hold(&noise(2, 40_000));
    world.back_up("second", 1).unwrap();
}
