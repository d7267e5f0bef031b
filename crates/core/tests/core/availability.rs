//! `Available` is false when running members cannot accept writes.

use backlot_standard::result::ClusterHealth;
use backlot_standard::status::MemberStatus;
use serde_json::json;

use crate::conditions::{SHAPES, condition_text, report};
use crate::world::{Shape, World};

/// Changes the status of a running member to report that it cannot accept writes.
type StatusChange = fn(&mut MemberStatus);

#[test]
fn running_members_that_reject_writes_are_not_available() {
    let no_quorum: StatusChange =
        |it| it.health.as_mut().unwrap().cluster = ClusterHealth::NoQuorum;
    let partly_lost: StatusChange =
        |it| it.health.as_mut().unwrap().cluster = ClusterHealth::PartlyLost;
    let not_writable: StatusChange = |it| it.role.as_mut().unwrap().writable = false;
    let not_ready: StatusChange = |it| {
        let health = it.health.as_mut().unwrap();
        health.ready = false;
        health.reasons = vec!["TooFewCopies".into()];
    };
    let no_writer = "no member reports that it accepts writes";
    let no_leader = format!("False NoWritableLeader: {no_writer}");
    let none_serves = format!("False NoServingMember: {no_writer}");
    let refuses = "False NoWritableLeader: leader orders-0 is not ready: TooFewCopies";
    let waits = "False NoQuorum: leader orders-0 reports: the cluster has no quorum";
    for (shape, change, expected) in [
        (Shape::Agent, not_ready, refuses),
        (Shape::Agent, no_quorum, waits),
        (Shape::Quorum, not_ready, refuses),
        (Shape::Quorum, not_writable, &no_leader),
        (Shape::Leaderless, not_ready, &none_serves),
        (Shape::Leaderless, not_writable, &none_serves),
        (Shape::Leaderless, partly_lost, &none_serves),
    ] {
        let mut snapshot = World::ready(shape, json!({"members": 3})).snapshot();
        for member in ["orders-0", "orders-1", "orders-2"] {
            change(report(&mut snapshot, member));
        }
        assert_eq!(
            condition_text(&snapshot, "Available"),
            expected,
            "{shape:?}"
        );
    }
}

#[test]
fn a_resource_limit_that_blocks_writes_makes_the_database_unavailable() {
    for shape in SHAPES {
        let mut snapshot = World::ready(shape, json!({"members": 3})).snapshot();
        let health = report(&mut snapshot, "orders-0").health.as_mut().unwrap();
        health.reasons = vec!["WritesBlocked".into()];
        health.message = "the volume is full".into();
        assert_eq!(
            condition_text(&snapshot, "Available"),
            "False WritesBlocked: orders-0 rejects writes: the volume is full"
        );
        assert!(condition_text(&snapshot, "Ready").starts_with("False WritesBlocked"));

        let volumes = &mut report(&mut snapshot, "orders-0").nearly_full;
        volumes.insert("data".to_owned(), 91);
        for (cluster, degraded) in [
            (ClusterHealth::Ok, "True VolumeNearlyFull"),
            (ClusterHealth::Degraded, "True EngineDegraded"),
        ] {
            for member in ["orders-0", "orders-1", "orders-2"] {
                report(&mut snapshot, member)
                    .health
                    .as_mut()
                    .unwrap()
                    .cluster = cluster;
            }
            assert!(condition_text(&snapshot, "Ready").starts_with("False WritesBlocked"));
            assert!(condition_text(&snapshot, "Degraded").starts_with(degraded));
        }
    }
}
