//! Sites that send too much, and sites whose operator is down. Other sites must not be affected.

use std::sync::Arc;

use backlot_api::fleet::{Health, OperatorState};
use backlot_hub::Hub;
use backlot_hub::settings::Settings;
use backlot_kubeio::cache::Key;
use backlot_kubeio::deadline::is_watch;
use backlot_testkit::fault::{Fault, When};
use futures::{StreamExt as _, stream};
use http::{Request, Response};
use http_body_util::StreamBody;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Bytes, Frame};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use crate::world::{World, cluster, from, sleep_seconds};

/// Returns what a site sends: the text of a list, and the text that its watch repeats forever.
type Flood = fn() -> (String, String);

fn list(items: &str, next_page: &str) -> String {
    format!(
        r#"{{"metadata": {{"resourceVersion": "1", "continue": "{next_page}"}}, "items": [{items}]}}"#
    )
}

fn database(status: &str) -> String {
    let metadata = json!({"namespace": "shop", "name": "orders", "resourceVersion": "2"});
    format!(
        r#"{{"metadata": {metadata}, "spec": {{"className": "fake"}}, "status": {{{status}}}}}"#
    )
}

/// The start of a JSON object whose first field takes 50 times its size when it is buffered.
fn unknown_field() -> String {
    format!(r#"{{"x":[{}0],"#, "[[[0]]],".repeat(100_000))
}

fn bookmark() -> String {
    let object = json!({"apiVersion": "backlot.dev/v1beta1", "kind": "Database", "metadata": {"resourceVersion": "2"}});
    json!({"type": "BOOKMARK", "object": object}).to_string()
}

/// Starts a hub whose only site answers requests for Databases with `flood`.
async fn flooded(flood: Flood) -> Arc<Hub> {
    let (inner, (list, event)) = (cluster().client(), flood());
    let (list, event) = (Bytes::from(list), Bytes::from(event));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (inner, list, event) = (inner.clone(), list.clone(), event.clone());
        async move {
            if !request.uri().path().ends_with("/databases") {
                return inner
                    .send(request)
                    .await
                    .map(|it| it.map(UnsyncBoxBody::new));
            }
            let body = match (is_watch(&request), event.is_empty()) {
                (false, _) => stream::iter([list]).boxed(),
                (true, true) => stream::pending().boxed(),
                (true, false) => stream::repeat(event).boxed(),
            };
            Ok(Response::new(UnsyncBoxBody::new(StreamBody::new(
                body.map(|it| Ok(Frame::data(it))),
            ))))
        }
    });
    let hub = Arc::new(Hub::new(Client::new(service, "default")));
    let settings = Settings {
        local_site: Some("east".into()),
        ..Settings::default()
    };
    drop(backlot_hub::sites::start(&hub, settings).await);
    hub
}

fn site(hub: &Hub) -> Value {
    json!(hub.view.sites.get(&Key::global("east")).unwrap().status)
}

#[tokio::test(start_paused = true)]
async fn a_site_that_sends_too_much_is_disconnected_with_the_cause() {
    let floods: [(Flood, &str); 8] = [
        (
            || {
                (
                    list("", "").replacen('{', &unknown_field(), 1),
                    String::new(),
                )
            },
            "too large",
        ),
        (
            || {
                (
                    list("", ""),
                    bookmark().replacen('{', &unknown_field(), 1) + "\n",
                )
            },
            "too large",
        ),
        (
            || {
                (
                    list("", ""),
                    format!(r#"{{"object":{}"a":0}},"type":"ADDED"}}"#, unknown_field()) + "\n",
                )
            },
            "too large",
        ),
        (
            || (list(&["{}"; 1000].join(","), ""), String::new()),
            "too large",
        ),
        (
            || ("[".to_owned() + &"{},".repeat(100_000), String::new()),
            "too large",
        ),
        (|| (list("", ""), " ".repeat(1 << 20)), "too large"),
        (|| (list("", "more"), String::new()), "faster than"),
        (
            || (list("", ""), bookmark() + &"\n".repeat(999)),
            "faster than",
        ),
    ];
    'floods: for (number, (flood, cause)) in floods.into_iter().enumerate() {
        let hub = flooded(flood).await;
        // The clock advances only while the hub is idle, so this also proves that it is throttled.
        for _ in 0..400 {
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
            if site(&hub)["message"]
                .as_str()
                .is_some_and(|it| it.contains(cause))
            {
                continue 'floods;
            }
        }
        panic!("flood {number}: {}", site(&hub));
    }
}

