//! Damage to one stored object affects neither new backups nor intact ones.

use backlot_api::job::Outcome;
use backlot_mover::Surroundings as _;
use backlot_mover::audit::check_presence;
use backlot_mover::store::Store;
use serde_json::json;

use crate::logs::{led, round, write};
use crate::world::{Fault, World, damage, noise};

pub fn corrupt(store: &Store, path: &str) {
    store
        .write(path, vec![damage(store.read(path, None).unwrap())])
        .unwrap();
}

pub fn delete(store: &Store, path: &str) {
    store.remove(path).unwrap();
}

fn truncate(store: &Store, path: &str) {
    store.write(path, vec![]).unwrap();
}

/// Paths of the files in a directory of the repository, largest first.
pub fn files(world: &World, directory: &str) -> Vec<String> {
    let mut files = world
        .store
        .below("shop/orders")
        .below(directory)
        .list()
        .unwrap();
    files.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let path = |(name, _): (String, u64)| match directory {
        "data" => format!("shop/orders/data/{}/{name}", &name[..2]),
        _ => format!("shop/orders/{directory}/{name}"),
    };
    files.into_iter().map(path).collect()
}

#[test]
fn a_new_backup_uploads_the_data_of_a_damaged_pack_again() {
    let (data_pack, tree_pack) = (0, 1);
    for (harm, pack, fault) in [
        (corrupt as fn(&Store, &str), data_pack, Fault::None),
        (corrupt, data_pack, Fault::Locks),
        (corrupt, tree_pack, Fault::None),
        (delete, data_pack, Fault::None),
        (truncate, data_pack, Fault::None),
    ] {
        let (world, data) = (World::new(), noise(1, 9000));
        world.hold(&data);
        world.back_up("old", 5).unwrap();
        let pack = &files(&world, "data")[pack];
        harm(&world.store, pack);
        world.faulty.set(fault);
        world.back_up("new", 5).unwrap();
        assert!(world.data_of("new").unwrap() == data);
        assert_eq!(files(&world, "data").contains(pack), fault == Fault::Locks);
    }
}

#[test]
fn damaged_metadata_costs_no_backup_and_is_repaired() {
    for harm in [corrupt, delete] {
        let world = World::new();
        world.hold(b"old rows");
        world.back_up("old", 5).unwrap();
        let paths = [
            files(&world, "snapshots"),
            files(&world, "keys"),
            vec!["shop/orders/config".into()],
        ]
        .concat();
        let read = || {
            paths
                .iter()
                .map(|it| world.store.read(it, None).unwrap())
                .collect::<Vec<_>>()
        };
        let (before, index) = (read(), files(&world, "index").remove(0));
        for path in paths.iter().chain([&index]) {
            harm(&world.store, path);
        }
        assert_eq!(world.data_of("old").unwrap(), b"old rows");
        world.hold(b"new rows");
        world.back_up("new", 5).unwrap();
        assert_eq!(world.data_of("old").unwrap(), b"old rows");
        assert_eq!(world.data_of("new").unwrap(), b"new rows");
        assert!(read() == before && !files(&world, "index").contains(&index));
    }
}

#[test]
fn a_snapshot_with_no_intact_copy_is_skipped_with_a_warning() {
    let world = World::new();
    world.hold(b"rows");
    world.back_up("old", 5).unwrap();
    for path in [files(&world, "snapshots"), files(&world, "spare/snapshots")].concat() {
        corrupt(&world.store, &path);
    }
    let outcome = world.order("new", 5);
    assert!(
        matches!(&outcome, Outcome::Taken { warning: Some(it), .. } if it.contains("damaged object snapshots/")),
        "{outcome:?}"
    );
    assert_eq!(world.data_of("new").unwrap(), b"rows");
}

#[test]
fn intact_data_in_a_quarantined_pack_stays_readable_and_retention_continues() {
    let (mut world, data) = (World::new(), noise(1, 9000));
    world.hold(b"expired");
    world.options = json!({"about": "other"});
    world.back_up("expired", 5).unwrap();
    // This pack has the stream and, larger, `database.json`. The next backup reuses only the latter.
    world.options = json!({"about": data});
    world.hold(b"old rows");
    world.back_up("old", 5).unwrap();
    corrupt(&world.store, &files(&world, "data")[0]);
    world.hold(b"new rows");
    world.back_up("new", 2).unwrap();
    assert_eq!(files(&world, "damaged").len(), 1);
    assert_eq!(files(&world, "snapshots").len(), 2);
    assert_eq!(world.data_of("old").unwrap(), b"old rows");
}

#[test]
fn a_restore_falls_back_to_an_older_backup_only_if_the_log_reaches_the_target() {
    let world = led();
    write(&world, "01");
    world.back_up("old", 5).unwrap();
    write(&world, "02");
    world.hold(&noise(1, 9000));
    world.back_up("new", 5).unwrap();
    let pack = &files(&world, "data")[0];
    corrupt(&world.store, pack);
    let without_log = world.refusal(json!({}));
    write(&world, "03");
    round(&world, None).unwrap();
    for choice in [
        json!({}),
        json!({"backup": "old", "time": backlot_mover::Surroundings::now(&world)}),
    ] {
        let parts = world.restore(choice).unwrap();
        assert_eq!(
            parts.into_iter().flat_map(|it| it.1).collect::<Vec<_>>(),
            b"base010203"
        );
    }
    let expected = format!(
        "Refused(\"backup new cannot be restored: {pack} is damaged; to restore an earlier state, set `backup` to old"
    );
    assert!(without_log.starts_with(&expected), "{without_log}");
    assert!(
        world
            .refusal(json!({"backup": "new"}))
            .starts_with(&expected)
    );
}

#[test]
fn the_presence_check_finds_a_missing_repository_snapshot_or_pack() {
    let world = World::new();
    let check = |id: &str| check_presence(&world.site(&world.cluster()).unwrap(), id).unwrap();
    assert!(matches!(check("00000000"), Outcome::Damaged(_)));
    world.hold(&noise(1, 9000));
    let id = world.back_up("only", 5).unwrap().snapshot;
    assert_eq!(check(&id), Outcome::Done);
    assert!(matches!(check("00000000"), Outcome::Damaged(_)));
    delete(&world.store, &files(&world, "data")[0]);
    assert!(matches!(check(&id), Outcome::Damaged(_)));
}
