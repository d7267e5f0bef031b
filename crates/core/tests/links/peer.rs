//! Tests of Peer links, in which both sides accept writes.

use backlot_api::link::{LinkRole, Phase, Side, Topology};
use backlot_core::link::hub::step;
use backlot_core::model::snapshot::Observed;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::world::{World, grant};
use crate::{assert_settles, delete_local_link};

const BOTH: [bool; 2] = [true; 2];

fn joined() -> World {
    let mut world = World::of(Topology::Peer);
    assert_settles(&mut world, "Replicating", BOTH);
    world
}

#[test]
fn peers_keep_their_data() {
    let mut world = World::of(Topology::Peer);
    world.write(1);
    assert_settles(&mut world, "Replicating", BOTH);
    assert_eq!(world.sites[1].data.len(), 2);
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    assert_settles(&mut world, "LinkDeleted", BOTH);
    assert!(world.sites.iter().all(|it| it.local_link.is_none()));
}

#[test]
fn replication_requires_send_and_receive_on_both_sides() {
    let mut world = joined();
    for (side, send) in [(0, true), (0, false), (1, true), (1, false)] {
        let own = world.sites[side].grant.as_mut().unwrap();
        (own.send, own.receive) = (send, !send);
        assert_settles(&mut world, "NotGranted", BOTH);
        assert!(world.write(0) && world.write(1));
        let before = world.sites.clone().map(|it| it.data);
        world.settle();
        assert_eq!(before, world.sites.clone().map(|it| it.data));
        world.sites[side].grant = Some(grant(side));
        assert_settles(&mut world, "Replicating", BOTH);
    }
    world.can_replicate = false;
    assert_settles(&mut world, "Stalled", BOTH);
}

#[test]
fn link_ends_at_the_target_while_the_source_is_unreachable() {
    let mut world = joined();
    world.sites[0].is_unreachable = true;
    assert_settles(&mut world, "SiteUnreachable", BOTH);
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    assert_settles(&mut world, "LinkDeleted", BOTH);
    assert!(world.sites[1].local_link.is_none());
}

#[test]
fn either_side_leaves_the_link_without_a_promotion() {
    for side in 0..2 {
        let mut world = joined();
        assert_eq!(world.reason("SplitBrainRisk"), "MultipleWriters");
        delete_local_link(&mut world, side);
        assert_settles(&mut world, "Released", BOTH);
        assert_eq!(world.reason("SplitBrainRisk"), "MultipleWriters");
    }
}

#[test]
fn malicious_hub_cannot_reseed_either_side() {
    let mut world = joined();
    for (writer, phase) in [
        (Side::Target, Phase::Seeding),
        (Side::Source, Phase::Seeding),
        (Side::Target, Phase::Forced),
    ] {
        for site in &mut world.sites {
            let spec = &mut site.local_link.as_mut().unwrap().spec;
            (spec.topology, spec.decision.writer, spec.decision.phase) =
                (Topology::Mirror, writer, phase);
            spec.decision.epoch += 1;
        }
        (0..6).for_each(|_| world.round_without_hub());
        assert_eq!(world.writable(), BOTH);
        for site in &world.sites {
            assert_eq!(site.end.record.as_ref().unwrap().role(), LinkRole::Writer);
        }
    }
}

#[test]
fn site_cannot_prevent_the_link_from_ending_at_its_peer() {
    let mut world = joined();
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    for _ in 0..10 {
        if let Some(local_link) = &mut world.sites[1].local_link {
            local_link.spec.decision.epoch += 1;
            local_link.spec.decision.phase = Phase::Joined;
        }
        world.round();
    }
    assert!(world.sites[0].local_link.is_none());
}

#[test]
fn hub_adopts_a_lost_join_only_if_the_writer_is_the_source() {
    for (writer, expected) in [
        (Side::Source, Phase::Joined),
        (Side::Target, Phase::Proposed),
    ] {
        let mut world = joined();
        world.link.status = None;
        world.sites[0].is_unreachable = true;
        world.sites[1]
            .local_link
            .as_mut()
            .unwrap()
            .spec
            .decision
            .writer = writer;
        world.round();
        assert_eq!(world.phase(), Some(expected));
    }
}

#[test]
fn decision_with_a_future_start_time_does_not_cause_fast_polling() {
    let mut world = joined();
    let decision = &mut world.link.status.as_mut().unwrap().decision;
    decision.as_mut().unwrap().start_time = Time(world.now);
    let pause = |now| step(&world.link, &[Observed::Absent, Observed::Absent], now).requeue_after;
    assert!(pause(world.now).as_millis() < 100);
    assert!(pause(world.now - SignedDuration::from_hours(1)).as_secs() >= 1);
}
