//! Operator failover. The new leader makes no needless writes and does not treat members as failed
//! before they could report. Agents reject the previous leader.

use std::collections::BTreeSet;
use std::pin::pin;

use backlot_api::DatabaseImage;
use backlot_api::database::DatabaseSpec;
use backlot_kubeio::cache::Key;
use backlot_operator::controllers::database::reconcile::reconcile;
use backlot_standard::manifest::DurabilityLevel;
use backlot_testkit::fault::Recorded;
use kube::ResourceExt;
use serde_json::json;

use crate::faults::three_members;
use crate::world::{self, NAME, NAMESPACE, World, from, invariants};

#[tokio::test(start_paused = true)]
async fn agents_refuse_an_operator_of_an_older_epoch() {
    let mut world = three_members(json!({})).await;
    let agents = world.agents.clone();
    let former = world.new_operator();
    let calls = agents.calls();
    // The new leader's first change sends its epoch to every member.
    world.edit(|database| {
        let greeting = ("greeting".into(), from(json!("hi")));
        database.spec.config.extend([greeting]);
    });
    world.settle().await;
    let stored_epoch = |world: &World| {
        world
            .members
            .status(NAMESPACE, "orders-0")
            .unwrap()
            .view_generation
            .unwrap()
            >> 32
    };
    assert_eq!(stored_epoch(&world), world.epoch);
    // The previous leader resumes after a pause and tries to apply an edit.
    world.edit(|database| {
        drop(
            database
                .spec
                .config
                .insert("cacheSize".into(), from(json!("2Mi"))),
        );
    });
    world::Listing::of(&world.server).fill(&former.caches);
    let key = Key {
        namespace: NAMESPACE.into(),
        name: NAME.into(),
    };
    let deeds = world.members.actions().len();
    for _ in 0..5 {
        let _refused = reconcile(&former, &key, world.epoch - 1).await;
        world.cluster.step().unwrap();
        world::Listing::of(&world.server).fill(&former.caches);
    }
    assert!(agents.calls() > calls, "the previous leader sent requests");
    assert_eq!(
        world.members.actions().len(),
        deeds,
        "no member executed a stale request"
    );
    assert_eq!(stored_epoch(&world), world.epoch);
    world.settle().await;
    world.assert_ready();
    assert_eq!(
        world.members.count("", "restart"),
        3,
        "the leader carries the edit out"
    );
}

#[tokio::test(start_paused = true)]
async fn an_operator_with_a_stale_epoch_reports_it_and_requests_a_higher_one() {
    let mut world = three_members(json!({})).await;
    world.epoch = 50;
    world.edit(|database| database.spec.members = Some(5));
    world.settle().await;
    world.restart_operator();
    world.epoch = 7;
    world.edit(|database| {
        let greeting = ("greeting".into(), from(json!("hi")));
        database.spec.config.extend([greeting]);
    });
    world.steps(3).await;
    let degraded = world.condition(NAME, "Degraded");
    assert_eq!(degraded.1, "ViewRefused", "{degraded:?}");
    assert_eq!(world.operator.seen_epoch.get(), 50);
    world.epoch = 51;
    // An accepted view clears the rejection even if the response is late.
    world.agents.delay_responses(true);
    world.settle().await;
    world.assert_ready();
    assert_eq!(world.members.count("", "reconfigure"), 5);
}

#[tokio::test(start_paused = true)]
async fn members_are_not_unhealthy_before_their_initial_report() {
    let mut world = three_members(json!({})).await;
    world.restart_operator();
    world.agents.withhold_reports(true);
    world.steps(3).await;
    assert_eq!(world.connection.recorded(), vec![]);
    world.assert_ready();
    world.agents.withhold_reports(false);
    world.steps(3).await;
    assert_eq!(world.connection.recorded(), vec![]);
}

#[tokio::test(start_paused = true)]
async fn an_edit_settles_once_all_members_apply_it_even_across_a_takeover() {
    let edits = [
        json!({"className": "fake", "members": 3, "config": {"greeting": "hi"}}),
        json!({"className": "fake", "members": 3, "durability": "Async"}),
    ];
    for edit in edits {
        for takes_over in [false, true] {
            let mut world = three_members(json!({})).await;
            let offer = |image: &mut DatabaseImage| {
                let claims = &mut image.spec.manifest.durability;
                let mut other = claims[0].clone();
                other.level = DurabilityLevel::Async;
                claims.push(other);
            };
            let image = world.server.list::<DatabaseImage>("").remove(0);
            world.server.edit("", &image.name_any(), offer).unwrap();
            world.edit(|database| database.spec = from(edit.clone()));
            if takes_over {
                // A new operator, with no record of earlier views, is the first to see the edit.
                world.restart_operator();
            }
            world.pass().await;
            let progress = world.condition(NAME, "Progressing");
            assert_eq!(progress.1, "ApplyingSettings", "{edit} {takes_over}");
            world.settle().await;
            assert_eq!(world.condition(NAME, "Progressing").1, "Settled");
        }
    }
}

/// Suspends the operator before it receives the response to API request number `request`. A second
/// operator takes over and applies `spec`, and then the first resumes. Returns the requests that
/// the first operator sent afterwards, or `None` if it never reached that request.
async fn replace_at(
    world: &mut World,
    request: usize,
    spec: &DatabaseSpec,
) -> Option<Vec<Recorded>> {
    let (connection, epoch) = (world.connection.clone(), world.epoch);
    connection.clear_record();
    let former = world.new_operator();
    world::Listing::of(&world.server).fill(&former.caches);
    let key = Key {
        namespace: NAMESPACE.into(),
        name: NAME.into(),
    };
    let mut late = pin!(reconcile(&former, &key, epoch));
    let suspended = async {
        while connection.recorded().len() < request {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = suspended => {}
        _ = &mut late => return None,
    }
    world.edit(|database| database.spec = spec.clone());
    world.settle().await;
    let before = world::Listing::of(&world.server);
    connection.clear_record();
    let _refused = late.await;
    let (after, requests) = (world::Listing::of(&world.server), connection.recorded());
    invariants::check_writes(&before, &after, &requests, &world.members);
    Some(requests)
}

#[tokio::test(start_paused = true)]
async fn late_writes_of_a_replaced_operator_harm_no_member() {
    let mut world = three_members(json!({"deletionPolicy": "Delete"})).await;
    let spec = world.database().spec;
    let mut tried = BTreeSet::new();
    // The operator is about to delete a pod, delete its claim, create claims, or create pods.
    for (members, steps) in [(1, 1), (1, 2), (5, 0), (5, 1)] {
        for request in 0.. {
            world.edit(|database| database.spec.members = Some(members));
            world.steps(steps).await;
            let Some(requests) = Box::pin(replace_at(&mut world, request, &spec)).await else {
                world.edit(|database| database.spec = spec.clone());
                world.settle().await;
                break;
            };
            let writes = requests.iter().filter(|it| it.is_write());
            tried.extend(writes.map(|it| format!("{} {}", it.method, invariants::target(it).0)));
            world.settle().await;
            world.assert_ready();
            let joined = world.members.joined(&world.cluster_uid());
            assert_eq!(joined.len(), 3);
            for member in joined {
                let records = world.members.read(NAMESPACE, &member);
                assert_eq!(records.get("before").map(String::as_str), Some("1"));
            }
        }
    }
    for kind in ["pods", "persistentvolumeclaims"] {
        let both = ["DELETE", "POST"].map(|method| tried.contains(&format!("{method} {kind}")));
        assert_eq!(both, [true; 2], "{tried:?}");
    }
}
