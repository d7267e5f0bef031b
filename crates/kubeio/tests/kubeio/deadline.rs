//! Hung requests time out.

use backlot_kubeio::deadline::{REQUEST_TIMEOUT, WATCH_IDLE_TIMEOUT, with_deadlines};
use backlot_testkit::api_server::ApiServer;
use backlot_testkit::fault::{Fault, When};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, WatchParams};
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn a_request_that_is_never_answered_ends_at_its_deadline() {
    let connection = ApiServer::new().connect();
    let pods: Api<Pod> = Api::default_namespaced(with_deadlines(&connection.client()));
    assert!(pods.get_opt("orders-0").await.unwrap().is_none());
    connection.inject(When::Request(2), Fault::Hang);
    let began = Instant::now();
    pods.get_opt("orders-0").await.unwrap_err();
    assert_eq!(began.elapsed().as_secs(), REQUEST_TIMEOUT.as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_watch_outlives_the_deadline_and_ends_after_a_long_silence() {
    let connection = ApiServer::new().connect();
    let pods: Api<Pod> = Api::default_namespaced(with_deadlines(&connection.client()));
    let began = Instant::now();
    let watch = pods.watch(&WatchParams::default(), "0").await.unwrap();
    let event = Box::pin(watch).next().await;
    assert!(event.is_none_or(|event| event.is_err()));
    assert_eq!(began.elapsed().as_secs(), WATCH_IDLE_TIMEOUT.as_secs());
}

#[tokio::test]
async fn a_denial_by_a_webhook_is_forbidden_whatever_code_it_chose() {
    let denial = r#"admission webhook "policy.example" denied the request: no"#;
    for (code, message, expected) in [
        (409, denial, 403),
        (404, denial, 403),
        (409, "it exists", 409),
    ] {
        let server = tower::service_fn(move |_| async move {
            let status = kube::core::Status::failure(message, "").with_code(code);
            let body = kube::client::Body::from(serde_json::to_vec(&status).unwrap());
            http::Response::builder().status(code).body(body)
        });
        let client = with_deadlines(&kube::Client::new(server, "default"));
        let Err(kube::Error::Api(status)) = client.apiserver_version().await else {
            panic!("the response is not an API error");
        };
        assert_eq!((status.code, &*status.message), (expected, message));
    }
}
