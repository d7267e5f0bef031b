//! Tests of the requests that the console rejects, with the hub and with a single cluster as its
//! backend. User workflows are tested in a browser by `make qualify ONLY="console
//! sites_are_one_fleet"`.

use std::sync::Arc;

use axum::Router;
use backlot_api::{Database, DatabaseBackup, DatabaseClass, DatabaseImage, DatabaseOperation};
use backlot_console::auth::{Loopback, review};
use backlot_console::cluster::Cluster;
use backlot_console::{Authenticator, Backend, Console};
use backlot_core::class::image_name;
use backlot_kubeio::deadline::with_deadlines;
use backlot_testkit::fault::{Fault, When};
use http::Request;
use http::request::Builder;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim};
use kube::ResourceExt as _;
use serde_json::json;
use tokio::task::JoinHandle;

use crate::world::{World, call, from, sleep_seconds};

const EDIT: &str = "/databases/east/shop/orders/edit";

fn app(world: &World) -> Router {
    console(
        world.hub.clone(),
        Authenticator::tokens(world.hub.client.clone()),
    )
}

fn single_cluster(world: &World) -> Router {
    console(
        cluster(world),
        Authenticator::tokens(world.hub.client.clone()),
    )
}

fn cluster(world: &World) -> Arc<Cluster> {
    Cluster::start(
        with_deadlines(&world.hub.client),
        vec![],
        "default".to_owned(),
    )
}

fn console(backend: Arc<dyn Backend>, authenticator: Authenticator) -> Router {
    backlot_console::app(Console {
        backend,
        authenticator,
        prometheus: None,
        memory: Arc::default(),
    })
}

