//! The decisions about links: single stories here, and all sorts of `orders`, in a `world` without Kubernetes.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::similar_names, reason = "each side has a site")]

mod joint;
mod orders;
mod people;
mod safeguards;
mod world;

use backlot_api::link::{Family, LinkRole, Phase, Side};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use world::{Site, World, grant};

const EAST: [bool; 2] = [true, false];
const WEST: [bool; 2] = [false, true];

#[track_caller]
fn settles(world: &mut World, reason: &str, writable: [bool; 2]) {
    let settled = world.settle();
    assert_eq!(
        (&*settled, world.writable()),
        (reason, writable),
        "{:#?}",
        world.link.status
    );
}

fn promote(world: &mut World, side: usize) {
    confirm_promotion(world, side);
    delete_local_link(world, side);
}

fn confirm_promotion(world: &mut World, side: usize) {
    let site = &mut world.sites[side];
    site.end.promoted_link_uid = site.half.as_ref().map(|it| it.spec.link_uid.clone());
}

fn delete_local_link(world: &mut World, side: usize) {
    world.wait(1);
    world.sites[side]
        .half
        .as_mut()
        .unwrap()
        .metadata
        .deletion_timestamp = Some(Time(world.now));
}

#[test]
fn what_cannot_be_linked_is_refused_and_nobody_is_fenced() {
    type Spoil = fn(&mut World);
    let cases: [(&str, &str, Spoil); 7] = [
        ("NotGranted", "send: true", |it| it.sites[0].grant = None),
        ("NotGranted", "receive: true", |it| {
            it.sites[1].grant = Some(grant(0));
        }),
        ("NotEmpty", "use a new Database", |it| assert!(it.write(1))),
        ("Unsupported", "Mirror it", |it| {
            it.link.spec.topology = Family::Stretch;
        }),
        ("Unsupported", "spec.include", |it| {
            it.link.spec.include = vec!["a".into()];
        }),
        ("Incompatible", "other by log", |it| {
            it.sites[1].end.engine = "other".into();
        }),
        ("WorkerMissing", "components[w].members", |it| {
            it.sites[1].end.links.mirror.as_mut().unwrap().worker = Some("w".into());
        }),
    ];
    for (reason, words, spoil) in cases {
        let mut world = World::new();
        spoil(&mut world);
        settles(&mut world, reason, [true; 2]);
        assert!(
            world.link.status.as_ref().unwrap().summary.contains(words),
            "{words}"
        );
        world.link.metadata.deletion_timestamp = Some(Time(world.now));
        settles(&mut world, "LinkDeleted", [true; 2]);
        assert!(world.round() && world.sites.iter().all(|it| it.half.is_none()));
    }
}

#[test]
fn a_write_just_before_the_fence_keeps_the_target_from_being_replaced() {
    let mut world = World::new();
    while world.sites[1]
        .end
        .record
        .as_ref()
        .is_none_or(|it| it.role() != LinkRole::Fenced)
    {
        world.round();
    }
    // It came while the view was on its way.
    world.sites[1].data.push(99);
    world.hear(1, 0);
    settles(&mut world, "NotEmpty", [true; 2]);
    assert_eq!(world.sites[1].data, [99]);
}

#[test]
fn a_mirror_that_lags_is_not_promoted_and_a_switchover_that_hangs_is_given_up() {
    let mut world = World::linked();
    world.flows = false;
    (0..9).for_each(|_| assert!(world.write(0)));
    world.settle();
    world.ask_for(Side::Target);
    settles(&mut world, "Lagging", EAST);
    world.link.spec.max_lag_seconds = 9;
    settles(&mut world, "SwitchingOver", [false; 2]);
    world.wait(61);
    settles(&mut world, "SwitchoverAbandoned", EAST);
    world.flows = true;
    settles(&mut world, "SwitchoverAbandoned", EAST);
    world.ask_for(Side::Target);
    settles(&mut world, "Replicating", WEST);
    assert!(
        world
            .sites
            .iter()
            .flat_map(|it| &it.half)
            .all(|it| it.spec.token.is_none())
    );
}

