//! A cache stays current despite objects that cannot be decoded, or a watch that is forbidden.

use std::time::Duration;

use backlot_kubeio::cache::{self, Cache, Grouping, Key, Rules};
use backlot_kubeio::deadline::is_watch;
use backlot_testkit::api_server::ApiServer;
use backlot_testkit::fault::{Fault, When};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::client::Body;
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use serde_json::{Value, json};

/// Returns JSON that is nested beyond the limit of a recursive parser.
fn deep() -> Value {
    (0..1000).fold(json!({}), |inner, _| json!({"f:a": inner}))
}

fn object(name: &str, more: &Value) -> Value {
    let mut object = json!({"metadata": {"namespace": "default", "name": name}});
    for (key, value) in more.as_object().unwrap() {
        object[key] = value.clone();
    }
    object
}

#[tokio::test(start_paused = true)]
async fn deeply_nested_objects_stop_neither_list_nor_watch() {
    let server = ApiServer::new();
    let managed = |name| {
        let mut object = object(name, &json!({"data": {"a": "1"}}));
        object["metadata"]["managedFields"] = json!([{"manager": "m", "fieldsV1": deep()}]);
        object
    };
    let put =
        |objects: [Value; 3]| objects.map(|object| server.insert_unchecked::<ConfigMap>(object));
    put([
        managed("a"),
        object("b", &json!({"data": deep()})),
        object("c", &json!({})),
    ]);
    let cache = Cache::<ConfigMap>::new(Rules::new(Grouping::Own));
    let watcher = cache::run_watch(
        Api::all(server.client()),
        String::new(),
        Config::default(),
        cache.clone(),
        |_| {},
    );
    tokio::spawn(watcher);
    let names = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let keys = cache.keys().into_iter().map(|key: Key| key.name);
        keys.collect::<Vec<_>>()
    };
    assert_eq!(names().await, ["a", "c"]);
    put([
        managed("d"),
        object("e", &json!({"data": deep()})),
        object("f", &json!({})),
    ]);
    assert_eq!(names().await, ["a", "c", "d", "f"]);
    let read = cache.all().remove(0);
    assert_eq!(read.data, Some([("a".to_owned(), "1".to_owned())].into()));
}

#[tokio::test(start_paused = true)]
async fn a_kind_that_cannot_be_watched_is_listed_again() {
    let server = ApiServer::new();
    server.insert_unchecked::<ConfigMap>(object("a", &json!({})));
    let (lists, watches) = (server.client(), server.connect());
    let always = When::Matching {
        method: None,
        path: String::new(),
        times: u64::MAX,
    };
    watches.inject(always, Fault::Forbidden);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let client = if is_watch(&request) {
            watches.client()
        } else {
            lists.clone()
        };
        async move { client.send(request).await }
    });
    let api = Api::all(Client::new(service, "default"));
    let cache = Cache::<ConfigMap>::new(Rules::new(Grouping::Own));
    let (scope, config) = (String::new(), Config::default());
    tokio::spawn(cache::run_watch(api, scope, config, cache.clone(), |_| {}));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cache.keys().len(), 1);
    server.delete::<ConfigMap>("default", "a", None).unwrap();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(cache.keys(), []);
}