/// The hidden value with which a form of the Database `orders` is submitted.
fn revision(world: &World) -> String {
    let orders = world.orders();
    format!(
        "revision={}/{}/",
        orders.uid().unwrap(),
        orders.metadata.generation.unwrap()
    )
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
async fn large_tokens_are_rejected_before_their_validation() {
    let app = app(&World::new().await);
    let sign_in = |body| call(app.clone(), post("/sign-in", "same-origin"), body);
    let long = "a".repeat(20_000);
    let form = format!("token={long}");
    let response = sign_in(&form).await;
    assert_eq!(response.status(), 413);
    assert!(response.body().contains("Enter a token of less than"));
    // Decoding turns each invalid byte into three.
    assert_eq!(sign_in("token=%FF").await.status(), 400);
    let response = call(app.clone(), as_user(&long, Request::get("/")), "").await;
    assert_eq!(response.status(), 400);
}

#[tokio::test(start_paused = true)]
async fn forms_with_many_fields_are_not_kept_in_memory() {
    let app = app(&World::new().await);
    let fields = (0..3000).map(|it| it.to_string()).collect::<Vec<_>>();
    let fields = fields.join("&");
    let query = Request::get(format!("/databases?{fields}"));
    let response = call(app.clone(), as_user("shopper", query), "").await;
    assert_eq!(response.status(), 400);
    // Signing in decodes only the token.
    let form = format!("{fields}&token=shopper");
    let response = call(app, post("/sign-in", "same-origin"), &form).await;
    assert_eq!(response.status(), 303);
}

#[tokio::test(start_paused = true)]
async fn session_shows_only_authorized_databases_and_ends_at_sign_out() {
    let app = app(&World::new().await);
    let sign_in = |body| call(app.clone(), post("/sign-in", "same-origin"), body);
    assert_eq!(sign_in("token=guessed").await.status(), 401);
    let cookie = sign_in("token=shopper").await.headers()["set-cookie"].clone();
    assert!(!cookie.to_str().unwrap().contains("shopper"));
    let fleet = || {
        call(
            app.clone(),
            Request::get("/databases").header("cookie", &cookie),
            "",
        )
    };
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
    let spec = revision(&world);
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
    let form = revision(&world) + "&apply=1&/spec/members=5&/spec/stopped=true";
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
            post("/databases/east/shop/cart/create", "same-origin"),
        );
        let page = call(app(&world), request, &format!("class=fake&{form}"))
            .await
            .into_body();
        assert!(page.contains(fragment), "{page}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_hub_neither_reads_credentials_nor_destroys_data_for_any_user() {
    let world = World::new().await;
    let form = revision(&world) + "&apply=1&confirm=orders&secret=orders-binding";
    for change in [
        "connect",
        "delete",
        "stop",
        "restore-in-place",
        "add-account",
        "schedule-backups",
    ] {
        let request = as_user(
            "dba",
            post(
                &format!("/databases/east/shop/orders/{change}"),
                "same-origin",
            ),
        );
        assert_eq!(
            call(app(&world), request, &form).await.status(),
            403,
            "{change}"
        );
    }
    assert!(world.connection.writes().is_empty());
}

#[tokio::test(start_paused = true)]
async fn deletion_needs_the_name_and_the_revision_that_was_shown() {
    let world = World::new().await;
    let delete = async |form: String| {
        let request = as_user(
            "dba",
            post("/databases/local/shop/orders/delete", "same-origin"),
        );
        call(single_cluster(&world), request, &form).await
    };
    let shown = revision(&world);
    assert!(
        delete(shown.clone())
            .await
            .body()
            .contains("volumes and credentials are retained")
    );
    for confirmation in ["", "&confirm=", "&confirm=ledger"] {
        assert_eq!(
            delete(format!("{shown}&apply=1{confirmation}"))
                .await
                .status(),
            400
        );
    }
    let edit = |it: &mut Database| it.spec.deletion_policy = from("Delete".into());
    world.server.edit("shop", "orders", edit).unwrap();
    assert_eq!(
        delete(format!("{shown}&apply=1&confirm=orders"))
            .await
            .status(),
        409
    );
    assert!(
        delete(revision(&world))
            .await
            .body()
            .contains("permanently lost")
    );
    assert_eq!(world.server.list::<Database>("shop").len(), 1);
    assert_eq!(
        delete(revision(&world) + "&apply=1&confirm=orders")
            .await
            .status(),
        303
    );
    assert!(world.server.list::<Database>("shop").is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_operation_is_created_once_and_never_by_a_link() {
    let world = World::new().await;
    let (path, form) = (
        "/databases/east/shop/orders/restart",
        revision(&world) + "&id=1&apply=1",
    );
    let link = as_user("dba", Request::get(format!("{path}?{form}")));
    assert_eq!(call(app(&world), link, "").await.status(), 200);
    assert!(world.server.list::<DatabaseOperation>("shop").is_empty());
    for code in [303, 409] {
        let request = as_user("dba", post(path, "same-origin"));
        assert_eq!(call(app(&world), request, &form).await.status(), code);
    }
    assert_eq!(world.server.list::<DatabaseOperation>("shop").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn two_members_are_not_offered_a_switchover_that_needs_a_majority() {
    let world = World::new().await;
    for (members, code, effect) in [(2, 400, "Writes stop"), (3, 303, "Writes pause")] {
        let member = |it| json!({"name": format!("orders-{it}"), "ordinal": it, "state": "Joined"});
        let members: Vec<_> = (0..members).map(member).collect();
        let group = json!({"leader": "orders-0", "leaseMilliseconds": 2000, "members": members});
        let edit = |it: &mut Database| {
            let status = it.status.as_mut().unwrap();
            status.leader = Some("orders-0".into());
            status.groups = vec![from(group)];
        };
        world.server.edit_status("shop", "orders", edit).unwrap();
        let send = |action: &str, fields: &str| {
            let path = format!("/databases/east/shop/orders/{action}");
            let request = as_user("dba", post(&path, "same-origin"));
            let form = revision(&world) + fields;
            let app = app(&world);
            async move { call(app, request, &form).await }
        };
        let plan = send("restart", "&id=1").await.into_body();
        assert!(plan.contains(effect), "{plan}");
        let path = "/databases/east/shop/orders/switch-over";
        let form = call(app(&world), as_user("dba", Request::get(path)), "").await;
        assert_eq!(form.body().contains("Scale to three members"), code == 400);
        let response = send("switch-over", "&id=2&apply=1").await;
        assert_eq!(response.status(), code, "{}", response.body());
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_cluster_lists_what_the_user_may_list_and_admits_when_it_is_outdated() {
    let world = World::new().await;
    let app = single_cluster(&world);
    let list = async |user| {
        call(app.clone(), as_user(user, Request::get("/databases")), "")
            .await
            .into_body()
    };
    let page = list("shopper").await;
    assert!(
        page.contains(">shop/orders") && !page.contains("billing"),
        "{page}"
    );
    assert!(list("dba").await.contains("billing/ledger"));
    assert!(!list("dba").await.contains("outdated or incomplete"));
    let everything = When::Matching {
        method: None,
        path: String::new(),
        times: u64::MAX,
    };
    world.connection.inject(everything, Fault::Hang);
    sleep_seconds(60).await;
    assert!(list("dba").await.contains("outdated or incomplete"));
}

#[tokio::test(start_paused = true)]
async fn a_local_console_serves_only_the_browser_that_has_its_key() {
    let world = World::new().await;
    let client = world.hub.client.clone();
    let as_dba = tower::service_fn(move |mut request: Request<kube::client::Body>| {
        request
            .headers_mut()
            .insert("authorization", "Bearer dba".parse().unwrap());
        let client = client.clone();
        async move { client.send(request).await }
    });
    let loopback = Loopback::new(
        review(kube::Client::new(as_dba, "default")).await.unwrap(),
        8000,
    );
    let lasting = loopback.sign_in_path();
    let app = console(cluster(&world), Authenticator::Loopback(loopback));
    let get = async |path: &str, cookie: &str| {
        call(
            app.clone(),
            as_user("dba", Request::get(path).header("cookie", cookie)),
            "",
        )
        .await
    };
    for (path, code) in [("/", 401), ("/sign-in?key=1", 401), (&lasting, 303)] {
        assert_eq!(get(path, "backlot-8000=1").await.status(), code, "{path}");
    }
    let cookie = get(&lasting, "").await.headers()["set-cookie"]
        .to_str()
        .unwrap()
        .to_owned();
    assert_eq!(get("/", &cookie).await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn volumes_of_an_earlier_cluster_do_not_refuse_the_plan_of_a_user_without_secrets() {
    let world = World::new().await;
    let labels = json!({"app.kubernetes.io/managed-by": "backlot", "backlot.dev/database": "orders",
        "backlot.dev/cluster-uid": "before-the-restore", "backlot.dev/ordinal": "0", "backlot.dev/shard": "0",
        "backlot.dev/volume": "data", "app.kubernetes.io/component": "data"});
    world.server.insert_unchecked::<PersistentVolumeClaim>(
        json!({"metadata": {"namespace": "shop", "name": "orders-0", "labels": labels}, "spec": {}}),
    );
    let form = revision(&world) + "&/spec/members=5";
    let plan = async || {
        call(
            app(&world),
            as_user("dba", post(EDIT, "same-origin")),
            &form,
        )
        .await
        .status()
    };
    assert_eq!(plan().await, 422, "the Secret is known to be missing");
    let secrets = When::Matching {
        method: None,
        path: "/secrets/".into(),
        times: u64::MAX,
    };
    world.connection.inject(secrets, Fault::Forbidden);
    assert_eq!(plan().await, 200);
}

#[tokio::test(start_paused = true)]
async fn the_permission_to_create_does_not_reveal_the_source_of_a_clone() {
    let world = World::new().await;
    let status = async |user, path| {
        let request = Request::get(format!("/databases/east/shop/{path}"));
        call(app(&world), as_user(user, request), "").await.status()
    };
    assert_eq!(status("creator", "cart/create?class=fake").await, 200);
    assert_eq!(status("creator", "orders/restore").await, 403);
    assert_eq!(status("dba", "orders/restore").await, 409, "no backups");
}

#[tokio::test(start_paused = true)]
async fn the_hub_does_not_create_a_database_that_would_adopt_retained_volumes() {
    let world = World::new().await;
    let labels = json!({"backlot.dev/database": "cart"});
    world.server.insert_unchecked::<PersistentVolumeClaim>(
        json!({"metadata": {"namespace": "shop", "name": "cart-0", "labels": labels}, "spec": {}}),
    );
    let request = post("/databases/east/shop/cart/create", "same-origin");
    let response = call(app(&world), as_user("dba", request), "class=fake&apply=1").await;
    assert!(response.body().contains("Choose another name"));
    let store = json!({"className": "fake", "backup": {"storeName": "shop"}});
    let edit = |it: &mut Database| it.spec = from(store);
    world.server.edit("shop", "orders", edit).unwrap();
    let time = "2026-01-01T00:00:00Z";
    let backup = json!({"backup": {"lastBackupTime": time, "earliestRestoreTime": time}});
    let edit = |it: &mut Database| it.status = from(backup);
    world.server.edit_status("shop", "orders", edit).unwrap();
    let request = post("/databases/east/shop/orders/clone", "same-origin");
    let form = revision(&world) + "&name=cart&apply=1";
    let response = call(app(&world), as_user("dba", request), &form).await;
    assert!(
        response.body().contains("Choose another name"),
        "{response:?}"
    );
    assert!(world.connection.writes().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_new_database_names_the_volumes_that_it_adopts() {
    let world = World::new().await;
    let labels = json!({"backlot.dev/database": "cart", backlot_api::labels::CLUSTER_UID: "old"});
    world.server.insert_unchecked::<PersistentVolumeClaim>(
        json!({"metadata": {"namespace": "shop", "name": "cart-0", "labels": labels}, "spec": {}}),
    );
    // Developers usually cannot read Secrets.
    let connection = world.server.connect();
    let secrets = When::Matching {
        method: Some(http::Method::GET),
        path: "/secrets/".into(),
        times: 1,
    };
    connection.inject(secrets, Fault::Forbidden);
    let database =
        json!({"metadata": {"namespace": "shop", "name": "cart"}, "spec": {"className": "fake"}});
    let client = connection.client();
    let plan = backlot_client::preview::plan(&client, from(database), vec![], [].into());
    let notes = Box::pin(plan).await.unwrap().notes.join(" ");
    assert!(
        notes.contains("adopts the retained volume claims cart-0"),
        "{notes}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_plan_is_not_applied_if_its_manifest_has_changed_since_the_review() {
    let world = World::new().await;
    let rollout =
        json!({"selector": {"className": "fake"}, "change": {"version": "2"}, "paused": true});
    (world.server).insert_unchecked::<backlot_api::DatabaseRollout>(
        json!({"metadata": {"name": "all"}, "spec": rollout}),
    );
    for (path, form) in [
        ("/databases/east/shop/cart/create", "class=fake"),
        ("/rollouts/all", "order=resume"),
        (EDIT, &(revision(&world) + "&/spec/members=5")),
    ] {
        let send = async |form: &str| {
            call(app(&world), as_user("dba", post(path, "same-origin")), form).await
        };
        let plan = send(form).await.into_body();
        let (_, reviewed) = plan.split_once(r#"name="reviewed" value=""#).expect(&plan);
        let (reviewed, _) = reviewed.split_once('"').unwrap();
        let stale = send(&format!("{form}&apply=1&reviewed=other")).await;
        assert_eq!(stale.status(), 409, "{path}");
        let current = send(&format!("{form}&apply=1&reviewed={reviewed}")).await;
        assert_eq!(current.status(), 303, "{current:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_plan_is_not_applied_if_the_class_has_another_image_of_the_same_version() {
    let world = World::new().await;
    let send = async |form: &str| {
        let request = post("/databases/east/shop/cart/create", "same-origin");
        call(app(&world), as_user("dba", request), form).await
    };
    let plan = send("class=fake").await.into_body();
    let (_, reviewed) = plan.split_once(r#"name="reviewed" value=""#).expect(&plan);
    let (reviewed, _) = reviewed.split_once('"').unwrap();

    let (server, rebuilt) = (&world.server, "registry.example/fake@sha256:11");
    let mut image = server.list::<DatabaseImage>("").swap_remove(0).spec;
    image.image = rebuilt.to_owned();
    let name = image_name(&image.manifest.engine, &image.manifest.version, rebuilt);
    server.insert_unchecked::<DatabaseImage>(json!({"metadata": {"name": name}, "spec": image}));
    let class = json!(server.get::<DatabaseClass>("", "fake").unwrap()).to_string();
    server.delete::<DatabaseClass>("", "fake", None).unwrap();
    let class = class.replace("@sha256:00", "@sha256:11");
    server.insert_unchecked::<DatabaseClass>(serde_json::from_str(&class).unwrap());

    let response = send(&format!("class=fake&apply=1&reviewed={reviewed}")).await;
    assert_eq!(response.status(), 409, "{response:?}");
    assert!(response.body().contains("The plan has changed"));
}

#[tokio::test(start_paused = true)]
async fn a_plan_is_applied_although_the_operator_has_accepted_an_earlier_edit_since() {
    let world = World::new().await;
    let accept = |spec| {
        let revision =
            json!({"number": 1, "image": "registry.example/fake@sha256:00", "version": "1"});
        let group = json!({"component": "data", "revision": 1, "revisions": [revision]});
        let status = json!({"acceptedSpec": spec, "groups": [group]});
        let change = |it: &mut Database| it.status = from(status);
        world.server.edit_status("shop", "orders", change).unwrap();
    };
    let send =
        async |form: &str| call(app(&world), as_user("dba", post(EDIT, "same-origin")), form).await;
    let mut earlier = json!(world.orders().spec);
    earlier["members"] = json!(1);
    accept(earlier);
    let form = revision(&world) + "&/spec/members=5";
    let plan = send(&form).await.into_body();
    let (_, reviewed) = plan.split_once(r#"name="reviewed" value=""#).expect(&plan);
    let (reviewed, _) = reviewed.split_once('"').unwrap();
    accept(json!(world.orders().spec));
    let response = send(&format!("{form}&apply=1&reviewed={reviewed}")).await;
    assert_eq!(response.status(), 303, "{response:?}");
}

#[tokio::test(start_paused = true)]
async fn a_finalizer_alone_does_not_announce_the_deletion_of_the_data() {
    let world = World::new().await;
    let edit = |it: &mut Database| {
        it.finalizers_mut()
            .push(backlot_api::labels::FINALIZER.into());
    };
    world.server.edit("shop", "orders", edit).unwrap();
    let request = as_user("dba", Request::get("/databases/local/shop/orders/delete"));
    let page = call(single_cluster(&world), request, "").await.into_body();
    assert!(
        page.contains("volumes and credentials are retained"),
        "{page}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_single_cluster_warns_if_it_finds_no_operator_and_limits_each_user() {
    let world = World::new().await;
    let app = single_cluster(&world);
    sleep_seconds(1).await;
    let get = |user, path| call(app.clone(), as_user(user, Request::get(path)), "");
    assert!(
        get("dba", "/")
            .await
            .body()
            .contains("No operator was found")
    );
    let reads = When::Matching {
        method: None,
        path: "/databases/orders".into(),
        times: u64::MAX,
    };
    world.connection.inject(reads, Fault::Hang);
    let stalled =
        futures::future::join_all([(); 8].map(|()| get("dba", "/databases/local/shop/orders")));
    let others = async {
        sleep_seconds(1).await;
        [
            get("dba", "/").await.status(),
            get("shopper", "/").await.status(),
        ]
    };
    tokio::select! {
        _ = stalled => panic!("the requests did not stall"),
        codes = others => assert_eq!(codes, [429, 200]),
    }
}

/// The name of the `number`th service account of the namespace `billing`.
fn service_account(number: usize) -> String {
    format!("system:serviceaccount:billing:account-{number}")
}

fn insert_backup(world: &World, database: &str, name: &str, note: &str) {
    let metadata = json!({"namespace": "shop", "name": name, "annotations": {"note": note}});
    world.server.insert_unchecked::<DatabaseBackup>(
        json!({"metadata": metadata, "spec": {"databaseName": database}}),
    );
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_many_identities_and_large_objects_does_not_block_other_users() {
    for site in ["east", "local"] {
        let world = World::new().await;
        let app = match site {
            "east" => app(&world),
            _ => single_cluster(&world),
        };
        // Estimated at 25 MiB when decoded.
        world
            .server
            .edit("billing", "ledger", |it: &mut Database| {
                let note = "{".repeat(25_000) + &",".repeat(200_000);
                it.annotations_mut().insert("note".into(), note);
            })
            .unwrap();
        let reads = When::Matching {
            method: None,
            path: "/billing/events".into(),
            times: u64::MAX,
        };
        world.connection.inject(reads, Fault::Hang);
        let get = |user: &str, path: &str| {
            let request = Request::get(format!("/databases/{site}/{path}"));
            tokio::spawn(call(app.clone(), as_user(user, request), ""))
        };
        let attack: Vec<_> = (0..20)
            .map(|number| get(&service_account(number), "billing/ledger/events"))
            .collect();
        sleep_seconds(1).await;
        let open = attack.iter().filter(|it| !it.is_finished()).count();
        assert!((1..=7).contains(&open), "{open} requests hold memory");
        let other = get("shopper", "shop/orders/backups").await.unwrap();
        assert_eq!(other.status(), 200, "{}", other.body());
        let refused = attack.into_iter().find(JoinHandle::is_finished).unwrap();
        let refused = refused.await.unwrap();
        assert_eq!(refused.status(), 429);
        assert!(refused.body().contains("too little memory"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dialog_reserves_memory_for_its_copies_of_a_database() {
    let world = World::new().await;
    let app = single_cluster(&world);
    // Estimated at 49 MiB when decoded once.
    let enlarge =
        |it: &mut Database| drop(it.annotations_mut().insert("a".into(), "{".repeat(100_000)));
    world.server.edit("billing", "ledger", enlarge).unwrap();
    for (page, code) in [("events", 200), ("stop", 429)] {
        let request = Request::get(format!("/databases/local/billing/ledger/{page}"));
        let response = call(app.clone(), as_user(&service_account(0), request), "").await;
        assert_eq!(response.status(), code, "{page}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_many_identities_does_not_end_the_sessions_of_other_users() {
    let app = single_cluster(&World::new().await);
    let sign_in = async |user: &str| {
        let form = format!("token={user}");
        let response = call(app.clone(), post("/sign-in", "same-origin"), &form).await;
        response.headers()["set-cookie"].clone()
    };
    let first = [sign_in("dba").await, sign_in(&service_account(0)).await];
    for number in 1..1100 {
        sign_in(&service_account(number)).await;
    }
    for (cookie, code) in first.iter().zip([200, 303]) {
        let request = Request::get("/").header("cookie", cookie);
        assert_eq!(call(app.clone(), request, "").await.status(), code);
    }
}

#[tokio::test(start_paused = true)]
async fn the_backups_of_other_databases_do_not_exceed_the_limits_of_a_page() {
    let world = World::new().await;
    insert_backup(&world, "orders", "orders-1", "");
    insert_backup(&world, "cart", "cart-1", &"{".repeat(200_000));
    let request = as_user("dba", Request::get("/databases/east/shop/orders/backups"));
    let page = call(app(&world), request, "").await.into_body();
    assert!(page.contains("orders-1"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn text_that_grows_when_it_is_escaped_does_not_produce_a_huge_page() {
    let world = World::new().await;
    let events = async || {
        let request = as_user("dba", Request::get("/databases/east/shop/orders/events"));
        call(app(&world), request, "").await.into_body()
    };
    let insert = |number: u32| {
        let object = json!({"kind": "Database", "name": "orders"});
        let metadata = json!({"namespace": "shop", "name": format!("event-{number}")});
        world.server.insert_unchecked::<Event>(
            json!({"metadata": metadata, "involvedObject": object, "type": "\"".repeat(1_000_000)}),
        );
    };
    insert(0);
    assert_eq!(events().await.len() / 1_000_000, "&quot;".len());
    (1..8).for_each(insert);
    let page = events().await;
    assert!(page.len() < 10_000 && page.contains("too little memory"));
}

#[tokio::test(start_paused = true)]
async fn an_error_page_does_not_repeat_a_long_request() {
    let path = format!("/databases/local/a/{}", "&".repeat(60_000));
    let app = single_cluster(&World::new().await);
    let response = call(app, as_user("dba", Request::get(path)), "").await;
    assert_eq!(response.status(), 400);
    assert!(response.body().len() < 16 << 10);
}