#[test]
fn a_forced_switchover_tells_of_two_writers_and_its_confirmation_counts_once() {
    let mut world = World::linked();
    world.sites[0].is_away = true;
    world.ask_for(Side::Target);
    settles(&mut world, "SiteUnreachable", EAST);
    world.link.spec.force_failover = world.confirmation();
    settles(&mut world, "NeedsReseed", [true; 2]);
    assert_eq!(world.reason("SplitBrainRisk"), "NotFenced");
    assert!(world.write(0));
    world.sites[0].is_away = false;
    world.link.spec.reseed = world.link.spec.force_failover.clone();
    settles(&mut world, "NeedsReseed", WEST);
    assert_eq!(
        (&*world.reason("SplitBrainRisk"), world.sites[0].data.len()),
        ("SingleWriter", 2)
    );
    world.link.spec.reseed = world.confirmation();
    settles(&mut world, "Replicating", WEST);
    world.sites[1].is_away = true;
    world.ask_for(Side::Source);
    settles(&mut world, "SiteUnreachable", WEST);
}

#[test]
fn a_target_without_a_whole_copy_or_one_that_was_made_anew_is_never_promoted() {
    let (mut unfinished, mut emptied) = (World::new(), World::linked());
    unfinished.flows = false;
    let half = emptied.sites[1].half.take();
    emptied.sites[1] = Site::new(1);
    emptied.sites[1].half = half;
    for (mut world, reason, writable) in [
        (unfinished, "ForceRefused", EAST),
        (emptied, "Replaced", [true; 2]),
    ] {
        world.settle();
        world.ask_for(Side::Target);
        world.link.spec.force_failover = world.confirmation();
        settles(&mut world, reason, writable);
    }
}

#[test]
fn without_the_hub_data_moves_for_months_and_a_withdrawn_grant_stops_it() {
    for side in 0..2 {
        let mut world = World::linked();
        for (grant, has) in [(Some(grant(side)), 2), (None, 2), (Some(grant(side)), 4)] {
            world.wait(100 * 86_400);
            world.sites[side].grant = grant;
            world.round_without_hub();
            assert!(world.write(0));
            world.round_without_hub();
            assert_eq!((world.writable(), world.sites[1].data.len()), (EAST, has));
        }
    }
}

#[test]
fn a_dead_operator_is_not_taken_for_a_quiet_one() {
    let mut world = World::linked();
    world.wait(181);
    world.decide(&world.sites.each_ref().map(Site::observed));
    assert_eq!(
        (world.reason("Ready"), world.link.status.unwrap().lag),
        ("WaitingForSite".to_owned(), None)
    );
}

#[test]
fn a_link_ends_with_the_peer_gone_and_only_a_person_releases_the_mirror() {
    let mut world = World::linked();
    world.sites[1].is_away = true;
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    settles(&mut world, "LinkDeleted", EAST);
    assert!(world.sites[0].half.is_none() && !world.round());
    world.sites[1].is_away = false;
    settles(&mut world, "LinkDeleted", EAST);
    assert!(world.round());
    promote(&mut world, 1);
    settles(&mut world, "LinkDeleted", [true; 2]);
}

#[test]
fn a_lost_record_releases_nobody() {
    let mut world = World::linked();
    world.sites[1].end.record = None;
    settles(&mut world, "Replaced", EAST);
    promote(&mut world, 1);
    settles(&mut world, "Released", [true; 2]);
    assert_eq!(world.reason("SplitBrainRisk"), "NotFenced");
}

#[test]
fn one_site_cannot_make_itself_the_writer_and_the_hub_cannot_swap_the_peer() {
    let mut world = World::linked();
    let trusted = world.sites[0].views[0].clone().unwrap().trusted;
    let east = world.sites[0].half.as_mut().unwrap();
    east.spec.peer_identity = east.status.clone().unwrap().identity;
    let decision = &mut world.sites[1].half.as_mut().unwrap().spec.decision;
    (decision.epoch, decision.writer, decision.phase) = (99, Side::Target, Phase::Seeding);
    settles(&mut world, "HubOutdated", [true; 2]);
    assert_eq!(world.sites[0].views[0].clone().unwrap().trusted, trusted);
}
