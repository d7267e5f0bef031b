//! People who act while the hub is away, and parties that lie.

use backlot_api::link::{Phase, Side};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::world::{Site, World};
use crate::{EAST, WEST, promote, settles};

pub fn without_hub(world: &mut World) {
    (0..6).for_each(|_| world.round_without_hub());
}

pub fn switching() -> World {
    let mut world = World::linked();
    world.ask_for(Side::Target);
    world.round();
    without_hub(&mut world);
    assert_eq!(world.writable(), [false; 2]);
    world
}

#[test]
fn a_hub_that_returns_amid_a_switchover_adds_no_writer_to_the_one_that_a_person_released() {
    let mut world = switching();
    promote(&mut world, 1);
    world.wait(600);
    without_hub(&mut world);
    settles(&mut world, "Released", WEST);
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    settles(&mut world, "LinkDeleted", WEST);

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
fn a_confirmation_does_not_lie_in_wait() {
    let mut world = World::linked();
    world.link.spec.force_failover = world.confirmation();
    settles(&mut world, "ForceRefused", EAST);
    world.wait(61);
    world.ask_for(Side::Target);
    settles(&mut world, "Replicating", WEST);
}

#[test]
fn a_restored_hub_does_not_spend_a_confirmation_again() {
    let mut world = World::linked();
    let backup = world.link.status.clone();
    world.ask_for(Side::Target);
    world.link.spec.force_failover = world.confirmation();
    world.settle();
    world.link.spec.reseed = world.confirmation();
    world.settle();
    world.link.status = backup;
    settles(&mut world, "Replicating", WEST);
}

#[test]
fn a_promotion_releases_members_that_are_not_heard_whatever_became_of_the_record() {
    let mut world = World::linked();
    let backup = world.sites[1].clone();
    for record in [None, backup.end.record] {
        let site = &mut world.sites[1];
        (site.half, site.end.record) = (backup.half.clone(), record);
        site.end.members.iter_mut().for_each(|it| it.report = None);
        promote(&mut world, 1);
        without_hub(&mut world);
        let site = &world.sites[1];
        assert!(site.half.is_none() && site.is_writable());
        assert_eq!(site.views[0], site.end.record.clone().map(|it| it.view));
    }
}

#[test]
fn nobody_is_released_while_a_seed_may_still_end() {
    let mut world = World::new();
    world.flows = false;
    settles(&mut world, "Seeding", EAST);
    promote(&mut world, 1);
    (0..3).for_each(|_| world.operate(1, world.sites[1].half.clone()));
    world.tell(1, 1);
    assert_eq!(world.writable(), EAST);
    settles(&mut world, "Released", [true; 2]);
}

#[test]
fn a_switchover_waits_for_the_archive_and_a_mere_copy_is_not_forced() {
    let mut world = World::linked();
    world.sites[0].end.is_log_behind = true;
    world.settle();
    world.ask_for(Side::Target);
    settles(&mut world, "LogArchiveLagging", EAST);
    world.sites[1].grant.as_mut().unwrap().send = false;
    world.settle();
    world.link.spec.force_failover = world.confirmation();
    settles(&mut world, "ForceRefused", EAST);
}

#[test]
fn an_absurd_epoch_keeps_nobody_from_taking_over() {
    let mut world = World::linked();
    world.sites[0].half.as_mut().unwrap().spec.decision.epoch = i64::MAX.unsigned_abs();
    world.ask_for(Side::Target);
    world.link.spec.force_failover = world.confirmation();
    settles(&mut world, "NeedsReseed", [true; 2]);
    assert_eq!(world.link.status.unwrap().decision.unwrap().epoch, 13);
}

#[test]
fn a_lying_hub_gets_no_more_than_was_granted() {
    let say = |world: &mut World, writer, phase| {
        let identity = world.sites[0]
            .half
            .clone()
            .unwrap()
            .status
            .unwrap()
            .identity;
        let spec = &mut world.sites[1].half.as_mut().unwrap().spec;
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
    say(&mut world, Side::Target, Phase::Mirroring);
    say(&mut world, Side::Source, Phase::Seeding);
    assert_eq!(world.writable(), [true; 2]);

    let mut world = World::linked();
    world.sites[1].grant = None;
    for phase in [Phase::Forced, Phase::Ended] {
        say(&mut world, Side::Target, phase);
        assert_eq!(world.writable(), EAST);
    }
}

#[test]
fn loss_is_offered_only_when_the_writer_is_in_trouble() {
    let offers = |world: &World| {
        world
            .link
            .status
            .iter()
            .any(|it| it.summary.contains("spec.forceFailover"))
    };
    let mut world = switching();
    for _ in 0..12 {
        world.round();
        assert!(!offers(&world), "{:?}", world.link.status);
    }
    world.sites[1].is_away = true;
    world.ask_for(Side::Source);
    settles(&mut world, "SiteUnreachable", WEST);
    assert!(offers(&world));
}

#[test]
fn a_switchover_that_was_given_up_does_not_hide_that_data_stands_still() {
    let mut world = switching();
    world.sites[1].grant = None;
    world.wait(61);
    settles(&mut world, "NotGranted", EAST);
}

#[test]
fn loss_is_not_offered_while_the_writer_serves_without_one_member() {
    let mut world = World::linked();
    world.sites[0].end.members[1].is_ready = false;
    world.settle();
    world.ask_for(Side::Target);
    world.wait(40);
    for is_available in [true, false] {
        world.sites[0].end.is_available = is_available;
        settles(&mut world, "MembersNotReady", EAST);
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
fn a_half_that_is_missing_when_the_link_ends_makes_no_writer() {
    let mut world = switching();
    let half = world.sites[1].half.take();
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    world.round();
    world.sites[1].half = half;
    settles(&mut world, "LinkDeleted", [false; 2]);
    assert!(world.round());
    promote(&mut world, 0);
    settles(&mut world, "LinkDeleted", EAST);
}

#[test]
fn the_end_of_a_link_adds_no_writer_to_one_that_was_released_before_the_new_one_heard() {
    let mut world = switching();
    world.round();
    without_hub(&mut world);
    world.decide(&world.sites.each_ref().map(Site::observed));
    promote(&mut world, 0);
    without_hub(&mut world);
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    settles(&mut world, "LinkDeleted", EAST);
    assert!(world.round());
}

#[test]
fn a_record_that_cannot_be_read_is_not_taken_for_none() {
    let mut world = World::linked();
    let record = world.sites[1].end.record.take();
    world.sites[1].end.is_record_unreadable = true;
    settles(&mut world, "SecretUnreadable", EAST);
    (
        world.sites[1].end.record,
        world.sites[1].end.is_record_unreadable,
    ) = (record, false);
    settles(&mut world, "Replicating", EAST);
}

#[test]
fn a_switchover_that_is_withdrawn_adds_no_writer_to_the_one_that_was_released() {
    let mut world = switching();
    promote(&mut world, 1);
    without_hub(&mut world);
    world.ask_for(Side::Source);
    world.settle();
    assert_eq!(world.writable(), WEST);
}

#[test]
fn a_switchover_that_hangs_names_the_member_that_it_waits_for() {
    let mut world = World::linked();
    world.flows = false;
    world.write(0);
    world.ask_for(Side::Target);
    settles(&mut world, "SwitchingOver", [false; 2]);
    world.sites[1].end.members[1].report = None;
    world.operate(1, world.sites[1].half.clone());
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
fn a_new_link_says_how_to_get_rid_of_what_is_left_of_the_last() {
    let mut world = World::linked();
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    settles(&mut world, "LinkDeleted", EAST);
    world.link = World::new().link;
    world.link.metadata.uid = Some("another".to_owned());
    settles(&mut world, "AlreadyLinked", EAST);
    assert!(
        world
            .link
            .status
            .unwrap()
            .summary
            .contains("is left. Delete that")
    );
}
