//! Tests of the requests that the web UI rejects. User workflows are tested in a browser by `make
//! qualify ONLY=sites_are_one_fleet`.

use axum::Router;
use backlot_testkit::fault::{Fault, When};
use http::Request;
use http::request::Builder;
use kube::ResourceExt as _;

use crate::world::{World, call};

const EDIT: &str = "/databases/east/shop/orders/edit";

fn app(world: &World) -> Router {
    backlot_hub::page::app(&world.hub, world.hub.client.clone())
}

fn post(path: &str, from: &str) -> Builder {
    Request::post(path)
        .header("sec-fetch-site", from)
        .header("content-type", "application/x-www-form-urlencoded")
}

fn as_user(user: &str, request: Builder) -> Builder {
    request.header("authorization", format!("Bearer {user}"))
}

#[tokio::test(start_paused = true)]
async fn session_shows_only_authorized_databases_and_ends_at_sign_out() {
    let app = app(&World::new().await);
    let sign_in = |body| call(app.clone(), post("/sign-in", "same-origin"), body);
    assert_eq!(sign_in("token=guessed").await.status(), 401);
    let cookie = sign_in("token=shopper").await.headers()["set-cookie"].clone();
    assert!(!cookie.to_str().unwrap().contains("shopper"));
    let fleet = || call(app.clone(), Request::get("/").header("cookie", &cookie), "");
    let page = fleet().await.into_body();
    assert!(
        page.contains("east/shop/orders")
            && page.contains("Ready &lt;b&gt;")
            && !page.contains("billing"),
        "{page}"
    );
    call(
        app.clone(),
        post("/sign-out", "same-origin").header("cookie", &cookie),
        "",
    )
    .await;
    assert_eq!(fleet().await.headers()["location"], "/sign-in");
}

#[tokio::test(start_paused = true)]
async fn unauthorized_cross_origin_and_invalid_requests_write_nothing() {
    let world = World::new().await;
    let spec = format!("spec={}/1", world.orders().uid().unwrap());
    for (user, path, from, fields, code) in [
        (
            "shopper",
            EDIT,
            "same-origin",
            "apply=1&/spec/members=5",
            403,
        ),
        (
            "outsider",
            EDIT,
            "same-origin",
            "apply=1&/spec/members=5",
            403,
        ),
        ("dba", EDIT, "same-site", "apply=1&/spec/members=5", 403),
        (
            "dba",
            EDIT,
            "same-origin",
            "apply=1&/spec/config/maxClients=0",
            422,
        ),
        ("dba", EDIT, "same-origin", "/spec/members=5", 200),
        (
            "dba",
            "/databases/east/shop/..%2Fledger/edit",
            "same-origin",
            "apply=1",
            400,
        ),
        (
            "dba",
            "/databases/east/shop/orders/approve",
            "same-origin",
            "hash=0",
            409,
        ),
    ] {
        let response = call(
            app(&world),
            as_user(user, post(path, from)),
            &format!("{spec}&{fields}"),
        )
        .await;
        assert_eq!(
            response.status(),
            code,
            "{user} {fields}: {}",
            response.body()
        );
    }
    assert!(world.connection.writes().is_empty());
}

#[tokio::test(start_paused = true)]
async fn edit_with_a_lost_reply_is_applied_once_and_only_to_form_fields() {
    let world = World::new().await;
    let form = format!(
        "spec={}/1&apply=1&/spec/members=5&/spec/stopped=true",
        world.orders().uid().unwrap()
    );
    world.connection.inject(When::Write(1), Fault::LoseReply);
    for code in [502, 409] {
        assert_eq!(
            call(
                app(&world),
                as_user("dba", post(EDIT, "same-origin")),
                &form
            )
            .await
            .status(),
            code
        );
    }
    let orders = world.orders();
    assert_eq!(
        (
            orders.metadata.generation,
            orders.spec.members,
            orders.spec.stopped
        ),
        (Some(2), Some(5), false)
    );
    assert_eq!(orders.annotations()["backlot.dev/edited-by"], "dba");
}

#[tokio::test(start_paused = true)]
async fn plan_includes_the_quota_usage_of_other_databases() {
    let world = World::new().await;
    world.limit("shop", 4);
    for (form, fragment) in [
        ("/spec/members=3", "other Databases use 3"),
        ("/spec/resources/limits/memory=1GB", "is not a quantity"),
        ("/spec/members=1", "Apply this plan"),
    ] {
        let request = as_user(
            "dba",
            post("/databases/east/shop/cart/edit?new=fake", "same-origin"),
        );
        let page = call(app(&world), request, form).await.into_body();
        assert!(page.contains(fragment), "{page}");
    }
}
