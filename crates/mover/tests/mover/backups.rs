//! Every backup that is reported as complete can be restored.

use std::time::Duration;

use backlot_api::backup_store::password_of;
use backlot_api::job::Outcome;
use backlot_mover::Surroundings as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;

use crate::fixture::{Fault, Fixture, damage, noise};

#[test]
fn backup_is_idempotent_and_deduplicates_unchanged_data() {
    let (fixture, data) = (Fixture::new(), noise(1, 600_000));
    fixture.set_data(&data);
    let first = fixture.back_up("first", 5).unwrap();
    assert_eq!(fixture.back_up("first", 5).unwrap(), first);
    let second = fixture.back_up("second", 5).unwrap();
    assert!(second.stored_bytes * 100 < first.stored_bytes, "{second:?}");
    assert!(fixture.data_of(&second.snapshot).unwrap() == data);
}

#[test]
fn broken_stream_is_discarded_and_the_next_member_is_tried() {
    let fixture = Fixture::new();
    fixture.set_data(b"all rows");
    fixture.members[0].state().breaks = Some((4, false));
    fixture.members[1].state().breaks = Some((4, true));
    assert!(fixture.back_up("broken", 5).is_err());
    assert!(
        fixture
            .store
            .below("shop/orders/snapshots")
            .list()
            .unwrap()
            .is_empty()
    );
    fixture.members[1].state().breaks = None;
    assert_eq!(fixture.back_up("whole", 5).unwrap().member, "orders-1");
}

#[test]
fn the_last_member_is_tried_even_in_a_large_group() {
    let mut fixture = Fixture::new();
    fixture.set_data(b"all rows");
    let failing = fixture.members[0].clone();
    failing.state().breaks = Some((4, false));
    fixture.members.splice(0..1, vec![failing; 4]);
    assert_eq!(fixture.back_up("whole", 5).unwrap().member, "orders-1");
}

#[test]
fn retention_spares_other_clusters_and_tolerates_object_lock() {
    let mut fixture = Fixture::new();
    fixture.set_data(b"of the cluster that was");
    fixture.back_up("old", 1).unwrap();
    fixture.uid = "uid-2".into();
    fixture.set_data(b"empty");
    fixture.back_up("a", 1).unwrap();
    let Outcome::Taken { taken, kept, .. } = fixture.order("b", 1) else {
        panic!()
    };
    assert_eq!(kept, Some(vec![taken.snapshot]));
    assert_eq!(fixture.data_of("old").unwrap(), b"of the cluster that was");
    fixture.faulty.set(Fault::Locks);
    let Outcome::Taken { kept, warning, .. } = fixture.order("c", 1) else {
        panic!()
    };
    assert!(kept.unwrap().len() == 2 && warning.is_some());
    fixture.back_up("old", 1).unwrap();
    let twice = fixture.data_of("old").unwrap_err();
    assert!(format!("{twice:#}").contains("several backups are named old"));
}

#[test]
fn failed_restore_reports_the_cause() {
    let mut fixture = Fixture::new();
    let why = |fixture: &Fixture, choice| format!("{:#}", fixture.restore(choice).unwrap_err());
    assert!(why(&fixture, json!({})).contains("no backup of shop/orders"));
    fixture.set_data(&noise(2, 5000));
    fixture.back_up("first", 1).unwrap();
    assert!(
        why(&fixture, json!({"time": "2020-01-01T00:00:00Z"}))
            .contains("The oldest backup is first")
    );
    assert!(why(&fixture, json!({"engine": "other"})).contains("is a backup of acme"));
    let packs = fixture.store.below("shop/orders/data");
    let (pack, _) = packs
        .list()
        .unwrap()
        .into_iter()
        .max_by_key(|it| it.1)
        .unwrap();
    let pack = format!("{}/{pack}", &pack[..2]);
    packs
        .write(&pack, vec![damage(packs.read(&pack, None).unwrap())])
        .unwrap();
    assert!(why(&fixture, json!({})).contains(&format!("{pack} is damaged")));
    fixture.password = "another".into();
    assert!(why(&fixture, json!({})).contains("password"));
}

