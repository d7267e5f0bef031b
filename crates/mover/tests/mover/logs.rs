//! Log archiving from the members' spools, and log replay during a restore.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use backlot_api::job::Cluster;
use backlot_mover::log::{Log, Mark};
use backlot_mover::{ClusterAccess, Surroundings, archive};
use serde_json::{Value, json};

use crate::fixture::{Fault, Fixture};

pub fn with_leader() -> Fixture {
    let fixture = Fixture::new();
    fixture.set_data(b"base");
    fixture.members[1].state().is_leader = true;
    fixture
}

/// Adds the unarchived log segment `name` to every member.
pub fn write(fixture: &Fixture, name: &str) {
    for member in &fixture.members {
        let mut state = member.state();
        state.spool.insert(name.into(), name.into());
        state.last = Some(name.into());
    }
}

pub fn round(fixture: &Fixture, last: Option<&Mark>) -> Result<Mark> {
    fixture.pause(Duration::from_mins(1));
    archive::round(&fixture.connect(&fixture.cluster())?, last, || {
        fixture.now()
    })
}

pub fn log(fixture: &Fixture) -> Log {
    Log::of(&fixture.connect(&fixture.cluster()).unwrap(), &fixture.uid).unwrap()
}

fn stored(fixture: &Fixture) -> Vec<String> {
    let (log, text) = (log(fixture), |bytes| String::from_utf8(bytes).unwrap());
    let objects = log.segments("").unwrap().into_values();
    objects
        .map(|object| text(log.read(&object).unwrap()))
        .collect()
}

#[test]
fn point_in_time_recovery_replays_the_log_after_the_preceding_backup() {
    let fixture = with_leader();
    write(&fixture, "01");
    write(&fixture, "02");
    fixture.back_up("first", 5).unwrap();
    write(&fixture, "03");
    round(&fixture, None).unwrap();
    let moment = fixture.now() + Duration::from_secs(30);
    let early = fixture
        .restore(json!({"time": moment + Duration::from_hours(1)}))
        .unwrap_err();
    assert!(
        format!("{early:#}").contains("is after the latest recoverable time"),
        "{early:#}"
    );
    write(&fixture, "04");
    round(&fixture, None).unwrap();
    fixture.back_up("second", 5).unwrap();
    write(&fixture, "05");
    round(&fixture, None).unwrap();
    let parts = |choice: Value| {
        let parts = fixture.restore(choice).unwrap();
        let texts: Vec<_> = parts
            .iter()
            .map(|it| String::from_utf8_lossy(&it.1))
            .collect();
        let end = &parts.last().unwrap().0;
        (texts.join(" "), end["segment"].clone(), end["time"].clone())
    };
    assert_eq!(
        parts(json!({"time": moment})),
        ("base 02 03 04 ".into(), json!("04"), json!(moment))
    );
    assert_eq!(
        parts(json!({"mask": "m"})),
        ("base 04 05 m".into(), json!("05"), Value::Null)
    );
    assert_eq!(
        parts(json!({"backup": "first"})),
        ("base ".into(), Value::Null, Value::Null)
    );
}

#[test]
fn follower_supplies_missing_segments_and_the_leaders_copy_wins() {
    let fixture = with_leader();
    write(&fixture, "01");
    fixture.members[1].state().spool.clear();
    write(&fixture, "02");
    fixture.members[0]
        .state()
        .spool
        .insert("02".into(), "diverged".into());
    fixture.members[1].state().is_unreachable = true;
    assert!(round(&fixture, None).is_err());
    assert_eq!(stored(&fixture), ["01", "diverged"]);
    assert_eq!(fixture.members[0].state().confirmed, None);
    fixture.members[1].state().is_unreachable = false;
    let mark = round(&fixture, None).unwrap();
    assert_eq!(stored(&fixture), ["01", "02"]);
    assert_eq!(fixture.members[0].state().confirmed, Some(mark.time));
    let later = round(&fixture, Some(&mark)).unwrap();
    assert_eq!(
        log(&fixture).marks(0).unwrap(),
        [later],
        "an idle database must not accumulate marks"
    );
}

#[test]
fn no_segment_leaves_the_last_spool_unless_the_store_has_it() {
    for at in 1..25 {
        for fault in [
            Fault::EveryNth,
            Fault::LosesReplies,
            Fault::GoneAt,
            Fault::FullAt,
            Fault::Damages,
        ] {
            let fixture = with_leader();
            write(&fixture, "01");
            write(&fixture, "02");
            fixture.faulty.set(fault(at));
            let marked = round(&fixture, None).is_ok();
            fixture.faulty.set(Fault::None);
            assert_eq!(fixture.members[1].state().confirmed.is_some(), marked);
            if !marked {
                round(&fixture, None).unwrap();
            }
            assert_eq!(stored(&fixture), ["01", "02"], "{:?}", fault(at));
        }
    }
}

