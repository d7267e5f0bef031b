//! Tests of the aggregated API.

use backlot_api::Database;
use http::{Request, Response};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::world::{World, call, sleep_seconds};

async fn get(world: &World, user: &str, path: &str) -> Response<String> {
    let request = Request::get(format!("/apis/fleet.backlot.dev/v1beta1/{path}"))
        .header("x-remote-user", user);
    call(backlot_hub::api::app(&world.hub), request, "").await
}

async fn list(world: &World, user: &str, query: &str) -> Vec<String> {
    let list: Value = get(world, user, &format!("fleetdatabases?{query}"))
        .await
        .body()
        .parse()
        .unwrap();
    let name_and_health = |it: &Value| {
        format!("{} {}", it["metadata"]["name"], it["status"]["health"]).replace('"', "")
    };
    list["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(name_and_health)
        .collect()
}

async fn watch(world: &World, user: &str, query: &str) -> Vec<String> {
    let lines = get(
        world,
        user,
        &format!("fleetdatabases?watch=1&timeoutSeconds=5&{query}"),
    )
    .await;
    lines
        .body()
        .lines()
        .map(|it| {
            it.parse::<Value>().unwrap()["type"]
                .as_str()
                .unwrap()
                .to_owned()
        })
        .collect()
}

#[tokio::test(start_paused = true)]
async fn user_sees_only_authorized_entries_and_a_failed_review_is_an_error() {
    let world = World::new().await;
    assert_eq!(list(&world, "shopper", "").await, ["orders.east Ready"]);
    assert!(
        list(&world, "outsider", "").await.is_empty()
            && watch(&world, "outsider", "").await.is_empty()
    );
    for name in ["orders.east", "none.east"] {
        assert_eq!(
            get(
                &world,
                "outsider",
                &format!("namespaces/shop/fleetdatabases/{name}")
            )
            .await
            .status(),
            403
        );
    }
    assert_eq!(
        get(&world, "unanswered", "fleetdatabases").await.status(),
        502
    );
}

#[tokio::test(start_paused = true)]
async fn valid_selectors_filter_and_invalid_ones_are_rejected() {
    let world = World::new().await;
    for query in [
        "labelSelector=team+in+(shop,x),!y",
        "labelSelector=team!=billing,team",
        "fieldSelector=spec.databaseName==orders,spec.site!=west",
    ] {
        assert_eq!(
            list(&world, "dba", query).await,
            ["orders.east Ready"],
            "{query}"
        );
    }
    for query in [
        "labelSelector=team+in+(",
        "labelSelector=a+b",
        "fieldSelector=spec.colour=red",
    ] {
        assert_eq!(
            get(&world, "dba", &format!("fleetdatabases?{query}"))
                .await
                .status(),
            400,
            "{query}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn watch_resumes_from_a_list_or_reports_an_expired_version() {
    let world = World::new().await;
    let listed: Value = get(&world, "dba", "fleetdatabases")
        .await
        .body()
        .parse()
        .unwrap();
    let from = format!(
        "resourceVersion={}",
        listed["metadata"]["resourceVersion"].as_str().unwrap()
    );
    world
        .server
        .edit("shop", "orders", |it: &mut Database| {
            it.labels_mut().clear();
        })
        .unwrap();
    world
        .server
        .delete::<Database>("billing", "ledger", None)
        .unwrap();
    assert_eq!(watch(&world, "dba", &from).await, ["MODIFIED", "DELETED"]);
    assert_eq!(
        watch(&world, "shopper", &format!("{from}&labelSelector=team")).await,
        ["DELETED"]
    );
    assert_eq!(
        watch(&world, "dba", "sendInitialEvents=true").await,
        ["ADDED", "BOOKMARK"]
    );
    for foreign in [1, u64::MAX] {
        assert_eq!(
            watch(&world, "dba", &format!("resourceVersion={foreign}")).await,
            ["ERROR"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn unresponsive_site_is_unreachable_and_keeps_its_entries() {
    let world = World::new().await;
    world.cut_off().await;
    world
        .server
        .delete::<Database>("billing", "ledger", None)
        .unwrap();
    assert_eq!(
        list(&world, "dba", "").await,
        ["ledger.east Unreachable", "orders.east Unreachable"]
    );
    assert!(
        get(&world, "dba", "fleetdatabases")
            .await
            .headers()
            .contains_key("warning")
    );
    assert!(
        !get(&world, "outsider", "fleetdatabases")
            .await
            .headers()
            .contains_key("warning")
    );
    assert_eq!(
        get(&world, "dba", "namespaces/shop/fleetdatabases/new.east")
            .await
            .status(),
        503
    );
    world.connection.heal();
    sleep_seconds(30).await;
    assert_eq!(list(&world, "dba", "").await, ["orders.east Ready"]);
}

#[tokio::test(start_paused = true)]
async fn expired_watch_and_unreadable_database_do_not_affect_other_entries() {
    let world = World::new().await;
    sleep_seconds(20).await;
    let before = world.hub.view.databases.all();
    world.server.expire_watches();
    sleep_seconds(20).await;
    assert_eq!(world.hub.view.databases.all(), before);
    world.server.insert_unchecked::<Database>(
        json!({"metadata": {"namespace": "shop", "name": "odd"}, "spec": {"className": 7}}),
    );
    sleep_seconds(1).await;
    assert_eq!(
        list(&world, "shopper", "").await,
        ["odd.east Unknown", "orders.east Ready"]
    );
}

#[tokio::test(start_paused = true)]
async fn one_user_cannot_exhaust_the_watch_limit() {
    let world = World::new().await;
    let watches =
        (0..40).map(|_| get(&world, "shopper", "fleetdatabases?watch=1&timeoutSeconds=5"));
    let another = async {
        sleep_seconds(1).await;
        list(&world, "dba", "").await
    };
    let (watches, listed) = tokio::join!(futures::future::join_all(watches), another);
    assert_eq!(watches.iter().filter(|it| it.status() == 429).count(), 8);
    assert_eq!(
        (listed.len(), list(&world, "shopper", "").await.len()),
        (2, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_many_identities_cannot_exhaust_the_watch_limit() {
    let world = World::new().await;
    let users: Vec<_> = (0..800)
        .map(|number| format!("system:serviceaccount:billing:account-{number}"))
        .collect();
    let watch = "fleetdatabases?watch=1&timeoutSeconds=5";
    let watches = users.iter().map(|user| get(&world, user, watch));
    let another = async {
        sleep_seconds(1).await;
        get(&world, "dba", "fleetdatabases").await
    };
    let (watches, listed) = tokio::join!(futures::future::join_all(watches), another);
    assert_eq!(listed.status(), 200);
    assert_eq!(watches.iter().filter(|it| it.status() == 200).count(), 384);
}

#[tokio::test(start_paused = true)]
async fn large_databases_of_one_tenant_do_not_disconnect_the_site() {
    let world = World::new().await;
    let labels: Value = (0..64)
        .map(|it| (format!("{it:0250}/{it:040}"), format!("{it:063}")))
        .collect();
    for number in 0..950 {
        let metadata =
            json!({"namespace": "billing", "name": format!("a{number}"), "labels": labels});
        world.server.insert_unchecked::<Database>(
            json!({"metadata": metadata, "spec": {"className": "fake"}}),
        );
    }
    sleep_seconds(30).await;
    assert_eq!(list(&world, "shopper", "").await, ["orders.east Ready"]);
    assert_eq!(world.hub.view.databases.all().len(), 952);
}
