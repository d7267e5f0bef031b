//! Backup sets from several members, and restores from volume snapshots.

use std::time::Duration;

use backlot_mover::{Surroundings as _, archive};
use serde_json::json;

use crate::fixture::{Fault, Fixture, damage, noise};
use crate::set_member::FILE_BYTES;

fn with_backup_sets(data: &[u8]) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.scope = "files";
    fixture.set_data(data);
    fixture
}

/// Restores a backup set, and returns the listed files that the members read, in name order.
fn restored(fixture: &Fixture) -> anyhow::Result<Vec<u8>> {
    fixture.restore(json!({"spreadOver": 2}))?;
    let all = (fixture.members.iter()).flat_map(|it| it.state().received.clone());
    let mut files: Vec<_> = all
        .filter_map(|(file, data)| Some((file["attributes"]["number"].as_u64()?, data)))
        .collect();
    files.sort();
    Ok(files.into_iter().flat_map(|file| file.1).collect())
}

/// Returns how often `part` was called since the last time this function was called.
fn take_calls(fixture: &Fixture, part: &str) -> usize {
    let calls = (fixture.members.iter()).flat_map(|it| std::mem::take(&mut it.state().set_calls));
    calls.filter(|it| it == part).count()
}

#[test]
fn a_set_is_restored_onto_any_number_of_members() {
    let data = noise(1, 2 * FILE_BYTES + 7);
    let mut fixture = with_backup_sets(&data);
    let taken = fixture.back_up("one", 1).unwrap();
    assert_eq!(taken.bytes, data.len() as u64 + 8);
    assert_eq!(taken.position.unwrap(), "committed by orders-0");
    assert!(restored(&fixture).unwrap() == data);
    assert!(
        fixture
            .members
            .iter()
            .all(|it| it.state().received.len() > 2)
    );
    fixture.members[1].state().is_unreachable = true;
    assert!(restored(&fixture).is_err());
    fixture.members.pop();
    assert!(restored(&fixture).unwrap() == data);
}

#[test]
fn reused_files_are_not_read_and_outlive_their_first_backup() {
    let data = noise(4, FILE_BYTES + 2000);
    let fixture = with_backup_sets(&data[..FILE_BYTES + 1000]);
    fixture.back_up("one", 1).unwrap();
    assert_eq!(take_calls(&fixture, "file"), 2);
    fixture.set_data(&data);
    for (name, reads) in [("two", 1), ("three", 0), ("four", 0)] {
        let taken = fixture.back_up(name, 1).unwrap();
        assert_eq!(take_calls(&fixture, "file"), reads);
        assert_eq!(taken.bytes, data.len() as u64 + 8);
        fixture.pause(Duration::from_hours(48));
    }
    assert!(restored(&fixture).unwrap() == data);
}

#[test]
fn damaged_and_missing_files_are_read_again() {
    let data = noise(5, 100_000);
    for is_deleted in [false, true] {
        let fixture = with_backup_sets(&data);
        fixture.back_up("one", 1).unwrap();
        let packs = fixture.store.below("shop/orders/data");
        let largest = packs.list().unwrap().into_iter().max_by_key(|it| it.1);
        let name = largest.unwrap().0;
        let path = format!("{}/{name}", &name[..2]);
        if is_deleted {
            packs.remove(&path).unwrap();
        } else {
            let damaged = damage(packs.read(&path, None).unwrap());
            packs.write(&path, vec![damaged]).unwrap();
        }
        fixture.back_up("two", 1).unwrap();
        assert!(restored(&fixture).unwrap() == data);
    }
}

#[test]
fn a_member_that_fails_is_left_out_of_the_next_attempt() {
    let data = noise(2, FILE_BYTES + 2000);
    for fault in 0..4 {
        let fixture = with_backup_sets(&data);
        let mut state = fixture.members[fault % 2].state();
        (state.is_unreachable, state.breaks) = (fault < 2, Some((1000, false)));
        drop(state);
        fixture.back_up("one", 1).unwrap();
        let calls = fixture.members[1 - fault % 2].state().set_calls.join(" ");
        assert!(
            calls.ends_with("abort begin list file file commit"),
            "{calls}"
        );
        assert_eq!(take_calls(&fixture, "commit"), 1);

        fixture.members[fault % 2].state().is_unreachable = false;
        assert!(restored(&fixture).unwrap() == data, "{fault}");
    }
}