#[test]
fn log_outlives_its_backup_by_one_cycle_and_forged_marks_are_rejected() {
    let fixture = with_leader();
    for (segment, backup, first) in [("01", "a", "01"), ("02", "b", "01"), ("03", "c", "02")] {
        write(&fixture, segment);
        round(&fixture, None).unwrap();
        fixture.pause(Duration::from_hours(48));
        fixture.back_up(backup, 1).unwrap();
        assert_eq!(stored(&fixture)[0], first);
    }
    let forged = format!(
        "shop/orders/log/uid-1/marks/{:012}=03",
        fixture.now().as_second()
    );
    fixture
        .store
        .write(&forged, vec![vec![0; 40].into()])
        .unwrap();
    assert!(
        fixture
            .refusal(json!({}))
            .contains("newest recovery point is damaged")
    );
}

#[test]
fn follower_replaces_only_damaged_segments() {
    let fixture = with_leader();
    write(&fixture, "01");
    let mark = round(&fixture, None).unwrap();
    fixture.members[0]
        .state()
        .spool
        .insert("01".into(), "junk".into());
    fixture.members[0].state().is_leader = true;
    assert!(
        round(&fixture, Some(&mark)).is_err(),
        "a round must fail if two members claim to be the leader"
    );
    assert_eq!(stored(&fixture), ["01"]);
    // The conflicting segment stays in the spool until the leader is known.
    assert_eq!(fixture.members[0].state().spool.len(), 1);
    fixture.members[0].state().is_leader = false;
    round(&fixture, Some(&mark)).unwrap();
    assert_eq!(stored(&fixture), ["01"]);
    let objects = fixture.store.below("shop/orders/log/uid-1");
    assert_eq!(objects.below("spares").list().unwrap().len(), 1);

    objects
        .write(
            &log(&fixture).segments("").unwrap()["01"],
            vec!["rot".into()],
        )
        .unwrap();
    fixture.members[0]
        .state()
        .spool
        .insert("01".into(), "01".into());
    round(&fixture, Some(&mark)).unwrap();
    assert_eq!(stored(&fixture), ["01"]);
}

#[test]
fn a_backup_from_a_member_without_a_spool_hides_no_log() {
    let fixture = with_leader();
    write(&fixture, "01");
    fixture.back_up("with", 5).unwrap();
    fixture.members[0].state().last = None;
    fixture.back_up("without", 5).unwrap();
    write(&fixture, "02");
    round(&fixture, None).unwrap();
    assert_eq!(
        fixture.restore(json!({})).unwrap().last().unwrap().0["segment"],
        "02"
    );
}

#[test]
fn wrong_password_prevents_archiving() {
    let mut fixture = with_leader();
    write(&fixture, "01");
    fixture.back_up("first", 1).unwrap();
    fixture.password = "a typing mistake".into();
    let why = archive::archive_cluster(&fixture.cluster(), &fixture);
    assert!(format!("{why:#}").contains("password"), "{why:#}");
    assert_eq!(fixture.members[1].state().spool.len(), 1);
}

/// A test environment that lets the log archiver complete one round, then fails all later rounds so
/// that the archiver returns.
struct OneRound(Fixture, AtomicBool);

impl Surroundings for OneRound {
    fn connect(&self, cluster: &Cluster) -> Result<ClusterAccess> {
        anyhow::ensure!(!self.1.swap(true, Ordering::SeqCst), "the test is over");
        self.0.connect(cluster)
    }

    fn now(&self) -> jiff::Timestamp {
        self.0.now()
    }

    fn pause(&self, time: Duration) {
        self.0.pause(time);
    }
}

#[test]
fn an_unreachable_member_costs_one_timeout_per_round() {
    let once = OneRound(with_leader(), AtomicBool::new(false));
    let fixture = &once.0;
    write(fixture, "01");
    fixture.back_up("first", 1).unwrap();
    fixture.members[0].state().requests = 0;
    fixture.members[0].state().is_unreachable = true;
    drop(archive::archive_cluster(&fixture.cluster(), &once));
    assert!(fixture.members[1].state().spool.is_empty());
    assert_eq!(fixture.members[0].state().requests, 1);
}
