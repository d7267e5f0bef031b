//! Tests of Stretch and Peer links, in which both sides accept writes.

use backlot_api::link::{LinkRole, Phase, ReplicationState, Side, Topology};
use backlot_core::link::hub::step;
use backlot_core::model::snapshot::Observed;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::world::{World, grant};
use crate::{EAST, assert_settles, promote};

const BOTH: [bool; 2] = [true; 2];

fn joined(topology: Topology) -> World {
    let mut world = World::of(topology);
    assert_settles(&mut world, "Replicating", BOTH);
    world
}

fn role(world: &World) -> Option<LinkRole> {
    Some(world.sites[1].end.record.as_ref()?.role())
}

#[test]
fn peers_keep_their_data_and_a_stretch_rejects_a_non_empty_target() {
    for (topology, reason, records) in [
        (Topology::Peer, "Replicating", 2),
        (Topology::Stretch, "NotEmpty", 1),
    ] {
        let mut world = World::of(topology);
        world.write(1);
        assert_settles(&mut world, reason, BOTH);
        assert_eq!(world.sites[1].data.len(), records);
        world.link.metadata.deletion_timestamp = Some(Time(world.now));
        assert_settles(&mut world, "LinkDeleted", BOTH);
        assert!(world.sites.iter().all(|it| it.local_link.is_none()));
    }
}

#[test]
fn replication_requires_send_and_receive_on_both_sides() {
    for topology in [Topology::Stretch, Topology::Peer] {
        let mut world = joined(topology);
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
}

#[test]
fn stretch_target_starts_only_after_all_members_are_seeded() {
    let mut world = World::of(Topology::Stretch);
    let mut before = world.clone();
    while role(&world) != Some(LinkRole::Seeding) {
        before = world.clone();
        world.round();
    }
    before.operate(1, world.sites[1].local_link.clone());
    // Even a promotion must wait until all members are seeded.
    promote(&mut before, 1);
    for (member, expected) in [LinkRole::Seeding, LinkRole::Unlinked]
        .into_iter()
        .enumerate()
    {
        for _ in 0..3 {
            before.operate(1, before.sites[1].local_link.clone());
            before.send_view(1, member);
            before.copy(1, member);
            before.receive_report(1, member);
        }
        assert_eq!(role(&before), Some(expected));
    }
}

#[test]
fn stretch_target_is_fenced_after_link_deletion_until_promoted() {
    let mut world = joined(Topology::Stretch);
    world.sites[0].is_unreachable = true;
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    assert_settles(&mut world, "LinkDeleted", EAST);
    promote(&mut world, 1);
    assert_settles(&mut world, "LinkDeleted", BOTH);
    let record = serde_json::json!(world.sites[1].end.record);
    assert_eq!(record["guestOf"], record["view"]["link"]["id"]);

    for side in 0..2 {
        let mut world = joined(Topology::Stretch);
        assert_eq!(world.reason("SplitBrainRisk"), "MultipleWriters");
        promote(&mut world, side);
        assert_settles(&mut world, "Released", BOTH);
        assert_eq!(world.reason("SplitBrainRisk"), "NotFenced");
        world.sites[side].is_unreachable = true;
        assert_settles(&mut world, "SiteUnreachable", BOTH);
        assert_eq!(world.reason("SplitBrainRisk"), "NotFenced");
    }
}

#[test]
fn malicious_hub_cannot_reseed_either_side_of_a_stretch() {
    let mut world = joined(Topology::Stretch);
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
        assert_eq!(
            (world.writable(), role(&world)),
            (BOTH, Some(LinkRole::Guest))
        );
    }
}

#[test]
fn stretch_target_is_promoted_without_a_member_that_never_caught_up() {
    let mut world = World::of(Topology::Stretch);
    world.can_replicate = false;
    assert_settles(&mut world, "Stalled", BOTH);
    world.sites[1].end.members[1].report = None;
    promote(&mut world, 1);
    world.operate(1, world.sites[1].local_link.clone());
    assert_eq!(role(&world), Some(LinkRole::Unlinked));
}

#[test]
fn forged_report_of_one_member_does_not_seed_others() {
    let mut refused = World::of(Topology::Stretch);
    while refused.phase() != Some(Phase::Joined) {
        refused.round();
    }
    refused.sites[1].data.push(7);
    (0..2).for_each(|member| refused.receive_report(1, member));
    assert_settles(&mut refused, "NotEmpty", BOTH);
    for mut world in [refused, joined(Topology::Stretch)] {
        let before = role(&world);
        let forged = world.sites[1].end.members[0].report.as_mut().unwrap();
        (forged.serial, forged.link.role) = (forged.serial + 2, LinkRole::Seeding);
        world.operate(1, world.sites[1].local_link.clone());
        assert_eq!(role(&world), before);
    }
}

#[test]
fn site_cannot_prevent_the_link_from_ending_at_its_peer() {
    for topology in [Topology::Stretch, Topology::Peer] {
        let mut world = joined(topology);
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
}

#[test]
fn promotion_is_suggested_only_when_the_stretch_source_is_unreachable() {
    for (topology, unreachable, flow, is_advised) in [
        (Topology::Stretch, 0, ReplicationState::Connecting, true),
        (Topology::Stretch, 0, ReplicationState::Replicating, false),
        (Topology::Stretch, 0, ReplicationState::CatchingUp, false),
        (Topology::Stretch, 1, ReplicationState::Connecting, false),
        (Topology::Peer, 0, ReplicationState::Connecting, false),
    ] {
        let mut world = joined(topology);
        world.sites[unreachable].is_unreachable = true;
        let local_link = world.sites[1].local_link.as_mut().unwrap();
        local_link.status.as_mut().unwrap().replication_state = Some(flow);
        world.round();
        assert_eq!(world.reason("Ready"), "SiteUnreachable");
        let summary = world.link.status.unwrap().summary;
        assert_eq!(
            summary.contains("delete the LocalDatabaseLink"),
            is_advised,
            "{summary}"
        );
    }
}

#[test]
fn hub_adopts_a_lost_join_only_if_the_writer_is_the_source() {
    for (writer, expected) in [
        (Side::Source, Phase::Joined),
        (Side::Target, Phase::Proposed),
    ] {
        let mut world = joined(Topology::Stretch);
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
    let mut world = joined(Topology::Peer);
    let decision = &mut world.link.status.as_mut().unwrap().decision;
    decision.as_mut().unwrap().start_time = Time(world.now);
    let pause = |now| step(&world.link, &[Observed::Absent, Observed::Absent], now).requeue_after;
    assert!(pause(world.now).as_millis() < 100);
    assert!(pause(world.now - SignedDuration::from_hours(1)).as_secs() >= 1);
}
