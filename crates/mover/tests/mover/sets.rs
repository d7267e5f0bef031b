//! Backup sets from several members, and restores from volume snapshots.

use backlot_mover::{Surroundings as _, archive};
use serde_json::json;

use crate::fixture::{Fault, Fixture, noise};

fn with_backup_sets(data: &[u8]) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.scope = "member";
    fixture.set_data(data);
    fixture
}

/// Restores a multi-member backup and returns the data that the members received, in the order of
/// the backup's streams.
fn restored(fixture: &Fixture) -> Option<Vec<u8>> {
    let first = fixture.restore(json!({})).ok()?;
    assert_eq!(first[0].1, b"schema");
    let all = fixture
        .members
        .iter()
        .flat_map(|it| it.state().received.clone());
    let mut shares: Vec<_> = all
        .filter_map(|(params, data)| Some((params["share"].as_u64()?, data)))
        .collect();
    shares.sort();
    // A failed attempt may have sent some shares already.
    shares.dedup();
    Some(shares.into_iter().flat_map(|share| share.1).collect())
}

#[test]
fn every_member_backs_up_and_restores_one_share() {
    let data = noise(1, 3_000_000);
    let fixture = with_backup_sets(&data);
    let taken = fixture.back_up("one", 1).unwrap();
    assert_eq!(
        (taken.bytes, taken.position.as_deref()),
        (3_000_006, Some("committed"))
    );
    assert!(restored(&fixture) == Some(data));
    assert_eq!(fixture.members[1].state().received.len(), 1);
    fixture.members[1].state().is_unreachable = true;
    assert_eq!(
        restored(&fixture),
        None,
        "the restore must not finish while a share is missing"
    );
}

#[test]
fn another_member_provides_the_share_of_a_failed_member() {
    let data = noise(2, 100_000);
    for fault in 0..8 {
        let fixture = with_backup_sets(&data);
        let mut state = fixture.members[fault % 2].state();
        (state.is_unreachable, state.breaks) = (
            fault < 2,
            (2..6).contains(&fault).then_some((1000, fault < 4)),
        );
        state.sends_wrong_share = fault >= 6;
        drop(state);
        fixture.back_up("one", 1).unwrap();

        fixture.members[fault % 2].state().is_unreachable = false;
        assert!(restored(&fixture).as_ref() == Some(&data), "{fault}");
    }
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
    fixture.pause(std::time::Duration::from_mins(1));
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
        fixture.pause(std::time::Duration::from_mins(1));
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
    let time = fixture.now() - std::time::Duration::from_secs(30);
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
    let fixture = Fixture::new();
    fixture.set_data(b"rows");
    fixture.back_up("full", 1).unwrap();
    for member in &fixture.members {
        let mut state = member.state();
        (state.postponed_ends, state.requests) = (2, 0);
    }
    fixture.restore(json!({"spreadOver": 3})).unwrap();
    let requests = fixture.members.iter().map(|it| it.state().requests);
    assert_eq!(requests.sum::<usize>(), 4, "one load and three ends");
}
