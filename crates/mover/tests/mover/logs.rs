//! The log on its way from spools into a store, and from there to a founder.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use backlot_api::job::Cluster;
use backlot_mover::log::{Log, Mark};
use backlot_mover::{Site, Surroundings, archive};
use serde_json::{Value, json};

use crate::world::{Fault, World};

pub fn led() -> World {
    let world = World::new();
    world.hold(b"base");
    world.members[1].held().leads = true;
    world
}

/// All members spool a segment.
pub fn write(world: &World, name: &str) {
    for member in &world.members {
        let mut held = member.held();
        held.spool.insert(name.into(), name.into());
        held.last = Some(name.into());
    }
}

pub fn round(world: &World, last: Option<&Mark>) -> Result<Mark> {
    world.pause(Duration::from_mins(1));
    archive::round(&world.site(&world.cluster())?, last, || world.now())
}

pub fn log(world: &World) -> Log {
    Log::of(&world.site(&world.cluster()).unwrap(), &world.uid).unwrap()
}

fn stored(world: &World) -> Vec<String> {
    let (log, text) = (log(world), |bytes| String::from_utf8(bytes).unwrap());
    let objects = log.segments("").unwrap().into_values();
    objects
        .map(|object| text(log.read(&object).unwrap()))
        .collect()
}

#[test]
fn a_moment_is_restored_from_the_backup_before_it_and_the_log_up_to_it() {
    let world = led();
    write(&world, "01");
    write(&world, "02");
    world.back_up("first", 5).unwrap();
    write(&world, "03");
    round(&world, None).unwrap();
    let moment = world.now() + Duration::from_secs(30);
    let early = world
        .restore(json!({"time": moment + Duration::from_hours(1)}))
        .unwrap_err();
    assert!(format!("{early:#}").contains("not until"), "{early:#}");
    write(&world, "04");
    round(&world, None).unwrap();
    world.back_up("second", 5).unwrap();
    write(&world, "05");
    round(&world, None).unwrap();
    let parts = |choice: Value| {
        let parts = world.restore(choice).unwrap();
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
fn a_follower_gives_what_a_lost_leader_took_along_and_the_leaders_copy_counts() {
    let world = led();
    write(&world, "01");
    world.members[1].held().spool.clear();
    write(&world, "02");
    world.members[0]
        .held()
        .spool
        .insert("02".into(), "diverged".into());
    world.members[1].held().is_away = true;
    assert!(round(&world, None).is_err());
    assert_eq!(stored(&world), ["01", "diverged"]);
    assert_eq!(world.members[0].held().confirmed, None);
    world.members[1].held().is_away = false;
    let mark = round(&world, None).unwrap();
    assert_eq!(stored(&world), ["01", "02"]);
    assert_eq!(world.members[0].held().confirmed, Some(mark.time));
    let later = round(&world, Some(&mark)).unwrap();
    assert_eq!(
        log(&world).marks(0).unwrap(),
        [later],
        "at rest the store does not grow"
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
            let world = led();
            write(&world, "01");
            write(&world, "02");
            world.faulty.set(fault(at));
            let marked = round(&world, None).is_ok();
            world.faulty.set(Fault::None);
            assert_eq!(world.members[1].held().confirmed.is_some(), marked);
            if !marked {
                round(&world, None).unwrap();
            }
            assert_eq!(stored(&world), ["01", "02"], "{:?}", fault(at));
        }
    }
}

#[test]
fn a_log_outlives_its_backup_by_one_and_nobody_forges_a_mark() {
    let world = led();
    for (segment, backup, first) in [("01", "a", "01"), ("02", "b", "01"), ("03", "c", "02")] {
        write(&world, segment);
        round(&world, None).unwrap();
        world.pause(Duration::from_hours(48));
        world.back_up(backup, 1).unwrap();
        assert_eq!(stored(&world)[0], first);
    }
    let forged = format!(
        "shop/orders/log/uid-1/marks/{:012}=03",
        world.now().as_second()
    );
    world
        .store
        .write(&forged, vec![vec![0; 40].into()])
        .unwrap();
    assert!(
        world
            .refusal(json!({}))
            .contains("the newest mark of the log is damaged")
    );
}

#[test]
fn a_follower_replaces_no_segment_but_one_that_is_damaged() {
    let world = led();
    write(&world, "01");
    let mark = round(&world, None).unwrap();
    world.members[0]
        .held()
        .spool
        .insert("01".into(), "junk".into());
    world.members[0].held().leads = true;
    assert!(
        round(&world, Some(&mark)).is_err(),
        "two say that they lead"
    );
    assert_eq!(stored(&world), ["01"]);
    // The conflicting segment stays in the spool until the leader is known.
    assert_eq!(world.members[0].held().spool.len(), 1);
    world.members[0].held().leads = false;
    round(&world, Some(&mark)).unwrap();
    assert_eq!(stored(&world), ["01"]);
    let objects = world.store.below("shop/orders/log/uid-1");
    assert_eq!(objects.below("spares").list().unwrap().len(), 1);

    objects
        .write(&log(&world).segments("").unwrap()["01"], vec!["rot".into()])
        .unwrap();
    world.members[0]
        .held()
        .spool
        .insert("01".into(), "01".into());
    round(&world, Some(&mark)).unwrap();
    assert_eq!(stored(&world), ["01"]);
}

#[test]
fn a_backup_from_a_member_without_a_spool_hides_no_log() {
    let world = led();
    write(&world, "01");
    world.back_up("with", 5).unwrap();
    world.members[0].held().last = None;
    world.back_up("without", 5).unwrap();
    write(&world, "02");
    round(&world, None).unwrap();
    assert_eq!(
        world.restore(json!({})).unwrap().last().unwrap().0["segment"],
        "02"
    );
}

#[test]
fn nothing_is_archived_with_a_password_that_opens_no_repository() {
    let mut world = led();
    write(&world, "01");
    world.back_up("first", 1).unwrap();
    world.password = "a typing mistake".into();
    let why = archive::keep(&world.cluster(), &world);
    assert!(format!("{why:#}").contains("password"), "{why:#}");
    assert_eq!(world.members[1].held().spool.len(), 1);
}

/// Lets the archiver run one round, and fails all later ones so that it returns.
struct OneRound(World, AtomicBool);

impl Surroundings for OneRound {
    fn site(&self, cluster: &Cluster) -> Result<Site> {
        anyhow::ensure!(!self.1.swap(true, Ordering::SeqCst), "the test is over");
        self.0.site(cluster)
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
    let once = OneRound(led(), AtomicBool::new(false));
    let world = &once.0;
    write(world, "01");
    world.back_up("first", 1).unwrap();
    world.members[0].held().requests = 0;
    world.members[0].held().is_away = true;
    drop(archive::keep(&world.cluster(), &once));
    assert!(world.members[1].held().spool.is_empty());
    assert_eq!(world.members[0].held().requests, 1);
}
