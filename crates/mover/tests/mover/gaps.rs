//! Gaps in the log are found before a restore begins, and by the archiver.

use backlot_mover::audit::Audit;
use backlot_mover::search::read_segment;
use backlot_mover::{Surroundings as _, archive};
use backlot_standard::backup::LogTail;
use jiff::Timestamp;
use serde_json::json;

use crate::damage::{corrupt, delete, files};
use crate::logs::{led, log, round, write};
use crate::world::{Fault, World};

/// Takes a backup at segment `10-E` and archives `later`. Returns the time of a mark between the two.
fn archived(later: &[&str]) -> (World, Timestamp) {
    let mut world = led();
    world.options = json!({"segmentNames": {"segment": "@#-#", "history": "@.history"}});
    write(&world, "10-E");
    world.back_up("first", 5).unwrap();
    round(&world, None).unwrap();
    let before = world.now();
    for name in later {
        write(&world, name);
    }
    round(&world, None).unwrap();
    (world, before)
}

fn object(world: &World, segment: &str) -> String {
    format!(
        "shop/orders/log/uid-1/{}",
        log(world).segments("").unwrap()[segment]
    )
}

#[test]
fn a_restore_names_the_lost_segment_and_the_last_reachable_time() {
    for harm in [delete, corrupt] {
        let (world, before) = archived(&["10-F", "11-0", "11-1"]);
        harm(&world.store, &object(&world, "11-0"));
        let why = world.refusal(json!({}));
        assert!(
            why.starts_with("Refused(\"log segment 11-0 is missing or damaged"),
            "{why}"
        );
        assert!(why.contains(&before.to_string()), "{why}");
        world.restore(json!({"time": before})).unwrap();
    }
}

#[test]
fn a_damaged_mark_is_replaced_by_the_next() {
    let (world, before) = archived(&["10-F"]);
    corrupt(&world.store, &files(&world, "log/uid-1/marks")[0]);
    world.restore(json!({"time": before})).unwrap();
}

#[test]
fn continuity_follows_timelines() {
    for (later, missing) in [
        (&["10-F", "2.history", "20-F", "21-0"][..], None),
        (
            &["10-F", "11-0", "2.history", "20-F", "3.history", "31-1"],
            None,
        ),
        (&["20-F"], Some("2.history")),
        (&["2.history", "20-F", "21-1"], Some("21-0")),
    ] {
        let (world, _) = archived(later);
        let site = world.site(&world.cluster()).unwrap();
        let problem = Audit::new(&site)
            .unwrap()
            .check(&site, world.now())
            .unwrap()
            .problem;
        assert_eq!(
            problem.as_ref().and_then(|it| it.message.split(' ').nth(2)),
            missing
        );
    }
}

#[test]
fn the_audit_reports_damage_until_a_new_backup_follows() {
    let (world, before) = archived(&["10-F", "11-0"]);
    let site = world.site(&world.cluster()).unwrap();
    let mut audit = Audit::new(&site).unwrap();
    let mut check = || audit.check(&site, world.now()).unwrap();
    assert_eq!(check().problem, None);
    corrupt(&world.store, &object(&world, "10-F"));
    assert_eq!(
        check().problem.unwrap().recoverable_to,
        Some(before.as_second())
    );
    let second = world.back_up("second", 5).unwrap();
    let report = check();
    assert_eq!(
        (report.problem, report.recoverable_from),
        (None, Some(second.completion_time.0.as_second()))
    );
    delete(&world.store, &files(&world, "data")[0]);
    world.pause(std::time::Duration::from_mins(15));
    assert!(
        check()
            .problem
            .unwrap()
            .message
            .starts_with("backup second cannot be restored")
    );
}

#[test]
fn a_standalone_recovery_can_tell_a_gap_from_the_end() {
    let (world, _) = archived(&["11-0"]);
    let read = |name| read_segment(&world.site(&world.cluster()).unwrap(), "first", name);
    assert_eq!(read("10-E").unwrap().unwrap(), b"10-E");
    assert_eq!(read("11-1").unwrap(), None);
    assert!(
        read("10-F")
            .unwrap_err()
            .to_string()
            .contains("10-F is missing")
    );
}

