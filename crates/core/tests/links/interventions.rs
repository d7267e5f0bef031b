//! Tests of manual interventions while the hub is unreachable, and of malicious hubs and sites.

use backlot_api::link::{Phase, Side};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::world::{Site, World};
use crate::{EAST, WEST, assert_settles, promote};

pub fn without_hub(world: &mut World) {
    (0..6).for_each(|_| world.round_without_hub());
}

pub fn switching() -> World {
    let mut world = World::linked();
    world.request_writer(Side::Target);
    world.round();
    without_hub(&mut world);
    assert_eq!(world.writable(), [false; 2]);
    world
}

#[test]
fn returning_hub_adds_no_second_writer_after_a_promotion_during_a_switchover() {
    let mut world = switching();
    promote(&mut world, 1);
    world.wait(600);
    without_hub(&mut world);
    assert_settles(&mut world, "Released", WEST);
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    assert_settles(&mut world, "LinkDeleted", WEST);

    let mut world = switching();
    world.round();
    without_hub(&mut world);
    world.decide(&world.sites.each_ref().map(Site::observed));
    assert_eq!(world.phase(), Some(Phase::Mirroring));
    promote(&mut world, 0);
    without_hub(&mut world);
    world.settle();
    assert_eq!(world.writable(), EAST);
}

#[test]
fn pending_confirmation_expires() {
    let mut world = World::linked();
    world.link.spec.force_failover = world.confirmation();
    assert_settles(&mut world, "ForceRefused", EAST);
    world.wait(61);
    world.request_writer(Side::Target);
    assert_settles(&mut world, "Replicating", WEST);
}

#[test]
fn restored_hub_does_not_reuse_a_confirmation() {
    let mut world = World::linked();
    let backup = world.link.status.clone();
    world.request_writer(Side::Target);
    world.link.spec.force_failover = world.confirmation();
    world.settle();
    world.link.spec.reseed = world.confirmation();
    world.settle();
    world.link.status = backup;
    assert_settles(&mut world, "Replicating", WEST);
}

#[test]
fn promotion_reaches_unreachable_members_despite_a_lost_or_restored_record() {
    let mut world = World::linked();
    let backup = world.sites[1].clone();
    for record in [None, backup.end.record] {
        let site = &mut world.sites[1];
        (site.local_link, site.end.record) = (backup.local_link.clone(), record);
        site.end.members.iter_mut().for_each(|it| it.report = None);
        promote(&mut world, 1);
        without_hub(&mut world);
        let site = &world.sites[1];
        assert!(site.local_link.is_none() && site.is_writable());
        assert_eq!(site.views[0], site.end.record.clone().map(|it| it.view));
    }
}

#[test]
fn promotion_waits_while_a_seed_may_still_finish() {
    let mut world = World::new();
    world.can_replicate = false;
    assert_settles(&mut world, "Seeding", EAST);
    promote(&mut world, 1);
    (0..3).for_each(|_| world.operate(1, world.sites[1].local_link.clone()));
    world.send_view(1, 1);
    assert_eq!(world.writable(), EAST);
    assert_settles(&mut world, "Released", [true; 2]);
}

#[test]
fn switchover_waits_for_the_archive_and_failover_requires_a_send_grant() {
    let mut world = World::linked();
    world.sites[0].end.is_log_behind = true;
    world.settle();
    world.request_writer(Side::Target);
    assert_settles(&mut world, "LogArchiveLagging", EAST);
    world.sites[1].grant.as_mut().unwrap().send = false;
    world.settle();
    world.link.spec.force_failover = world.confirmation();
    assert_settles(&mut world, "ForceRefused", EAST);
}

#[test]
fn switchover_waits_for_unreplicated_data_but_a_forced_failover_does_not() {
    for is_forced in [false, true] {
        let mut world = World::linked();
        world.sites[0].end.unreplicated_data = Some("Slot cdc is lost".into());
        world.settle();
        world.request_writer(Side::Target);
        assert_settles(&mut world, "UnreplicatedData", EAST);
        if is_forced {
            world.link.spec.force_failover = world.confirmation();
        } else {
            world.sites[0].end.unreplicated_data = None;
        }
        world.settle();
        assert_eq!(world.writable(), [false, true]);
    }
}

#[test]
fn implausible_epoch_does_not_block_a_forced_failover() {
    let mut world = World::linked();
    world.sites[0]
        .local_link
        .as_mut()
        .unwrap()
        .spec
        .decision
        .epoch = i64::MAX.unsigned_abs();
    world.request_writer(Side::Target);
    world.link.spec.force_failover = world.confirmation();
    assert_settles(&mut world, "NeedsReseed", [true; 2]);
    assert_eq!(world.link.status.unwrap().decision.unwrap().epoch, 13);
}