#[test]
fn listing_needs_only_the_password_and_reports_unreadable_repositories() {
    let mut fixture = Fixture::new();
    fixture.password = password_of("shop/orders", b"of the store");
    fixture.set_data(b"all rows");
    fixture.back_up("first", 5).unwrap();
    let list = |namespace| {
        let mut found = vec![];
        let collect =
            |it: backlot_api::job::Listed| found.push(format!("{} {}", it.database, it.name));
        let ended = backlot_mover::list::each(&fixture.store, namespace, "of the store", collect);
        (found.concat(), ended.err().map(|why| why.to_string()))
    };
    assert_eq!(list(None), ("shop/orders first".to_owned(), None));
    assert_eq!(list(Some("other")), (String::new(), None));
    fixture
        .store
        .write("bank/broken/config", vec!["junk".into()])
        .unwrap();
    let (found, why) = list(None);
    assert!(found == "shop/orders first" && why.unwrap().contains("bank/broken"));
}

#[test]
fn second_backup_of_a_day_preserves_the_recovery_window() {
    let fixture = Fixture::new();
    fixture.set_data(b"all rows");
    for name in ["01", "02", "03"] {
        fixture.members[0].state().last = Some(name.into());
        fixture.back_up(name, 1).unwrap();
    }
    assert!(fixture.data_of("01").is_ok() && fixture.data_of("02").is_err());
}

#[test]
fn the_last_backups_are_retained_with_an_archived_log() {
    let mut fixture = Fixture::new();
    fixture.set_data(b"all rows");
    let back_up = |fixture: &Fixture, name: &str| {
        fixture.members[0].state().last = Some(name.into());
        match fixture.order(name, 3) {
            Outcome::Taken { kept, .. } => kept.unwrap().len(),
            other => panic!("{other:?}"),
        }
    };
    for (name, retained) in [("01", 1), ("02", 2), ("03", 3), ("04", 3)] {
        fixture.pause(Duration::from_hours(25));
        assert_eq!(back_up(&fixture, name), retained, "{name}");
    }
    fixture.options = json!({"isExtra": true});
    assert_eq!(back_up(&fixture, "05"), 4);
    assert!(fixture.data_of("02").is_ok());
}

/// Set `BACKLOT_SEEDS=1000` for more cases. Each takes seconds, because key derivation is slow by
/// design.
#[test]
fn store_faults_never_cause_a_restore_of_wrong_data() {
    let seeds = std::env::var("BACKLOT_SEEDS").map_or(5, |seeds| seeds.parse().unwrap());
    let mut failed = 0;
    for seed in 0..seeds {
        let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
        let at = rng.random_range(2..45);
        let faults = [
            Fault::EveryNth,
            Fault::LosesReplies,
            Fault::GoneAt,
            Fault::FullAt,
            Fault::Damages,
        ];
        let fault = faults[usize::try_from(seed).unwrap() % faults.len()](at);
        let (fixture, old, new) = (Fixture::new(), noise(seed, 3000), noise(!seed, 9000));
        let has_old = rng.random_bool(0.7);
        if has_old {
            fixture.set_data(&old);
            fixture.back_up("old", 1).unwrap();
        }
        fixture.set_data(&new);
        fixture.faulty.set(fault);
        let taken = fixture.back_up("new", 1);
        let newest = || {
            fixture
                .restore(json!({}))
                .map(|mut parts| parts.swap_remove(0).1)
        };
        let is_right = |data: &Vec<u8>| *data == new || *data == old && taken.is_err();
        fixture.faulty.set(fault);
        assert!(
            newest().ok().as_ref().is_none_or(is_right),
            "seed {seed}: {fault:?}"
        );
        fixture.faulty.set(Fault::None);
        if has_old || taken.is_ok() {
            assert!(is_right(&newest().unwrap()), "seed {seed}: {fault:?}");
        }
        if taken.is_err() {
            failed += 1;
            fixture.back_up("new", 1).unwrap();
            assert!(newest().unwrap() == new, "seed {seed}: {fault:?}");
        }
    }
    println!("{failed} of {seeds} backups failed at first");
    assert!(failed > 0, "no fault had an effect");
}

#[test]
fn only_long_transfers_report_their_progress() {
    let mut fixture = Fixture::new();
    fixture.set_data(&noise(1, 600_000));
    let reports = |it: &Fixture| std::mem::take(&mut it.members[0].state().transfer_reports);
    fixture.back_up("short", 5).unwrap();
    assert_eq!(reports(&fixture), []);

    fixture.report_interval = Duration::from_millis(1);
    let backup = fixture.back_up("long", 5).unwrap();
    let sent = reports(&fixture);
    assert!(!sent.is_empty() && sent.iter().all(|it| it.total_bytes.is_none()));

    fixture.members[0].state().awaits_complete_report = true;
    fixture.data_of(&backup.snapshot).unwrap();
    let last = reports(&fixture).pop().unwrap();
    assert_eq!(
        (last.done_bytes, last.total_bytes),
        (600_000, Some(600_000))
    );
}
