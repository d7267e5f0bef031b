//! The store monitor notices lost objects, and ignores retention.

use std::cell::Cell;
use std::time::Duration;

use anyhow::ensure;
use backlot_mover::Surroundings as _;
use backlot_mover::monitor::{Inventory, probe_until_failure};

use crate::damage::{delete, files};
use crate::fixture::{Fixture, noise};

fn with_backup() -> (Fixture, Inventory) {
    let (fixture, mut inventory) = (Fixture::new(), Inventory::default());
    fixture.set_data(&noise(1, 100_000));
    fixture.back_up("first", 1).unwrap();
    inventory.update(&fixture.store).unwrap();
    (fixture, inventory)
}

#[test]
fn a_lost_or_truncated_object_ends_the_monitor() {
    let (fixture, mut inventory) = with_backup();
    for directory in ["data", "snapshots", "spare/keys"] {
        let path = &files(&fixture, directory)[0];
        let content = fixture.store.read(path, None).unwrap();
        delete(&fixture.store, path);
        let error = inventory.update(&fixture.store).unwrap_err();
        assert!(error.to_string().contains("shop/orders"), "{error}");
        if directory == "data" {
            fixture.store.write(path, vec![content.slice(1..)]).unwrap();
            assert!(inventory.update(&fixture.store).is_err());
        }
        fixture.store.write(path, vec![content]).unwrap();
        inventory.update(&fixture.store).unwrap();
    }
    assert!(inventory.update(&fixture.store.below("empty")).is_err());
}

fn take_second_backup(fixture: &Fixture) {
    fixture.pause(Duration::from_hours(1));
    fixture.set_data(&noise(2, 100_000));
    fixture.back_up("second", 1).unwrap();
}

#[test]
fn a_store_that_goes_back_in_time_ends_the_monitor() {
    let (fixture, _) = with_backup();
    let paths = || ["snapshots", "last-backup"].map(|it| files(&fixture, it).remove(0));
    let old = paths().map(|path| (fixture.store.read(&path, None).unwrap(), path));
    take_second_backup(&fixture);
    // This monitor has never seen the first backup.
    let mut inventory = Inventory::default();
    inventory.update(&fixture.store).unwrap();
    for (new, (content, path)) in paths().iter().zip(old) {
        delete(&fixture.store, new);
        fixture.store.write(&path, vec![content]).unwrap();
    }
    assert!(inventory.update(&fixture.store).is_err());
}

#[test]
fn retention_is_not_a_loss() {
    let (fixture, mut inventory) = with_backup();
    take_second_backup(&fixture);
    inventory.update(&fixture.store).unwrap();
    // Pruning may still be running at the first listing.
    delete(&fixture.store, &files(&fixture, "data")[0]);
    inventory.update(&fixture.store).unwrap();
    delete(&fixture.store, &files(&fixture, "data")[0]);
    assert!(inventory.update(&fixture.store).is_err());
}

#[test]
fn probes_repeat_every_five_minutes_until_one_fails() {
    let seconds = Cell::new(0);
    let probe = || {
        ensure!(seconds.get() < 1000, "unavailable");
        Ok(())
    };
    probe_until_failure(probe, |time| seconds.set(seconds.get() + time.as_secs()));
    assert_eq!(seconds.get(), 1200);
}