#[test]
fn the_segment_that_a_shutdown_writes_is_restored() {
    let (world, _) = archived(&[]);
    world.members[1].held().leads = false;
    write(&world, "10-F");
    write(&world, "2.history");
    world.members[1].held().tail = Some(LogTail::default());
    archive::store_tail(&world.cluster(), &world.members[1], &world).unwrap();
    assert_eq!(
        world.restore(json!({})).unwrap().pop().unwrap().0["segment"],
        "10-F"
    );
}

#[test]
fn numbers_carry_at_the_rollover_that_the_backup_reports() {
    let (world, _) = archived(&[]);
    world.members[0].held().rollover = Some(4);
    write(&world, "11-3");
    world.back_up("second", 5).unwrap();
    for name in ["12-0", "12-1", "12-2"] {
        write(&world, name);
    }
    round(&world, None).unwrap();
    world.restore(json!({})).unwrap();
    write(&world, "13-0");
    round(&world, None).unwrap();
    assert!(world.refusal(json!({})).contains("12-3 is missing"));
}

#[test]
fn an_archiver_that_starts_during_a_shutdown_marks_the_last_segment() {
    let (world, _) = archived(&[]);
    world.members[1].held().leads = false;
    write(&world, "10-F");
    let mut cluster = world.cluster();
    cluster.is_stopping = true;
    drop(archive::keep(&cluster, &world));
    let (end, _) = world.restore(json!({})).unwrap().pop().unwrap();
    assert_eq!(end["segment"], "10-F");
}

#[test]
fn the_log_counts_towards_the_size_of_a_restore_without_its_padding() {
    let (world, before) = archived(&[]);
    let content = [vec![1; 16 << 20], vec![0; 2 << 20]].concat();
    world.members[1].held().spool.insert("10-F".into(), content);
    write(&world, "11-0");
    round(&world, None).unwrap();
    let why = world.refusal(json!({"maxBytes": 1000}));
    assert!(why.contains("has 17 MiB with its log"), "{why}");
    world
        .restore(json!({"maxBytes": 1000, "time": before}))
        .unwrap();
    let site = world.site(&world.cluster()).unwrap();
    let report = Audit::new(&site).unwrap().check(&site, world.now());
    assert_eq!(report.unwrap().log_bytes, 16 << 20);
}

#[test]
fn the_audit_reports_that_no_backup_is_left() {
    let (world, _) = archived(&[]);
    let site = world.site(&world.cluster()).unwrap();
    let mut audit = Audit::new(&site).unwrap();
    assert!(
        audit
            .check(&site, world.now())
            .unwrap()
            .newest_backup
            .is_some()
    );
    for directory in ["snapshots", "spare/snapshots"] {
        delete(&world.store, &files(&world, directory)[0]);
    }
    let report = audit.check(&site, world.now()).unwrap();
    assert_eq!(report.newest_backup, None);
    assert_eq!(report.checked_at, Some(world.now().as_second()));
}

#[test]
fn an_unannounced_shutdown_just_after_a_backup_loses_no_segment() {
    let (world, _) = archived(&[]);
    world.pause(std::time::Duration::from_secs(5));
    world.back_up("second", 5).unwrap();
    write(&world, "10-F");
    let leader = &world.members[1];
    leader.held().tail = Some(LogTail {
        complete_until: Some(i64::MAX),
    });
    world.faulty.set(Fault::FullAt(0));
    let error = archive::store_tail(&world.cluster(), leader, &world).unwrap_err();
    assert!(format!("{error:#}").contains("cannot be written"));
    assert!(leader.held().tail.is_some());

    world.faulty.set(Fault::None);
    archive::store_tail(&world.cluster(), leader, &world).unwrap();
    assert_eq!(leader.held().tail, None);
    let (end, _) = world.restore(json!({})).unwrap().pop().unwrap();
    assert_eq!(end["segment"], "10-F");
    let mark = log(&world).marks(0).unwrap().pop().unwrap();
    assert_eq!(mark.time, world.now().as_second());
}
