//! `Available` is false when running members cannot accept writes.

use backlot_standard::result::ClusterHealth;
use backlot_standard::status::MemberStatus;
use serde_json::json;

use crate::conditions::{SHAPES, judged, report};
use crate::world::{Shape, World};

/// A way in which a member that runs says that it takes no writes.
type Answer = fn(&mut MemberStatus);

#[test]
fn who_runs_and_takes_no_writes_is_not_available() {
    let no_quorum: Answer = |it| it.health.as_mut().unwrap().cluster = ClusterHealth::NoQuorum;
    let partly_lost: Answer = |it| it.health.as_mut().unwrap().cluster = ClusterHealth::PartlyLost;
    let not_writable: Answer = |it| it.role.as_mut().unwrap().writable = false;
    let not_ready: Answer = |it| {
        let health = it.health.as_mut().unwrap();
        health.ready = false;
        health.reasons = vec!["TooFewCopies".into()];
    };
    let nobody = "no member reports that it takes writes";
    let no_leader = format!("False NoWritableLeader: {nobody}");
    let none_serves = format!("False NoServingMember: {nobody}");
    let refuses = "False NoWritableLeader: orders-0 leads, and cannot serve now: TooFewCopies";
    let waits = "False NoQuorum: orders-0 leads and says: the cluster has no quorum";
    for (shape, answer, wanted) in [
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
            answer(report(&mut snapshot, member));
        }
        assert_eq!(judged(&snapshot, "Available"), wanted, "{shape:?}");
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
            judged(&snapshot, "Available"),
            "False WritesBlocked: orders-0 rejects writes: the volume is full"
        );
        assert!(judged(&snapshot, "Ready").starts_with("False WritesBlocked"));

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
            assert!(judged(&snapshot, "Ready").starts_with("False WritesBlocked"));
            assert!(judged(&snapshot, "Degraded").starts_with(degraded));
        }
    }
}
