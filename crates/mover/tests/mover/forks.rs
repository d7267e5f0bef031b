//! The archive of a cluster whose history forks or is replaced.

use std::time::Duration;

use backlot_mover::audit::Audit;
use backlot_mover::{Surroundings as _, archive};
use backlot_standard::backup::{ArchiveProblem, LogTail};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::damage::files;
use crate::fixture::Fixture;
use crate::logs::{round, with_leader};

/// Gives every member the replication history `history` and the unarchived log segments `names`.
/// The members' data and the segments contain `content`.
fn advance(fixture: &Fixture, history: &[&'static str], content: &str, names: &[&str]) {
    fixture.set_data(content.as_bytes());
    for member in &fixture.members {
        let mut state = member.state();
        state.history = history.into();
        state.last = names.last().map(ToString::to_string);
        state
            .spool
            .extend(names.iter().map(|it| (it.to_string(), content.into())));
    }
}

/// Takes a backup at log segment 5 of timeline 3, then archives segment 6. Returns the fixture and
/// a time for point-in-time recovery that requires segment 6.
fn archived() -> (Fixture, Timestamp) {
    let mut fixture = with_leader();
    fixture.options = json!({"segmentNames": {"segment": "@#"}});
    advance(&fixture, &["a"], "old", &["35"]);
    fixture.back_up("before", 1).unwrap();
    advance(&fixture, &["a"], "old", &["36"]);
    round(&fixture, None).unwrap();
    let time = fixture.now();
    (fixture, time)
}

fn restored(fixture: &Fixture, choice: Value) -> String {
    let parts = fixture.restore(choice).unwrap();
    let texts: Vec<_> = parts
        .iter()
        .map(|it| String::from_utf8_lossy(&it.1))
        .collect();
    texts.join(" ").trim().to_owned()
}

fn problem(fixture: &Fixture) -> Option<ArchiveProblem> {
    let access = fixture.connect(&fixture.cluster()).unwrap();
    Audit::new(&access)
        .unwrap()
        .check(&access, fixture.now())
        .unwrap()
        .problem
}

fn stop_leader(fixture: &Fixture) {
    fixture.pause(Duration::from_secs(5));
    let complete_until = Some(fixture.now().as_second());
    fixture.members[1].state().tail = Some(LogTail { complete_until });
    archive::store_tail(&fixture.cluster(), &fixture.members[1], fixture).unwrap();
}

#[test]
fn a_fork_needs_a_new_backup_and_keeps_earlier_times() {
    // Lower names, the same names with other writes, and names that look like a continuation.
    for (lineage, names, next) in [
        ("a", ["22", "23"], "24"),
        ("a", ["36", "37"], "38"),
        ("b", ["46", "47"], "48"),
    ] {
        let (fixture, before) = archived();
        advance(&fixture, &[lineage], "new", &names);
        round(&fixture, None).unwrap();
        assert_eq!(
            problem(&fixture).unwrap().recoverable_to,
            Some(before.as_second())
        );
        for choice in [json!({}), json!({"time": fixture.now()})] {
            let why = fixture.refusal(choice);
            assert!(
                why.starts_with("Refused") && why.contains("has forked"),
                "{why}"
            );
        }
        fixture.back_up("after", 1).unwrap();
        advance(&fixture, &[lineage], "last", &[next]);
        stop_leader(&fixture);
        assert_eq!(problem(&fixture), None);
        assert_eq!(restored(&fixture, json!({})), "new new last");
        assert_eq!(restored(&fixture, json!({"time": before})), "old old old");
    }
}

#[test]
fn a_fork_between_the_last_mark_and_a_backup_is_detected() {
    let (fixture, _) = archived();
    advance(&fixture, &["a", "lost"], "old", &["37"]);
    fixture.back_up("abandoned", 1).unwrap();
    advance(&fixture, &["a", "b"], "new", &["47"]);
    round(&fixture, None).unwrap();
    assert!(problem(&fixture).unwrap().message.contains("has forked"));
}

#[test]
fn a_round_without_a_leader_keeps_the_evidence_of_a_fork() {
    let (fixture, _) = archived();
    advance(&fixture, &["a"], "new", &["36", "37"]);
    fixture.members[1].state().is_leader = false;
    round(&fixture, None).unwrap_err();
    fixture.members[1].state().is_leader = true;
    advance(&fixture, &["a"], "new", &["38"]);
    round(&fixture, None).unwrap();
    assert!(problem(&fixture).unwrap().message.contains("has forked"));
}

#[test]
fn a_fork_is_detected_at_a_shutdown_before_any_round() {
    let (fixture, before) = archived();
    advance(&fixture, &["a"], "new", &["36", "37"]);
    stop_leader(&fixture);
    assert!(fixture.refusal(json!({})).contains("has forked"));
    assert_eq!(restored(&fixture, json!({"time": before})), "old old old");
}

#[test]
fn a_failover_continues_the_log_and_replaces_no_marked_segment() {
    let (fixture, before) = archived();
    advance(&fixture, &["a"], "partial", &["36"]);
    advance(&fixture, &["a", "b"], "new", &["46"]);
    round(&fixture, None).unwrap();
    assert_eq!(problem(&fixture), None);
    assert_eq!(restored(&fixture, json!({"time": before})), "old old old");
    assert_eq!(restored(&fixture, json!({})), "old old old new");
}

#[test]
fn a_time_in_a_mirror_period_gets_the_mirrors_backup() {
    // After a seed, and after a switchover that keeps the history.
    for (lineage, name) in [("peer", "23"), ("a", "59")] {
        let (fixture, _) = archived();
        advance(&fixture, &[lineage], "mirrored", &[]);
        fixture.back_up("mirror", 5).unwrap();
        let time = fixture.now();
        advance(&fixture, &[lineage], "new", &[name]);
        round(&fixture, None).unwrap();
        assert_eq!(restored(&fixture, json!({"time": time})), "mirrored");
    }
}

#[test]
fn an_abandoned_log_expires_with_its_backups() {
    let (fixture, _) = archived();
    advance(&fixture, &["b"], "new", &["22"]);
    round(&fixture, None).unwrap();
    for (name, segments) in [("a", 2), ("b", 2), ("c", 0)] {
        fixture.back_up(name, 1).unwrap();
        assert_eq!(files(&fixture, "log/uid-1/segments").len(), segments);
        fixture.pause(Duration::from_hours(48));
    }
}
