//! What is called a backup can be restored, and nothing else is called one.

use backlot_api::backup_store::password_of;
use backlot_api::job::Outcome;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;

use crate::world::{Fault, World, damage, noise};

#[test]
fn an_order_makes_one_backup_and_unchanged_data_costs_next_to_nothing() {
    let (world, data) = (World::new(), noise(1, 600_000));
    world.hold(&data);
    let first = world.back_up("first", 5).unwrap();
    assert_eq!(world.back_up("first", 5).unwrap(), first);
    let second = world.back_up("second", 5).unwrap();
    assert!(second.stored_bytes * 100 < first.stored_bytes, "{second:?}");
    assert!(world.data_of(&second.snapshot).unwrap() == data);
}

#[test]
fn a_stream_that_breaks_is_no_backup_and_the_next_member_is_asked() {
    let world = World::new();
    world.hold(b"all rows");
    world.members[0].held().breaks = Some((4, false));
    world.members[1].held().breaks = Some((4, true));
    assert!(world.back_up("broken", 5).is_err());
    assert!(
        world
            .store
            .below("shop/orders/snapshots")
            .list()
            .unwrap()
            .is_empty()
    );
    world.members[1].held().breaks = None;
    assert_eq!(world.back_up("whole", 5).unwrap().member, "orders-1");
}

#[test]
fn a_cluster_removes_only_its_own_backups_and_a_locked_store_takes_them_all() {
    let mut world = World::new();
    world.hold(b"of the cluster that was");
    world.back_up("old", 1).unwrap();
    world.uid = "uid-2".into();
    world.hold(b"empty");
    world.back_up("a", 1).unwrap();
    let Outcome::Taken { taken, kept, .. } = world.order("b", 1) else {
        panic!()
    };
    assert_eq!(kept, Some(vec![taken.snapshot]));
    assert_eq!(world.data_of("old").unwrap(), b"of the cluster that was");
    world.faulty.set(Fault::Locks);
    let Outcome::Taken { kept, warning, .. } = world.order("c", 1) else {
        panic!()
    };
    assert!(kept.unwrap().len() == 2 && warning.is_some());
    world.back_up("old", 1).unwrap();
    let twice = world.data_of("old").unwrap_err();
    assert!(format!("{twice:#}").contains("several are called old"));
}

#[test]
fn what_cannot_be_restored_is_said() {
    let mut world = World::new();
    let why = |world: &World, choice| format!("{:#}", world.restore(choice).unwrap_err());
    assert!(why(&world, json!({})).contains("no backup of shop/orders"));
    world.hold(&noise(2, 5000));
    world.back_up("first", 1).unwrap();
    assert!(why(&world, json!({"time": "2020-01-01T00:00:00Z"})).contains("The oldest is first"));
    assert!(why(&world, json!({"engine": "other"})).contains("is a backup of acme"));
    let packs = world.store.below("shop/orders/data");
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
    assert!(why(&world, json!({})).contains(&format!("{pack} is damaged")));
    world.password = "another".into();
    assert!(why(&world, json!({})).contains("password"));
}

#[test]
fn a_store_is_listed_with_its_password_alone_and_what_cannot_be_read_is_said() {
    let mut world = World::new();
    world.password = password_of("shop/orders", b"of the store");
    world.hold(b"all rows");
    world.back_up("first", 5).unwrap();
    let list = |namespace| {
        let mut found = vec![];
        let tell =
            |it: backlot_api::job::Listed| found.push(format!("{} {}", it.database, it.name));
        let ended = backlot_mover::list::each(&world.store, namespace, "of the store", tell);
        (found.concat(), ended.err().map(|why| why.to_string()))
    };
    assert_eq!(list(None), ("shop/orders first".to_owned(), None));
    assert_eq!(list(Some("other")), (String::new(), None));
    world
        .store
        .write("bank/broken/config", vec!["junk".into()])
        .unwrap();
    let (found, why) = list(None);
    assert!(found == "shop/orders first" && why.unwrap().contains("bank/broken"));
}

#[test]
fn a_second_backup_of_a_day_costs_no_moment_that_the_log_had() {
    let world = World::new();
    world.hold(b"all rows");
    for name in ["01", "02", "03"] {
        world.members[0].held().last = Some(name.into());
        world.back_up(name, 1).unwrap();
    }
    assert!(world.data_of("01").is_ok() && world.data_of("02").is_err());
}

/// `BACKLOT_SEEDS=1000` for more; each takes seconds, as opening a repository is slow on purpose.
#[test]
fn whatever_a_store_does_a_restore_gives_the_data_or_fails() {
    let seeds = std::env::var("BACKLOT_SEEDS").map_or(5, |seeds| seeds.parse().unwrap());
    let mut failed = 0;
    for seed in 0..seeds {
        let mut chance = rand::rngs::StdRng::seed_from_u64(seed);
        let at = chance.random_range(2..45);
        let faults = [
            Fault::EveryNth,
            Fault::LosesReplies,
            Fault::GoneAt,
            Fault::FullAt,
            Fault::Damages,
        ];
        let fault = faults[usize::try_from(seed).unwrap() % faults.len()](at);
        let (world, old, new) = (World::new(), noise(seed, 3000), noise(!seed, 9000));
        let has_old = chance.random_bool(0.7);
        if has_old {
            world.hold(&old);
            world.back_up("old", 1).unwrap();
        }
        world.hold(&new);
        world.faulty.set(fault);
        let taken = world.back_up("new", 1);
        let newest = || {
            world
                .restore(json!({}))
                .map(|mut parts| parts.swap_remove(0).1)
        };
        let is_right = |data: &Vec<u8>| *data == new || *data == old && taken.is_err();
        world.faulty.set(fault);
        assert!(
            newest().ok().as_ref().is_none_or(is_right),
            "seed {seed}: {fault:?}"
        );
        world.faulty.set(Fault::None);
        if has_old || taken.is_ok() {
            assert!(is_right(&newest().unwrap()), "seed {seed}: {fault:?}");
        }
        if taken.is_err() {
            failed += 1;
            world.back_up("new", 1).unwrap();
            assert!(newest().unwrap() == new, "seed {seed}: {fault:?}");
        }
    }
    println!("{failed} of {seeds} backups failed at first");
    assert!(failed > 0, "no fault had an effect");
}
