//! One operator takes over from another: it rewrites nothing that holds, believes nobody dead whom it
//! has not heard of, and is obeyed where its predecessor is not.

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

use crate::faults::three;
use crate::world::{self, NAME, NAMESPACE, World, from, laws};

#[tokio::test(start_paused = true)]
async fn agents_refuse_an_operator_of_an_older_epoch() {
    let mut world = three(json!({})).await;
    let agents = world.agents.clone();
    let former = world.new_operator();
    let calls = agents.calls();
    // The new leader's first act gives every member its epoch.
    world.edit(|database| {
        let greeting = ("greeting".into(), from(json!("hi")));
        database.spec.config.extend([greeting]);
    });
    world.settle().await;
    let held = |world: &World| {
        world
            .members
            .status(NAMESPACE, "orders-0")
            .unwrap()
            .view_generation
            .unwrap()
            >> 32
    };
    assert_eq!(held(&world), world.epoch);
    // The former leader was stopped for a while and goes on, with an edit that it saw and wants to
    // carry out.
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
    let deeds = world.members.deeds().len();
    for _ in 0..5 {
        let _refused = reconcile(&former, &key, world.epoch - 1).await;
        world.cluster.step().unwrap();
        world::Listing::of(&world.server).fill(&former.caches);
    }
    assert!(agents.calls() > calls, "it tried");
    assert_eq!(world.members.deeds().len(), deeds, "nobody obeyed");
    assert_eq!(held(&world), world.epoch);
    world.settle().await;
    world.must_be_ready();
    assert_eq!(
        world.members.count("", "restart"),
        3,
        "the leader carries the edit out"
    );
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_members_have_overtaken_says_so_and_asks_for_a_higher_epoch() {
    let mut world = three(json!({})).await;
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
    // What they take counts, however late they say so.
    world.agents.are_late(true);
    world.settle().await;
    world.must_be_ready();
    assert_eq!(world.members.count("", "reconfigure"), 5);
}

#[tokio::test(start_paused = true)]
async fn members_that_a_new_operator_has_not_heard_of_yet_are_not_unhealthy() {
    let mut world = three(json!({})).await;
    world.restart_operator();
    world.agents.are_strangers(true);
    world.steps(3).await;
    assert_eq!(world.connection.recorded(), vec![]);
    world.must_be_ready();
    world.agents.are_strangers(false);
    world.steps(3).await;
    assert_eq!(world.connection.recorded(), vec![]);
}

#[tokio::test(start_paused = true)]
async fn an_edit_is_settled_when_every_member_has_taken_it_up_whoever_leads() {
    let edits = [
        json!({"className": "fake", "members": 3, "config": {"greeting": "hi"}}),
        json!({"className": "fake", "members": 3, "durability": "Async"}),
    ];
    for edit in edits {
        for takes_over in [false, true] {
            let mut world = three(json!({})).await;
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
                // Another operator sees it first, and knows nothing of what members were told.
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

/// The operator stands still before it hears the answer to its request of this number. Another one takes
/// over and brings the Database to `spec`; then the first goes on. Its requests from then on; `None`: it
/// had been done before.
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
    let stands_still = async {
        while connection.recorded().len() < request {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = stands_still => {}
        _ = &mut late => return None,
    }
    world.edit(|database| database.spec = spec.clone());
    world.settle().await;
    let before = world::Listing::of(&world.server);
    connection.clear_record();
    let _refused = late.await;
    let (after, asked) = (world::Listing::of(&world.server), connection.recorded());
    laws::check_writes(&before, &after, &asked, &world.members);
    Some(asked)
}

#[tokio::test(start_paused = true)]
async fn what_a_replaced_operator_still_writes_harms_no_member() {
    let mut world = three(json!({"deletionPolicy": "Delete"})).await;
    let spec = world.database().spec;
    let mut tried = BTreeSet::new();
    // It is about to delete a pod, then its claim; to make claims, then their pods.
    for (members, steps) in [(1, 1), (1, 2), (5, 0), (5, 1)] {
        for request in 0.. {
            world.edit(|database| database.spec.members = Some(members));
            world.steps(steps).await;
            let Some(asked) = Box::pin(replace_at(&mut world, request, &spec)).await else {
                world.edit(|database| database.spec = spec.clone());
                world.settle().await;
                break;
            };
            let writes = asked.iter().filter(|it| it.is_write());
            tried.extend(writes.map(|it| format!("{} {}", it.method, laws::target(it).0)));
            world.settle().await;
            world.must_be_ready();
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
