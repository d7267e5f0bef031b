//! Tests of the link logic in a simulation without Kubernetes (`world`). This file has individual
//! scenarios, and `interleavings` has randomized event orders.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::similar_names, reason = "each side has a site")]

mod interleavings;
mod interventions;
mod peer;
mod safeguards;
mod world;

use backlot_api::link::{LinkRole, Phase, Side, Topology};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use world::{Site, World, grant};

const EAST: [bool; 2] = [true, false];
const WEST: [bool; 2] = [false, true];

#[track_caller]
fn assert_settles(world: &mut World, reason: &str, writable: [bool; 2]) {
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
    site.end.promoted_link_uid = site.local_link.as_ref().map(|it| it.spec.link_uid.clone());
}

fn delete_local_link(world: &mut World, side: usize) {
    world.wait(1);
    world.sites[side]
        .local_link
        .as_mut()
        .unwrap()
        .metadata
        .deletion_timestamp = Some(Time(world.now));
}

#[test]
fn invalid_link_is_refused_without_fencing() {
    type Misconfigure = fn(&mut World);
    let cases: [(&str, &str, Misconfigure); 7] = [
        ("NotGranted", "send: true", |it| it.sites[0].grant = None),
        ("NotGranted", "receive: true", |it| {
            it.sites[1].grant = Some(grant(0));
        }),
        ("NotEmpty", "use a new Database", |it| assert!(it.write(1))),
        ("Unsupported", "Mirror it", |it| {
            it.link.spec.topology = Topology::Peer;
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
    for (reason, fragment, misconfigure) in cases {
        let mut world = World::new();
        misconfigure(&mut world);
        assert_settles(&mut world, reason, [true; 2]);
        assert!(
            world
                .link
                .status
                .as_ref()
                .unwrap()
                .summary
                .contains(fragment),
            "{fragment}"
        );
        world.link.metadata.deletion_timestamp = Some(Time(world.now));
        assert_settles(&mut world, "LinkDeleted", [true; 2]);
        assert!(world.round() && world.sites.iter().all(|it| it.local_link.is_none()));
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
    // This write arrives before the members receive the view that fences them.
    world.sites[1].data.push(99);
    world.receive_report(1, 0);
    assert_settles(&mut world, "NotEmpty", [true; 2]);
    assert_eq!(world.sites[1].data, [99]);
}

#[test]
fn lag_blocks_a_switchover_and_a_stalled_switchover_is_abandoned() {
    let mut world = World::linked();
    world.can_replicate = false;
    (0..9).for_each(|_| assert!(world.write(0)));
    world.settle();
    world.request_writer(Side::Target);
    assert_settles(&mut world, "Lagging", EAST);
    world.link.spec.max_lag_seconds = 9;
    assert_settles(&mut world, "SwitchingOver", [false; 2]);
    world.wait(61);
    assert_settles(&mut world, "SwitchoverAbandoned", EAST);
    world.can_replicate = true;
    assert_settles(&mut world, "SwitchoverAbandoned", EAST);
    world.request_writer(Side::Target);
    assert_settles(&mut world, "Replicating", WEST);
    assert!(
        world
            .sites
            .iter()
            .flat_map(|it| &it.local_link)
            .all(|it| it.spec.token.is_none())
    );
}

#[test]
fn forced_failover_reports_split_brain_risk_and_consumes_its_token() {
    let mut world = World::linked();
    world.sites[0].is_unreachable = true;
    world.request_writer(Side::Target);
    assert_settles(&mut world, "SiteUnreachable", EAST);
    world.link.spec.force_failover = world.confirmation();
    assert_settles(&mut world, "NeedsReseed", [true; 2]);
    assert_eq!(world.reason("SplitBrainRisk"), "NotFenced");
    assert!(world.write(0));
    world.sites[0].is_unreachable = false;
    world.link.spec.reseed = world.link.spec.force_failover.clone();
    assert_settles(&mut world, "NeedsReseed", WEST);
    assert_eq!(
        (&*world.reason("SplitBrainRisk"), world.sites[0].data.len()),
        ("SingleWriter", 2)
    );
    world.link.spec.reseed = world.confirmation();
    assert_settles(&mut world, "Replicating", WEST);
    world.sites[1].is_unreachable = true;
    world.request_writer(Side::Source);
    assert_settles(&mut world, "SiteUnreachable", WEST);
}

#[test]
fn incomplete_or_recreated_target_is_never_promoted() {
    let (mut unfinished, mut emptied) = (World::new(), World::linked());
    unfinished.can_replicate = false;
    let local_link = emptied.sites[1].local_link.take();
    emptied.sites[1] = Site::new(1);
    emptied.sites[1].local_link = local_link;
    for (mut world, reason, writable) in [
        (unfinished, "ForceRefused", EAST),
        (emptied, "Replaced", [true; 2]),
    ] {
        world.settle();
        world.request_writer(Side::Target);
        world.link.spec.force_failover = world.confirmation();
        assert_settles(&mut world, reason, writable);
    }
}

#[test]
fn replication_continues_without_the_hub_until_a_grant_is_revoked() {
    for side in 0..2 {
        let mut world = World::linked();
        for (grant, record_count) in [(Some(grant(side)), 2), (None, 2), (Some(grant(side)), 4)] {
            world.wait(100 * 86_400);
            world.sites[side].grant = grant;
            world.round_without_hub();
            assert!(world.write(0));
            world.round_without_hub();
            assert_eq!(
                (world.writable(), world.sites[1].data.len()),
                (EAST, record_count)
            );
        }
    }
}

#[test]
fn missing_heartbeat_invalidates_the_site_status() {
    let mut world = World::linked();
    world.wait(181);
    world.decide(&world.sites.each_ref().map(Site::observed));
    assert_eq!(
        (world.reason("Ready"), world.link.status.unwrap().lag),
        ("WaitingForSite".to_owned(), None)
    );
}

#[test]
fn link_ends_with_an_unreachable_peer_and_the_mirror_needs_a_promotion() {
    let mut world = World::linked();
    world.sites[1].is_unreachable = true;
    world.link.metadata.deletion_timestamp = Some(Time(world.now));
    assert_settles(&mut world, "LinkDeleted", EAST);
    assert!(world.sites[0].local_link.is_none() && !world.round());
    world.sites[1].is_unreachable = false;
    assert_settles(&mut world, "LinkDeleted", EAST);
    assert!(world.round());
    promote(&mut world, 1);
    assert_settles(&mut world, "LinkDeleted", [true; 2]);
}

#[test]
fn lost_record_does_not_promote_the_mirror() {
    let mut world = World::linked();
    world.sites[1].end.record = None;
    assert_settles(&mut world, "Replaced", EAST);
    promote(&mut world, 1);
    assert_settles(&mut world, "Released", [true; 2]);
    assert_eq!(world.reason("SplitBrainRisk"), "NotFenced");
}

#[test]
fn one_site_cannot_make_itself_the_writer_and_the_hub_cannot_swap_the_peer() {
    let mut world = World::linked();
    let trusted = world.sites[0].views[0].clone().unwrap().trusted;
    let east = world.sites[0].local_link.as_mut().unwrap();
    east.spec.peer_identity = east.status.clone().unwrap().identity;
    let decision = &mut world.sites[1].local_link.as_mut().unwrap().spec.decision;
    (decision.epoch, decision.writer, decision.phase) = (99, Side::Target, Phase::Seeding);
    assert_settles(&mut world, "HubOutdated", [true; 2]);
    assert_eq!(world.sites[0].views[0].clone().unwrap().trusted, trusted);
}
