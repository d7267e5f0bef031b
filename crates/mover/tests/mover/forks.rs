//! The archive of a cluster whose history forks or is replaced.

use std::time::Duration;

use backlot_mover::audit::Audit;
use backlot_mover::{Surroundings as _, archive};
use backlot_standard::backup::{ArchiveProblem, LogTail};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::damage::files;
use crate::logs::{led, round};
use crate::world::World;

/// All members get this history and spool these segments. Their data and the segments contain `content`.
fn advance(world: &World, history: &[&'static str], content: &str, names: &[&str]) {
    world.hold(content.as_bytes());
    for member in &world.members {
        let mut held = member.held();
        held.history = history.into();
        held.last = names.last().map(ToString::to_string);
        held.spool
            .extend(names.iter().map(|it| (it.to_string(), content.into())));
    }
}

/// A backup at segment 5 of timeline 3, and the time of a mark at segment 6.
fn archived() -> (World, Timestamp) {
    let mut world = led();
    world.options = json!({"segmentNames": {"segment": "@#"}});
    advance(&world, &["a"], "old", &["35"]);
    world.back_up("before", 1).unwrap();
    advance(&world, &["a"], "old", &["36"]);
    round(&world, None).unwrap();
    let time = world.now();
    (world, time)
}

fn restored(world: &World, choice: Value) -> String {
    let parts = world.restore(choice).unwrap();
    let texts: Vec<_> = parts
        .iter()
        .map(|it| String::from_utf8_lossy(&it.1))
        .collect();
    texts.join(" ").trim().to_owned()
}

fn problem(world: &World) -> Option<ArchiveProblem> {
    let site = world.site(&world.cluster()).unwrap();
    Audit::new(&site)
        .unwrap()
        .check(&site, world.now())
        .unwrap()
        .problem
}

fn stop_leader(world: &World) {
    world.pause(Duration::from_secs(5));
    let complete_until = Some(world.now().as_second());
    world.members[1].held().tail = Some(LogTail { complete_until });
    archive::store_tail(&world.cluster(), &world.members[1], world).unwrap();
}

#[test]
fn a_fork_needs_a_new_backup_and_keeps_earlier_times() {
    // Lower names, the same names with other writes, and names that look like a continuation.
    for (lineage, names, next) in [
        ("a", ["22", "23"], "24"),
        ("a", ["36", "37"], "38"),
        ("b", ["46", "47"], "48"),
    ] {
        let (world, before) = archived();
        advance(&world, &[lineage], "new", &names);
        round(&world, None).unwrap();
        assert_eq!(
            problem(&world).unwrap().recoverable_to,
            Some(before.as_second())
        );
        for choice in [json!({}), json!({"time": world.now()})] {
            let why = world.refusal(choice);
            assert!(
                why.starts_with("Refused") && why.contains("has forked"),
                "{why}"
            );
        }
        world.back_up("after", 1).unwrap();
        advance(&world, &[lineage], "last", &[next]);
        stop_leader(&world);
        assert_eq!(problem(&world), None);
        assert_eq!(restored(&world, json!({})), "new new last");
        assert_eq!(restored(&world, json!({"time": before})), "old old old");
    }
}

#[test]
fn a_fork_between_the_last_mark_and_a_backup_is_detected() {
    let (world, _) = archived();
    advance(&world, &["a", "lost"], "old", &["37"]);
    world.back_up("abandoned", 1).unwrap();
    advance(&world, &["a", "b"], "new", &["47"]);
    round(&world, None).unwrap();
    assert!(problem(&world).unwrap().message.contains("has forked"));
}

#[test]
fn a_round_without_a_leader_keeps_the_evidence_of_a_fork() {
    let (world, _) = archived();
    advance(&world, &["a"], "new", &["36", "37"]);
    world.members[1].held().leads = false;
    round(&world, None).unwrap_err();
    world.members[1].held().leads = true;
    advance(&world, &["a"], "new", &["38"]);
    round(&world, None).unwrap();
    assert!(problem(&world).unwrap().message.contains("has forked"));
}

#[test]
fn a_fork_is_detected_at_a_shutdown_before_any_round() {
    let (world, before) = archived();
    advance(&world, &["a"], "new", &["36", "37"]);
    stop_leader(&world);
    assert!(world.refusal(json!({})).contains("has forked"));
    assert_eq!(restored(&world, json!({"time": before})), "old old old");
}

#[test]
fn a_failover_continues_the_log_and_replaces_no_marked_segment() {
    let (world, before) = archived();
    advance(&world, &["a"], "partial", &["36"]);
    advance(&world, &["a", "b"], "new", &["46"]);
    round(&world, None).unwrap();
    assert_eq!(problem(&world), None);
    assert_eq!(restored(&world, json!({"time": before})), "old old old");
    assert_eq!(restored(&world, json!({})), "old old old new");
}

#[test]
fn a_time_in_a_mirror_period_gets_the_mirrors_backup() {
    // After a seed, and after a switchover that keeps the history.
    for (lineage, name) in [("peer", "23"), ("a", "59")] {
        let (world, _) = archived();
        advance(&world, &[lineage], "mirrored", &[]);
        world.back_up("mirror", 5).unwrap();
        let time = world.now();
        advance(&world, &[lineage], "new", &[name]);
        round(&world, None).unwrap();
        assert_eq!(restored(&world, json!({"time": time})), "mirrored");
    }
}

#[test]
fn an_abandoned_log_expires_with_its_backups() {
    let (world, _) = archived();
    advance(&world, &["b"], "new", &["22"]);
    round(&world, None).unwrap();
    for (name, segments) in [("a", 2), ("b", 2), ("c", 0)] {
        world.back_up(name, 1).unwrap();
        assert_eq!(files(&world, "log/uid-1/segments").len(), segments);
        world.pause(Duration::from_hours(48));
    }
}