#[tokio::test(start_paused = true)]
async fn a_database_that_would_decode_into_gigabytes_is_listed_by_name() {
    let hub = flooded(|| {
        let groups = format!(r#""groups": [{}]"#, vec!["{}"; 4_000_000].join(","));
        (list(&database(&groups), ""), String::new())
    })
    .await;
    sleep_seconds(5).await;
    assert_eq!(site(&hub)["connected"], true);
    assert!(hub.view.databases.all()[0].state().truncated);
}

#[tokio::test(start_paused = true)]
async fn a_large_database_in_a_watch_event_does_not_disconnect_its_site() {
    let hub = flooded(|| {
        let object = database(&format!(r#""summary": "{}""#, "a".repeat(1 << 20)));
        (
            list("", ""),
            format!(r#"{{"type":"ADDED","object":{object}}}"#) + "\n",
        )
    })
    .await;
    sleep_seconds(1).await;
    assert_eq!(site(&hub)["connected"], true);
    assert!(hub.view.databases.all()[0].state().truncated);
}

#[tokio::test(start_paused = true)]
async fn databases_are_unknown_while_the_operator_is_down_for_longer_than_a_restart() {
    let server = cluster();
    let budget = json!({"metadata": {"namespace": "default", "name": "backlot-operator"}, "spec": {"maxUnavailable": 1}});
    server.create::<PodDisruptionBudget>(&from(budget)).unwrap();
    let set_ready = |replicas: i32| {
        let status = json!({"currentHealthy": replicas, "desiredHealthy": 1, "disruptionsAllowed": 0, "expectedPods": 2});
        let edit = |it: &mut PodDisruptionBudget| it.status = from(status);
        server
            .edit_status("default", "backlot-operator", edit)
            .unwrap();
    };
    set_ready(2);
    let operator_namespaces = vec!["elsewhere".to_owned(), "default".to_owned()];
    let world = World::on(
        &server,
        Settings {
            operator_namespaces,
            ..Settings::default()
        },
    )
    .await;
    for (ready, seconds, operator, health) in [
        (2, 5, OperatorState::Running, Health::Ready),
        (0, 25, OperatorState::Running, Health::Ready),
        (1, 15, OperatorState::Running, Health::Ready),
        (0, 55, OperatorState::Down, Health::Unknown),
        (1, 15, OperatorState::Running, Health::Ready),
    ] {
        set_ready(ready);
        sleep_seconds(seconds).await;
        assert_eq!(site(&world.hub)["operator"], json!(operator));
        let all = world.hub.view.databases.all();
        assert_eq!(
            all.iter().map(|it| it.state().health).collect::<Vec<_>>(),
            [health; 2]
        );
    }
    server
        .delete::<PodDisruptionBudget>("default", "backlot-operator", None)
        .unwrap();
    sleep_seconds(55).await;
    let heartbeat = When::Matching {
        method: None,
        path: "/databaseclasses".into(),
        times: 1,
    };
    world.connection.inject(heartbeat, Fault::Forbidden);
    sleep_seconds(55).await;
    let site = site(&world.hub);
    assert_eq!(
        json!([site["connected"], site["operator"]]),
        json!([true, OperatorState::Down]),
        "an uninstalled operator stays down after a reconnect"
    );
}
