//! Explicit promotion, data loss confirmations and the selection of grants.

use backlot_api::link::{LinkGrant, LinkRole, Side};
use backlot_core::link::site::{self, Facts, Step};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::interventions::{switching, without_hub};
use crate::world::{World, grant};
use crate::{EAST, assert_settles, confirm_promotion, delete_local_link};

#[test]
fn a_deletion_waits_for_a_promotion_that_names_this_link() {
    for (mut world, side, role) in [
        (World::linked(), 1, LinkRole::Mirror),
        (switching(), 0, LinkRole::Fenced),
    ] {
        let member_role = |world: &World| world.sites[side].views[0].as_ref().unwrap().link.role;
        delete_local_link(&mut world, side);
        for annotation in [None, Some("earlier-link".to_owned())] {
            world.sites[side].end.promoted_link_uid = annotation;
            without_hub(&mut world);
            let status = world.sites[side]
                .local_link
                .clone()
                .unwrap()
                .status
                .unwrap();
            assert_eq!(status.conditions[0].reason, "PromotionRequired");
            assert_eq!(member_role(&world), role);
        }
        confirm_promotion(&mut world, side);
        without_hub(&mut world);
        assert_eq!(member_role(&world), LinkRole::Unlinked);
        assert!(world.sites[side].local_link.is_none());
    }
}

#[test]
fn replication_continues_while_the_hub_reports_a_blocked_deletion() {
    let mut world = World::linked();
    delete_local_link(&mut world, 1);
    without_hub(&mut world);
    assert!(world.write(0));
    assert_settles(&mut world, "PromotionRequired", EAST);
    assert_eq!(world.reason("SplitBrainRisk"), "SingleWriter");
    assert_eq!(world.sites[0].data, world.sites[1].data);
    let summary = world.link.status.unwrap().summary;
    assert!(summary.contains("accept-data-loss=link"), "{summary}");
}

#[test]
fn a_lost_record_and_unreachable_members_do_not_bypass_the_promotion() {
    let mut world = World::linked();
    let end = &mut world.sites[1].end;
    end.record = None;
    end.members.iter_mut().for_each(|it| it.report = None);
    delete_local_link(&mut world, 1);
    assert_settles(&mut world, "PromotionRequired", EAST);
}

#[test]
fn an_unconfirmed_deletion_does_not_keep_the_old_writer_fenced() {
    let mut world = switching();
    delete_local_link(&mut world, 1);
    world.request_writer(Side::Source);
    assert_settles(&mut world, "PromotionRequired", EAST);
    assert_eq!(world.reason("SplitBrainRisk"), "SingleWriter");
}

#[test]
fn the_annotation_alone_does_not_promote() {
    let mut world = World::linked();
    confirm_promotion(&mut world, 1);
    assert_settles(&mut world, "Replicating", EAST);
}

#[test]
fn a_writer_or_a_deleted_database_needs_no_promotion() {
    let mut world = World::linked();
    delete_local_link(&mut world, 0);
    delete_local_link(&mut world, 1);
    without_hub(&mut world);
    assert!(world.sites[0].local_link.is_none());
    let without_database = Facts {
        now: world.now,
        local_link: world.sites[1].local_link.as_ref().unwrap(),
        grant: None,
        end: None,
        random: [7; 32],
    };
    assert_eq!(site::step(&without_database), Step::Remove);
}

#[test]
fn a_token_without_accept_data_loss_is_ignored() {
    let mut world = World::linked();
    world.sites[0].is_unreachable = true;
    world.request_writer(Side::Target);
    let mut request = world.confirmation().unwrap();
    request.accept_data_loss = false;
    world.link.spec.force_failover = Some(request);
    assert_settles(&mut world, "SiteUnreachable", EAST);
}

#[test]
fn the_oldest_grant_for_the_database_and_peer_applies() {
    let world = World::linked();
    let site = &world.sites[0];
    let mut grants = [("a", 1), ("b", 1), ("c", 3), ("d", 2), ("e", 2)].map(|(name, second)| {
        let mut object = LinkGrant::new(name, grant(0));
        object.metadata.creation_timestamp = Some(Time(Timestamp::from_second(second).unwrap()));
        object
    });
    grants[0].spec.database_name = "other".into();
    grants[1].spec.peer.site = "north".into();
    grants[3].spec.receive = false;
    let expected = grants[3].spec.clone();
    for _ in 0..grants.len() {
        grants.rotate_left(1);
        let selected =
            site::select_grant(&grants, site.local_link.as_ref().unwrap(), Some(&site.end));
        assert_eq!(selected, Some(&expected));
    }
}
