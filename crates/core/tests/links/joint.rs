//! Links whose ends both take writes.

use backlot_api::link::{Family, Flow, LinkRole, Phase, Side};
use backlot_core::link::hub::step;
use backlot_core::model::snapshot::Observed;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::world::{World, grant};
use crate::{EAST, promote, settles};

const BOTH: [bool; 2] = [true; 2];

fn joined(family: Family) -> World {
    let mut world = World::of(family);
    settles(&mut world, "Replicating", BOTH);
    world
}

fn role(world: &World) -> Option<LinkRole> {
    Some(world.sites[1].end.record.as_ref()?.role())
}

#[test]
fn peers_keep_their_data_and_a_stretch_takes_no_target_that_has_some() {
    for (family, reason, records) in [
        (Family::Peer, "Replicating", 2),
        (Family::Stretch, "NotEmpty", 1),
    ] {
        let mut world = World::of(family);
        world.write(1);
        settles(&mut world, reason, BOTH);
        assert_eq!(world.sites[1].data.len(), records);
        world.link.metadata.deletion_timestamp = Some(Time(world.now));
        settles(&mut world, "LinkDeleted", BOTH);
        assert!(world.sites.iter().all(|it| it.half.is_none()));
    }
}

#[test]
fn nothing_passes_either_way_unless_both_grant_both() {
    for family in [Family::Stretch, Family::Peer] {
        let mut world = joined(family);
        for (side, send) in [(0, true), (0, false), (1, true), (1, false)] {
            let own = world.sites[side].grant.as_mut().unwrap();
            (own.send, own.receive) = (send, !send);
            settles(&mut world, "NotGranted", BOTH);
            assert!(world.write(0) && world.write(1));
            let before = world.sites.clone().map(|it| it.data);
            world.settle();
            assert_eq!(before, world.sites.clone().map(|it| it.data));
            world.sites[side].grant = Some(grant(side));
            settles(&mut world, "Replicating", BOTH);
        }
        world.flows = false;
        settles(&mut world, "Stalled", BOTH);
    }
}

#[test]
fn no_guest_starts_before_all_have_set_their_data_aside() {
    let mut world = World::of(Family::Stretch);
    let mut before = world.clone();
    while role(&world) != Some(LinkRole::Seeding) {
        before = world.clone();
        world.round();
    }
    before.operate(1, world.sites[1].half.clone());
    // Not even then.
    promote(&mut before, 1);
    for (member, expected) in [LinkRole::Seeding, LinkRole::Unlinked]
        .into_iter()
        .enumerate()
    {
        for _ in 0..3 {
            before.operate(1, before.sites[1].half.clone());
            before.tell(1, member);
            before.copy(1, member);
            before.hear(1, member);
        }
        assert_eq!(role(&before), Some(expected));
    }
}

#[test]
fn a_guest_is_fenced_by_the_end_of_its_link_and_released_by_a_person() {
    let mut world = joined(Family::Stretch);
    world.sites[0].is_away = true;
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    settles(&mut world, "LinkDeleted", EAST);
    promote(&mut world, 1);
    settles(&mut world, "LinkDeleted", BOTH);
    let record = serde_json::json!(world.sites[1].end.record);
    assert_eq!(record["guestOf"], record["view"]["link"]["id"]);

    for side in 0..2 {
        let mut world = joined(Family::Stretch);
        assert_eq!(world.reason("SplitBrainRisk"), "MultipleWriters");
        promote(&mut world, side);
        settles(&mut world, "Released", BOTH);
        assert_eq!(world.reason("SplitBrainRisk"), "NotFenced");
        world.sites[side].is_away = true;
        settles(&mut world, "SiteUnreachable", BOTH);
        assert_eq!(world.reason("SplitBrainRisk"), "NotFenced");
    }
}

#[test]
fn a_lying_hub_seeds_neither_the_source_nor_a_guest_again() {
    let mut world = joined(Family::Stretch);
    for (writer, phase) in [
        (Side::Target, Phase::Seeding),
        (Side::Source, Phase::Seeding),
        (Side::Target, Phase::Forced),
    ] {
        for site in &mut world.sites {
            let spec = &mut site.half.as_mut().unwrap().spec;
            (spec.topology, spec.decision.writer, spec.decision.phase) =
                (Family::Mirror, writer, phase);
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
fn a_guest_is_released_without_a_member_that_never_caught_up() {
    let mut world = World::of(Family::Stretch);
    world.flows = false;
    settles(&mut world, "Stalled", BOTH);
    world.sites[1].end.members[1].report = None;
    promote(&mut world, 1);
    world.operate(1, world.sites[1].half.clone());
    assert_eq!(role(&world), Some(LinkRole::Unlinked));
}

#[test]
fn the_word_of_one_member_seeds_no_other() {
    let mut refused = World::of(Family::Stretch);
    while refused.phase() != Some(Phase::Joined) {
        refused.round();
    }
    refused.sites[1].data.push(7);
    (0..2).for_each(|member| refused.hear(1, member));
    settles(&mut refused, "NotEmpty", BOTH);
    for mut world in [refused, joined(Family::Stretch)] {
        let before = role(&world);
        let lie = world.sites[1].end.members[0].report.as_mut().unwrap();
        (lie.serial, lie.link.role) = (lie.serial + 2, LinkRole::Seeding);
        world.operate(1, world.sites[1].half.clone());
        assert_eq!(role(&world), before);
    }
}

#[test]
fn no_site_keeps_the_link_from_ending_at_the_other() {
    for family in [Family::Stretch, Family::Peer] {
        let mut world = joined(family);
        world.link.metadata.deletion_timestamp = Some(Time(world.now));
        for _ in 0..10 {
            if let Some(half) = &mut world.sites[1].half {
                half.spec.decision.epoch += 1;
                half.spec.decision.phase = Phase::Joined;
            }
            world.round();
        }
        assert!(world.sites[0].half.is_none());
    }
}

#[test]
fn a_release_is_advised_only_when_the_source_of_a_stretch_is_away() {
    for (family, away, flow, is_advised) in [
        (Family::Stretch, 0, Flow::Connecting, true),
        (Family::Stretch, 0, Flow::Replicating, false),
        (Family::Stretch, 0, Flow::CatchingUp, false),
        (Family::Stretch, 1, Flow::Connecting, false),
        (Family::Peer, 0, Flow::Connecting, false),
    ] {
        let mut world = joined(family);
        world.sites[away].is_away = true;
        let half = world.sites[1].half.as_mut().unwrap();
        half.status.as_mut().unwrap().replication_state = Some(flow);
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
fn a_hub_takes_up_a_forgotten_join_only_with_its_own_source() {
    for (writer, expected) in [
        (Side::Source, Phase::Joined),
        (Side::Target, Phase::Proposed),
    ] {
        let mut world = joined(Family::Stretch);
        world.link.status = None;
        world.sites[0].is_away = true;
        world.sites[1].half.as_mut().unwrap().spec.decision.writer = writer;
        world.round();
        assert_eq!(world.phase(), Some(expected));
    }
}

#[test]
fn a_decision_that_is_dated_ahead_does_not_keep_the_hub_busy() {
    let mut world = joined(Family::Peer);
    let decision = &mut world.link.status.as_mut().unwrap().decision;
    decision.as_mut().unwrap().start_time = Time(world.now);
    let pause = |now| step(&world.link, &[Observed::Absent, Observed::Absent], now).pause;
    assert!(pause(world.now).as_millis() < 100);
    assert!(pause(world.now - SignedDuration::from_hours(1)).as_secs() >= 1);
}