#[test]
fn invalid_lists_create_no_backup() {
    for (file, problem) in [
        (json!({"name": "../escape"}), "invalid or duplicate name"),
        (
            json!({"name": "commit.orders-1"}),
            "invalid or duplicate name",
        ),
        (json!({"name": "00-10"}), "invalid or duplicate name"),
        (
            json!({"name": "unknown", "reuse": true}),
            "previous backup lacks",
        ),
    ] {
        let fixture = with_backup_sets(&noise(3, 10));
        fixture.members[1].state().extra_file = Some(file);
        let error = fixture.back_up("one", 1).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn a_failed_load_cancels_the_other_members() {
    let fixture = with_backup_sets(&noise(3, 10));
    fixture.back_up("one", 1).unwrap();
    fixture.members[0].state().waits_for_cancellation = true;
    for (request, problem) in [
        ("00-10 5 6", "has 10 bytes"),
        ("other 0 1", "has no file"),
        ("00-10 1 18446744073709551615", "invalid request"),
    ] {
        fixture.members[1].state().extra_request = Some(request);
        let error = restored(&fixture).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn an_image_without_sets_refuses_a_set() {
    let fixture = with_backup_sets(&noise(3, 10));
    fixture.back_up("one", 1).unwrap();
    assert!(
        fixture
            .refusal(json!({}))
            .contains("this image cannot restore")
    );
}

#[test]
fn retention_spares_a_backup_while_it_is_restored() {
    let fixture = Fixture::new();
    fixture.set_data(b"rows");
    fixture.back_up("one", 1).unwrap();
    let count = || {
        fixture
            .store
            .below("shop/orders/snapshots")
            .list()
            .unwrap()
            .len()
    };
    fixture.members[0].state().delays_end = true;
    std::thread::scope(|scope| {
        let restore = scope.spawn(|| fixture.restore(json!({})));
        while fixture.members[0].state().received.is_empty() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let during = fixture.back_up("two", 1).map(|_| count());
        fixture.members[0].state().delays_end = false;
        restore.join().unwrap().unwrap();
        assert_eq!(during.unwrap(), 2);
    });
    fixture.back_up("three", 1).unwrap();
    assert_eq!(count(), 1);
}

#[test]
fn uncommitted_set_creates_no_backup() {
    let fixture = with_backup_sets(&noise(3, 1000));
    for member in &fixture.members {
        member.state().has_changed = true;
    }
    assert!(
        fixture
            .back_up("two", 1)
            .unwrap_err()
            .to_string()
            .contains("schema has changed")
    );
    assert_eq!(
        fixture.store.below("shop/orders/snapshots").list().unwrap(),
        []
    );
}

#[test]
fn volume_restore_replays_from_the_segment_that_the_image_reports() {
    let fixture = Fixture::new();
    let volume = || json!({"name": "hourly", "clusterUid": fixture.uid, "version": "1", "time": fixture.now()});
    let too_old = volume();
    fixture.pause(Duration::from_mins(1));
    fixture.set_data(b"data");
    fixture.members[0].state().last = Some("01".into());
    fixture.back_up("nightly", 1).unwrap();
    let volume = volume();
    fixture.members[0].state().is_leader = true;
    for name in ["01", "02", "03"] {
        let mut state = fixture.members[0].state();
        state.last = Some(name.into());
        state.spool.insert(name.into(), name.into());
        drop(state);
        fixture.pause(Duration::from_mins(1));
        archive::round(&fixture.connect(&fixture.cluster()).unwrap(), None, || {
            fixture.now()
        })
        .unwrap();
    }
    fixture.members[0].state().last = Some("02".into());
    let parts = |choice| {
        let received = fixture.restore(choice).unwrap().into_iter();
        json!(
            received
                .map(|it| it.0["segment"].clone())
                .collect::<Vec<_>>()
        )
    };
    assert_eq!(parts(json!({"volume": volume})), json!([null, null]));
    let time = fixture.now() - Duration::from_secs(30);
    assert_eq!(
        parts(json!({"volume": volume, "time": time})),
        json!([null, "02", "03", "03"])
    );
    let refused = fixture
        .restore(json!({"volume": too_old, "time": time}))
        .unwrap_err();
    assert!(refused.to_string().contains("does not reach back"));
}

#[test]
fn probe_accepts_object_lock_and_rejects_a_full_store() {
    let fixture = Fixture::new();
    fixture.store.probe(8).unwrap();
    assert_eq!(fixture.store.list().unwrap(), []);
    fixture.faulty.set(Fault::Locks);
    fixture.store.probe(8).unwrap();
    fixture.faulty.set(Fault::FullAt(0));
    assert!(fixture.store.probe(8).is_err());
}

#[test]
fn a_postponed_end_does_not_repeat_the_load_of_a_running_cluster() {
    let fixture = with_backup_sets(b"rows");
    fixture.back_up("full", 1).unwrap();
    for member in &fixture.members {
        let mut state = member.state();
        (state.postponed_ends, state.requests) = (2, 0);
    }
    fixture.restore(json!({"spreadOver": 3})).unwrap();
    let requests = fixture.members.iter().map(|it| it.state().requests);
    assert_eq!(
        requests.sum::<usize>(),
        6,
        "one begin, two loads and three ends"
    );
}

#[test]
fn packs_are_not_rewritten_during_a_restore() {
    let data = noise(6, 9_000_000);
    let fixture = Fixture::new();
    fixture.set_data(&data);
    fixture.back_up("one", 2).unwrap();
    // The second backup uses only a part of the first one's pack.
    fixture.set_data(&data[..4_000_000]);
    fixture.back_up("two", 2).unwrap();
    let indexes = || fixture.store.below("shop/orders/index").list().unwrap();
    let before = indexes();
    fixture.members[0].state().delays_end = true;
    let during = std::thread::scope(|scope| {
        scope.spawn(|| fixture.restore(json!({})).unwrap());
        while fixture.members[0].state().received.is_empty() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let during = fixture.back_up("three", 1).map(|_| indexes());
        fixture.members[0].state().delays_end = false;
        during.unwrap()
    });
    assert!(before.iter().all(|index| during.contains(index)));
    fixture.back_up("four", 1).unwrap();
    assert!(!before.iter().all(|index| indexes().contains(index)));
}
