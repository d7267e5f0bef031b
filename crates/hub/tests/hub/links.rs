//! Links, with a fault at every write. Sites do at once what their halves say.

use backlot_api::labels::UNLINK;
use backlot_api::link::{DatabaseLink, LocalDatabaseLink, Phase, Side};
use backlot_hub::links;
use backlot_hub::settings::Settings;
use backlot_testkit::fault::{Fault, When};
use jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::json;

use crate::world::{World, from, pass};

fn link_to(world: &World, site: &str, namespace: &str) {
    let spec = json!({"source": {"site": "east", "namespace": "shop", "name": "orders"},
        "target": {"site": site, "namespace": namespace, "name": "ledger"}});
    world
        .server
        .create(&DatabaseLink::new("it", from(spec)))
        .unwrap();
    links::start(&world.hub);
}

fn link(world: &World) -> Option<DatabaseLink> {
    world.server.get("", "it")
}

fn switch_over(world: &World) {
    let change = |it: &mut DatabaseLink| it.spec.writer = Side::Target;
    world.server.edit("", "it", change).unwrap();
}

fn delete(world: &World) {
    world.server.delete::<DatabaseLink>("", "it", None).unwrap();
}

/// Until `connection.heal()`.
fn refuse(world: &World, path: &str, fault: Fault) {
    let when = When::Matching {
        method: None,
        path: path.into(),
        times: u64::MAX,
    };
    world.connection.inject(when, fault);
}

/// What the halves are told, the target's first.
fn told(world: &World) -> Vec<(u64, Phase)> {
    let halves = world.server.list::<LocalDatabaseLink>("").into_iter();
    halves
        .map(|it| (it.spec.decision.epoch, it.spec.decision.phase))
        .collect()
}

/// Answers whether its Database takes writes.
fn obey(world: &World, half: &LocalDatabaseLink) -> bool {
    let (spec, now) = (&half.spec, Timestamp::now());
    let role = match spec.decision.phase {
        _ if spec.decision.writer != spec.side => "Mirror",
        Phase::Switching => "Fenced",
        _ => "Writer",
    };
    let applied = json!({"type": "Applied", "status": "True", "reason": "Applied", "message": "", "lastTransitionTime": now});
    let status = json!({"identity": {"clusterUid": spec.side, "publicKey": spec.side}, "reversible": true, "consistent": true,
        "epoch": spec.decision.epoch, "role": role, "confirmed": true, "token": (role == "Fenced").then_some("end"),
        "reached": spec.token, "replicationState": "Replicating", "lag": {"seconds": 0, "unit": "bytes"}, "lastHeartbeatTime": now, "conditions": [applied]});
    let change = |it: &mut LocalDatabaseLink| it.status = from(status);
    world
        .server
        .edit_status(&half.namespace().unwrap(), &half.name_any(), change)
        .unwrap();
    role == "Writer"
}

/// Lets the sites work, and a new hub follow one that has died, until the link's summary has these words; it is `gone` at last.
async fn until(world: &mut World, words: &str) {
    for _ in 0..90 {
        pass(1).await;
        let halves = world.server.list::<LocalDatabaseLink>("");
        assert!(halves.iter().filter(|it| obey(world, it)).count() <= 1);
        let Some(link) = link(world) else {
            return assert_eq!(words, "gone");
        };
        assert!(halves.is_empty() || link.finalizers() == [UNLINK]);
        let status = link.status.unwrap_or_default();
        let recorded = status.decision.map_or(0, |it| it.epoch);
        assert!(halves.iter().all(|it| it.spec.decision.epoch <= recorded));
        if world.connection.crashed() {
            *world = World::on(&world.server, Settings::default()).await;
            // It fares no better.
            world.connection.inject(When::Write(3), Fault::StopAfter);
            links::start(&world.hub);
        }
        if status.summary.contains(words) {
            return;
        }
    }
    panic!("never {words}: {}", json!(link(world)));
}

/// In each life every third write fails, and in each another is the first.
#[tokio::test(start_paused = true)]
async fn whichever_write_fails_a_link_is_made_switched_and_ended_by_the_same_decisions() {
    let faults = [Fault::LoseReply, Fault::Conflict, Fault::StopAfter];
    for (fault, from) in faults
        .into_iter()
        .flat_map(|it| [(it, 1), (it, 2), (it, 3)])
    {
        println!("{fault:?} from write {from}");
        let mut world = World::new().await;
        let first = world.connection.clone();
        for write in (from..200).step_by(3) {
            first.inject(When::Write(write), fault);
        }
        link_to(&world, "east", "billing");
        until(&mut world, "Replicating: east/shop/orders to").await;
        assert_eq!(told(&world), [(3, Phase::Mirroring); 2]);
        switch_over(&world);
        until(&mut world, "Replicating: east/billing/ledger to").await;
        delete(&world);
        until(&mut world, "gone").await;
        assert_eq!(told(&world), [(6, Phase::Ended); 2]);
        assert!(first.writes().iter().any(|it| it.fault.is_some()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hub_that_cannot_record_its_decision_writes_no_half() {
    let mut world = World::new().await;
    refuse(&world, "/it/status", Fault::Unavailable);
    link_to(&world, "east", "billing");
    pass(10).await;
    assert_eq!(told(&world), []);
    world.connection.heal();
    until(&mut world, "Replicating").await;
    refuse(&world, "/it/status", Fault::Conflict);
    switch_over(&world);
    pass(10).await;
    assert_eq!(told(&world), [(3, Phase::Mirroring); 2]);
    world.connection.heal();
    until(&mut world, "Replicating: east/billing/ledger to").await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_link_stays_until_both_sites_were_told() {
    for fault in [Fault::Hang, Fault::Forbidden] {
        let mut world = World::new().await;
        link_to(&world, "east", "billing");
        until(&mut world, "Replicating").await;
        refuse(&world, "/billing/localdatabaselinks", fault);
        delete(&world);
        pass(30).await;
        until(&mut world, "both sites were told; east/billing/ledger").await;
        assert_eq!(told(&world), [(3, Phase::Mirroring), (4, Phase::Ended)]);
        world.connection.heal();
        until(&mut world, "gone").await;
        assert_eq!(told(&world), [(4, Phase::Ended); 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_mistyped_site_or_namespace_is_told_and_the_link_can_be_deleted() {
    for (site, namespace, words) in [
        ("eats", "billing", "site eats is not connected"),
        ("east", "biling", r#""biling" not found"#),
    ] {
        let mut world = World::new().await;
        link_to(&world, site, namespace);
        until(&mut world, words).await;
        delete(&world);
        until(&mut world, "gone").await;
        assert_eq!(told(&world), [(2, Phase::Ended)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_half_that_a_site_rejects_stalls_the_link_until_it_is_accepted() {
    let mut world = World::new().await;
    link_to(&world, "east", "billing");
    until(&mut world, "Replicating").await;
    let updates = When::Matching {
        method: Some(http::Method::PUT),
        path: "/localdatabaselinks/".into(),
        times: u64::MAX,
    };
    world.connection.inject(updates, Fault::Forbidden);
    switch_over(&world);
    pass(10).await;
    let status = link(&world).unwrap().status.unwrap();
    let message = &status.condition("Stalled").unwrap().message;
    assert!(
        message.contains("LocalDatabaseLink east/") && message.contains("was revoked"),
        "{message}"
    );
    assert!(!status.is("Ready"));
    world.connection.heal();
    until(&mut world, "Replicating: east/billing/ledger to").await;
    assert!(!link(&world).unwrap().status.unwrap().is("Stalled"));
}
