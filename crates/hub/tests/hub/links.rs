//! Tests of the link controller with a fault injected at every write. The simulated sites apply
//! their LocalDatabaseLinks immediately.

use backlot_api::labels::UNLINK;
use backlot_api::link::{DatabaseLink, LocalDatabaseLink, Phase, Side};
use backlot_hub::links;
use backlot_hub::settings::Settings;
use backlot_testkit::fault::{Fault, When};
use jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::json;

use crate::world::{World, from, sleep_seconds};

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

/// Injects `fault` into all requests that match `path`, until `connection.heal()` is called.
fn refuse(world: &World, path: &str, fault: Fault) {
    let when = When::Matching {
        method: None,
        path: path.into(),
        times: u64::MAX,
    };
    world.connection.inject(when, fault);
}

/// Returns the epoch and phase of each LocalDatabaseLink, starting with the target's.
fn sent_decisions(world: &World) -> Vec<(u64, Phase)> {
    let local_links = world.server.list::<LocalDatabaseLink>("").into_iter();
    local_links
        .map(|it| (it.spec.decision.epoch, it.spec.decision.phase))
        .collect()
}

/// Reports the LocalDatabaseLink as applied. Returns whether its Database accepts writes.
fn apply_at_site(world: &World, local_link: &LocalDatabaseLink) -> bool {
    let (spec, now) = (&local_link.spec, Timestamp::now());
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
        .edit_status(
            &local_link.namespace().unwrap(),
            &local_link.name_any(),
            change,
        )
        .unwrap();
    role == "Writer"
}

/// Simulates the managed clusters until the DatabaseLink's summary contains `fragment`, and
/// restarts the hub if it crashes. Pass `gone` to wait for the link's deletion.
async fn wait_for(world: &mut World, fragment: &str) {
    for _ in 0..90 {
        sleep_seconds(1).await;
        let local_links = world.server.list::<LocalDatabaseLink>("");
        assert!(
            local_links
                .iter()
                .filter(|it| apply_at_site(world, it))
                .count()
                <= 1
        );
        let Some(link) = link(world) else {
            return assert_eq!(fragment, "gone");
        };
        assert!(local_links.is_empty() || link.finalizers() == [UNLINK]);
        let status = link.status.unwrap_or_default();
        let recorded = status.decision.map_or(0, |it| it.epoch);
        assert!(
            local_links
                .iter()
                .all(|it| it.spec.decision.epoch <= recorded)
        );
        if world.connection.crashed() {
            *world = World::on(&world.server, Settings::default()).await;
            // The restarted hub also crashes.
            world.connection.inject(When::Write(3), Fault::StopAfter);
            links::start(&world.hub);
        }
        if status.summary.contains(fragment) {
            return;
        }
    }
    panic!("timed out waiting for {fragment}: {}", json!(link(world)));
}

/// Every third write fails, and each run starts the failures at a different write.
#[tokio::test(start_paused = true)]
async fn link_lifecycle_makes_the_same_decisions_whichever_write_fails() {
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
        wait_for(
            &mut world,
            "Replicating: replicating from east/shop/orders to",
        )
        .await;
        assert_eq!(sent_decisions(&world), [(3, Phase::Mirroring); 2]);
        switch_over(&world);
        wait_for(
            &mut world,
            "Replicating: replicating from east/billing/ledger to",
        )
        .await;
        delete(&world);
        wait_for(&mut world, "gone").await;
        assert_eq!(sent_decisions(&world), [(6, Phase::Ended); 2]);
        assert!(first.writes().iter().any(|it| it.fault.is_some()));
    }
}

#[tokio::test(start_paused = true)]
async fn hub_that_cannot_record_its_decision_writes_no_local_link() {
    let mut world = World::new().await;
    refuse(&world, "/it/status", Fault::Unavailable);
    link_to(&world, "east", "billing");
    sleep_seconds(10).await;
    assert_eq!(sent_decisions(&world), []);
    world.connection.heal();
    wait_for(&mut world, "Replicating").await;
    refuse(&world, "/it/status", Fault::Conflict);
    switch_over(&world);
    sleep_seconds(10).await;
    assert_eq!(sent_decisions(&world), [(3, Phase::Mirroring); 2]);
    world.connection.heal();
    wait_for(
        &mut world,
        "Replicating: replicating from east/billing/ledger to",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn deleted_link_remains_until_both_sites_are_notified() {
    for fault in [Fault::Hang, Fault::Forbidden] {
        let mut world = World::new().await;
        link_to(&world, "east", "billing");
        wait_for(&mut world, "Replicating").await;
        refuse(&world, "/billing/localdatabaselinks", fault);
        delete(&world);
        sleep_seconds(30).await;
        wait_for(&mut world, "both sites are notified; east/billing/ledger").await;
        assert_eq!(
            sent_decisions(&world),
            [(3, Phase::Mirroring), (4, Phase::Ended)]
        );
        world.connection.heal();
        wait_for(&mut world, "gone").await;
        assert_eq!(sent_decisions(&world), [(4, Phase::Ended); 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn mistyped_site_or_namespace_is_reported_and_the_link_can_be_deleted() {
    for (site, namespace, fragment) in [
        ("eats", "billing", "site eats is not connected"),
        ("east", "biling", r#""biling" not found"#),
    ] {
        let mut world = World::new().await;
        link_to(&world, site, namespace);
        wait_for(&mut world, fragment).await;
        delete(&world);
        wait_for(&mut world, "gone").await;
        assert_eq!(sent_decisions(&world), [(2, Phase::Ended)]);
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_local_link_stalls_the_link_until_it_is_accepted() {
    let mut world = World::new().await;
    link_to(&world, "east", "billing");
    wait_for(&mut world, "Replicating").await;
    let updates = When::Matching {
        method: Some(http::Method::PUT),
        path: "/localdatabaselinks/".into(),
        times: u64::MAX,
    };
    world.connection.inject(updates, Fault::Forbidden);
    switch_over(&world);
    sleep_seconds(10).await;
    let status = link(&world).unwrap().status.unwrap();
    let message = &status.condition("Stalled").unwrap().message;
    assert!(
        message.contains("LocalDatabaseLink east/") && message.contains("was revoked"),
        "{message}"
    );
    assert!(!status.is("Ready"));
    world.connection.heal();
    wait_for(
        &mut world,
        "Replicating: replicating from east/billing/ledger to",
    )
    .await;
    assert!(!link(&world).unwrap().status.unwrap().is("Stalled"));
}
