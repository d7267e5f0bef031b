//! Backups that several members give, and restores that begin with a volume.

use backlot_mover::{Surroundings as _, archive};
use serde_json::json;

use crate::world::{Fault, World, noise};

fn ring(data: &[u8]) -> World {
    let mut world = World::new();
    world.scope = "member";
    world.hold(data);
    world
}

/// What all members were given, in the order of the shares.
fn restored(world: &World) -> Option<Vec<u8>> {
    let first = world.restore(json!({})).ok()?;
    assert_eq!(first[0].1, b"schema");
    let all = world.members.iter().flat_map(|it| it.held().given.clone());
    let mut shares: Vec<_> = all
        .filter_map(|(params, data)| Some((params["share"].as_u64()?, data)))
        .collect();
    shares.sort();
    // Those of an attempt that failed may have come before.
    shares.dedup();
    Some(shares.into_iter().flat_map(|share| share.1).collect())
}

#[test]
fn every_member_gives_a_share_and_takes_one() {
    let data = noise(1, 3_000_000);
    let world = ring(&data);
    let taken = world.back_up("one", 1).unwrap();
    assert_eq!(
        (taken.bytes, taken.position.as_deref()),
        (3_000_006, Some("committed"))
    );
    assert!(restored(&world) == Some(data));
    assert_eq!(world.members[1].held().given.len(), 1);
    world.members[1].held().is_away = true;
    assert_eq!(restored(&world), None, "no end without every share");
}

#[test]
fn the_share_of_a_member_that_fails_is_given_by_another() {
    let data = noise(2, 100_000);
    for fault in 0..8 {
        let world = ring(&data);
        let mut held = world.members[fault % 2].held();
        (held.is_away, held.breaks) = (
            fault < 2,
            (2..6).contains(&fault).then_some((1000, fault < 4)),
        );
        held.mixes_up = fault >= 6;
        drop(held);
        world.back_up("one", 1).unwrap();

        world.members[fault % 2].held().is_away = false;
        assert!(restored(&world).as_ref() == Some(&data), "{fault}");
    }
}

#[test]
fn a_set_that_is_not_committed_is_no_backup() {
    let world = ring(&noise(3, 1000));
    for member in &world.members {
        member.held().has_changed = true;
    }
    assert!(
        world
            .back_up("two", 1)
            .unwrap_err()
            .to_string()
            .contains("schema has changed")
    );
    assert_eq!(
        world.store.below("shop/orders/snapshots").list().unwrap(),
        []
    );
}

#[test]
fn a_volume_gets_the_log_from_where_its_image_says() {
    let world = World::new();
    let volume =
        || json!({"name": "hourly", "clusterUid": world.uid, "version": "1", "time": world.now()});
    let too_old = volume();
    world.pause(std::time::Duration::from_mins(1));
    world.hold(b"data");
    world.members[0].held().last = Some("01".into());
    world.back_up("nightly", 1).unwrap();
    let volume = volume();
    world.members[0].held().leads = true;
    for name in ["01", "02", "03"] {
        let mut held = world.members[0].held();
        held.last = Some(name.into());
        held.spool.insert(name.into(), name.into());
        drop(held);
        world.pause(std::time::Duration::from_mins(1));
        archive::round(&world.site(&world.cluster()).unwrap(), None, || world.now()).unwrap();
    }
    world.members[0].held().last = Some("02".into());
    let parts = |choice| {
        let given = world.restore(choice).unwrap().into_iter();
        json!(given.map(|it| it.0["segment"].clone()).collect::<Vec<_>>())
    };
    assert_eq!(parts(json!({"volume": volume})), json!([null, null]));
    let time = world.now() - std::time::Duration::from_secs(30);
    assert_eq!(
        parts(json!({"volume": volume, "time": time})),
        json!([null, "02", "03", "03"])
    );
    let refused = world
        .restore(json!({"volume": too_old, "time": time}))
        .unwrap_err();
    assert!(refused.to_string().contains("does not reach back"));
}

#[test]
fn a_probe_passes_a_store_that_locks_and_not_one_that_is_full() {
    let world = World::new();
    world.store.probe(8).unwrap();
    assert_eq!(world.store.list().unwrap(), []);
    world.faulty.set(Fault::Locks);
    world.store.probe(8).unwrap();
    world.faulty.set(Fault::FullAt(0));
    assert!(world.store.probe(8).is_err());
}
