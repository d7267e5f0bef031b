//! Damage to one stored object affects neither new backups nor intact ones.

use backlot_api::job::Outcome;
use backlot_mover::Surroundings as _;
use backlot_mover::audit::check_presence;
use backlot_mover::store::Store;
use serde_json::json;

use crate::fixture::{Fault, Fixture, damage, noise};
use crate::logs::{round, with_leader, write};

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
pub fn files(fixture: &Fixture, directory: &str) -> Vec<String> {
    let mut files = fixture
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
    for (inject_damage, pack, fault) in [
        (corrupt as fn(&Store, &str), data_pack, Fault::None),
        (corrupt, data_pack, Fault::Locks),
        (corrupt, tree_pack, Fault::None),
        (delete, data_pack, Fault::None),
        (truncate, data_pack, Fault::None),
    ] {
        let (fixture, data) = (Fixture::new(), noise(1, 9000));
        fixture.set_data(&data);
        fixture.back_up("old", 5).unwrap();
        let pack = &files(&fixture, "data")[pack];
        inject_damage(&fixture.store, pack);
        fixture.faulty.set(fault);
        fixture.back_up("new", 5).unwrap();
        assert!(fixture.data_of("new").unwrap() == data);
        assert_eq!(
            files(&fixture, "data").contains(pack),
            fault == Fault::Locks
        );
    }
}

#[test]
fn damaged_metadata_costs_no_backup_and_is_repaired() {
    for inject_damage in [corrupt, delete] {
        let fixture = Fixture::new();
        fixture.set_data(b"old rows");
        fixture.back_up("old", 5).unwrap();
        let paths = [
            files(&fixture, "snapshots"),
            files(&fixture, "keys"),
            vec!["shop/orders/config".into()],
        ]
        .concat();
        let read = || {
            paths
                .iter()
                .map(|it| fixture.store.read(it, None).unwrap())
                .collect::<Vec<_>>()
        };
        let (before, index) = (read(), files(&fixture, "index").remove(0));
        for path in paths.iter().chain([&index]) {
            inject_damage(&fixture.store, path);
        }
        assert_eq!(fixture.data_of("old").unwrap(), b"old rows");
        fixture.set_data(b"new rows");
        fixture.back_up("new", 5).unwrap();
        assert_eq!(fixture.data_of("old").unwrap(), b"old rows");
        assert_eq!(fixture.data_of("new").unwrap(), b"new rows");
        assert!(read() == before && !files(&fixture, "index").contains(&index));
    }
}

#[test]
fn a_snapshot_with_no_intact_copy_is_skipped_with_a_warning() {
    let fixture = Fixture::new();
    fixture.set_data(b"rows");
    fixture.back_up("old", 5).unwrap();
    for path in [
        files(&fixture, "snapshots"),
        files(&fixture, "spare/snapshots"),
    ]
    .concat()
    {
        corrupt(&fixture.store, &path);
    }
    let outcome = fixture.order("new", 5);
    assert!(
        matches!(&outcome, Outcome::Taken { warning: Some(it), .. } if it.contains("damaged object snapshots/")),
        "{outcome:?}"
    );
    assert_eq!(fixture.data_of("new").unwrap(), b"rows");
}

#[test]
fn intact_data_in_a_quarantined_pack_stays_readable_and_retention_continues() {
    let (mut fixture, data) = (Fixture::new(), noise(1, 9000));
    fixture.set_data(b"expired");
    fixture.options = json!({"about": "other"});
    fixture.back_up("expired", 5).unwrap();
    // This pack has the stream and, larger, `database.json`. The next backup reuses only the
    // latter.
    fixture.options = json!({"about": data});
    fixture.set_data(b"old rows");
    fixture.back_up("old", 5).unwrap();
    corrupt(&fixture.store, &files(&fixture, "data")[0]);
    fixture.set_data(b"new rows");
    fixture.back_up("new", 2).unwrap();
    assert_eq!(files(&fixture, "damaged").len(), 1);
    assert_eq!(files(&fixture, "snapshots").len(), 2);
    assert_eq!(fixture.data_of("old").unwrap(), b"old rows");
}

#[test]
fn a_restore_falls_back_to_an_older_backup_only_if_the_log_reaches_the_target() {
    let fixture = with_leader();
    write(&fixture, "01");
    fixture.back_up("old", 5).unwrap();
    write(&fixture, "02");
    fixture.set_data(&noise(1, 9000));
    fixture.back_up("new", 5).unwrap();
    let pack = &files(&fixture, "data")[0];
    corrupt(&fixture.store, pack);
    let without_log = fixture.refusal(json!({}));
    write(&fixture, "03");
    round(&fixture, None).unwrap();
    for choice in [
        json!({}),
        json!({"backup": "old", "time": backlot_mover::Surroundings::now(&fixture)}),
    ] {
        let parts = fixture.restore(choice).unwrap();
        assert_eq!(
            parts.into_iter().flat_map(|it| it.1).collect::<Vec<_>>(),
            b"base010203"
        );
    }
    let expected = format!(
        "Refused(\"backup new cannot be restored: {pack} is damaged; to restore an earlier state, set `backupName` to old"
    );
    assert!(without_log.starts_with(&expected), "{without_log}");
    assert!(
        fixture
            .refusal(json!({"backup": "new"}))
            .starts_with(&expected)
    );
}

#[test]
fn the_presence_check_finds_a_missing_repository_snapshot_or_pack() {
    let fixture = Fixture::new();
    let check =
        |id: &str| check_presence(&fixture.connect(&fixture.cluster()).unwrap(), id).unwrap();
    assert!(matches!(check("00000000"), Outcome::Damaged(_)));
    fixture.set_data(&noise(1, 9000));
    let id = fixture.back_up("only", 5).unwrap().snapshot;
    assert_eq!(check(&id), Outcome::Done);
    assert!(matches!(check("00000000"), Outcome::Damaged(_)));
    delete(&fixture.store, &files(&fixture, "data")[0]);
    assert!(matches!(check(&id), Outcome::Damaged(_)));
}