#[test]
fn malicious_hub_cannot_exceed_the_grant() {
    let forge_decision = |world: &mut World, writer, phase| {
        let identity = world.sites[0]
            .local_link
            .clone()
            .unwrap()
            .status
            .unwrap()
            .identity;
        let spec = &mut world.sites[1].local_link.as_mut().unwrap().spec;
        (
            spec.decision.writer,
            spec.decision.phase,
            spec.peer_identity,
        ) = (writer, phase, identity);
        spec.decision.epoch += 1;
        without_hub(world);
    };
    let mut world = World::new();
    world.sites[1].grant.as_mut().unwrap().send = false;
    world.write(1);
    world.settle();
    forge_decision(&mut world, Side::Target, Phase::Mirroring);
    forge_decision(&mut world, Side::Source, Phase::Seeding);
    assert_eq!(world.writable(), [true; 2]);

    let mut world = World::linked();
    world.sites[1].grant = None;
    for phase in [Phase::Forced, Phase::Ended] {
        forge_decision(&mut world, Side::Target, phase);
        assert_eq!(world.writable(), EAST);
    }
}

#[test]
fn failover_is_suggested_only_when_the_writer_has_a_problem() {
    let suggests_failover = |world: &World| {
        world
            .link
            .status
            .iter()
            .any(|it| it.summary.contains("spec.forceFailover"))
    };
    let mut world = switching();
    for _ in 0..12 {
        world.round();
        assert!(!suggests_failover(&world), "{:?}", world.link.status);
    }
    world.sites[1].is_unreachable = true;
    world.request_writer(Side::Source);
    assert_settles(&mut world, "SiteUnreachable", WEST);
    assert!(suggests_failover(&world));
}

#[test]
fn abandoned_switchover_does_not_hide_stopped_replication() {
    let mut world = switching();
    world.sites[1].grant = None;
    world.wait(61);
    assert_settles(&mut world, "NotGranted", EAST);
}

#[test]
fn failover_is_not_suggested_while_a_degraded_writer_is_available() {
    let mut world = World::linked();
    world.sites[0].end.members[1].is_ready = false;
    world.settle();
    world.request_writer(Side::Target);
    world.wait(40);
    for is_available in [true, false] {
        world.sites[0].end.is_available = is_available;
        assert_settles(&mut world, "MembersNotReady", EAST);
        assert_eq!(
            world
                .link
                .status
                .as_ref()
                .unwrap()
                .summary
                .contains("spec.forceFailover"),
            !is_available
        );
    }
}

#[test]
fn missing_local_link_at_link_deletion_creates_no_writer() {
    let mut world = switching();
    let local_link = world.sites[1].local_link.take();
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    world.round();
    world.sites[1].local_link = local_link;
    assert_settles(&mut world, "LinkDeleted", [false; 2]);
    assert!(world.round());
    promote(&mut world, 0);
    assert_settles(&mut world, "LinkDeleted", EAST);
}

#[test]
fn link_deletion_adds_no_second_writer_after_the_old_writer_was_promoted() {
    let mut world = switching();
    world.round();
    without_hub(&mut world);
    world.decide(&world.sites.each_ref().map(Site::observed));
    promote(&mut world, 0);
    without_hub(&mut world);
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    assert_settles(&mut world, "LinkDeleted", EAST);
    assert!(world.round());
}

#[test]
fn unreadable_record_is_not_treated_as_absent() {
    let mut world = World::linked();
    let record = world.sites[1].end.record.take();
    world.sites[1].end.is_record_unreadable = true;
    assert_settles(&mut world, "SecretUnreadable", EAST);
    (
        world.sites[1].end.record,
        world.sites[1].end.is_record_unreadable,
    ) = (record, false);
    assert_settles(&mut world, "Replicating", EAST);
}

#[test]
fn canceled_switchover_adds_no_second_writer_after_a_promotion() {
    let mut world = switching();
    promote(&mut world, 1);
    without_hub(&mut world);
    world.request_writer(Side::Source);
    world.settle();
    assert_eq!(world.writable(), WEST);
}

#[test]
fn stalled_switchover_names_the_blocking_member() {
    let mut world = World::linked();
    world.can_replicate = false;
    world.write(0);
    world.request_writer(Side::Target);
    assert_settles(&mut world, "SwitchingOver", [false; 2]);
    world.sites[1].end.members[1].report = None;
    world.operate(1, world.sites[1].local_link.clone());
    world.wait(11);
    world.round();
    let (summary, name) = (
        world.link.status.unwrap().summary,
        &world.sites[1].end.members[1].name,
    );
    assert!(
        summary.contains(&format!("{name} is not yet ready")),
        "{summary}"
    );
}

#[test]
fn new_link_explains_how_to_remove_a_leftover_local_link() {
    let mut world = World::linked();
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    assert_settles(&mut world, "LinkDeleted", EAST);
    world.link = World::new().link;
    world.link.metadata.uid = Some("another".to_owned());
    assert_settles(&mut world, "AlreadyLinked", EAST);
    assert!(
        world
            .link
            .status
            .unwrap()
            .summary
            .contains("still exists. Delete it")
    );
}
