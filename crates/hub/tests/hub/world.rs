//! A hub cluster that is also the site `east`, with the Databases `shop/orders` and
//! `billing/ledger`.
//!
//! A token equals its user's name. `dba` has all permissions, `shopper` may read the namespace
//! `shop`, `creator` may only create Databases, and `outsider` has all permissions except on the
//! site `east`. Service accounts have all permissions.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use backlot_api::{Database, DatabaseClass, DatabaseImage};
use backlot_hub::Hub;
use backlot_hub::settings::Settings;
use backlot_standard::manifest::Elections;
use backlot_testkit::api_server::{ApiServer, Connection};
use backlot_testkit::fake_agent::FakeImage;
use backlot_testkit::fault::{Fault, When};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};
use tower::ServiceExt as _;

pub struct World {
    pub server: ApiServer,
    pub connection: Connection,
    pub hub: Arc<Hub>,
    pub dial_in: Router,
}

pub fn from<K: serde::de::DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

pub async fn sleep_seconds(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

pub fn cluster() -> ApiServer {
    let (server, image) = (ApiServer::new(), FakeImage::new(Elections::Engine).unwrap());
    for definition in backlot_api::definitions() {
        server.define(&definition).unwrap();
    }
    let (manifest, pinned) = (image.manifest, "registry.example/fake@sha256:00");
    let version = json!({"version": "1", "image": pinned, "pinnedImage": pinned, "engine": manifest.engine, "engineVersion": manifest.version});
    server.insert_unchecked::<DatabaseClass>(json!({"metadata": {"name": "fake"}, "spec": {"versions": [version]}, "status": {"versions": [version]}}));
    let name = backlot_core::class::image_name(&manifest.engine, &manifest.version, pinned);
    server.insert_unchecked::<DatabaseImage>(
        json!({"metadata": {"name": name}, "spec": {"image": pinned, "manifest": manifest}}),
    );
    for (namespace, name) in [("shop", "orders"), ("billing", "ledger")] {
        server.create_namespace(namespace);
        let metadata = json!({"namespace": namespace, "name": name, "labels": {"team": namespace}});
        server
            .create::<Database>(&from(
                json!({"metadata": metadata, "spec": {"className": "fake"}}),
            ))
            .unwrap();
    }
    operate(&server);
    server
}

/// Simulates the operator by reporting every Database as Ready at its current generation.
pub fn operate(server: &ApiServer) {
    for database in server.list::<Database>("") {
        let ready = json!({"type": "Ready", "status": "True", "reason": "Ready", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let status = json!({"observedGeneration": database.metadata.generation, "summary": "Ready <b>", "conditions": [ready],
            "footprint": {"members": 3, "memoryBytes": 3u64 << 30, "storageBytes": 3u64 << 30}});
        server
            .edit_status(
                &database.namespace().unwrap(),
                &database.name_any(),
                |it: &mut Database| it.status = from(status),
            )
            .unwrap();
    }
}

impl World {
    pub async fn new() -> Self {
        let world = Self::on(&cluster(), Settings::default()).await;
        sleep_seconds(1).await;
        world
    }

    pub async fn on(server: &ApiServer, settings: Settings) -> Self {
        let connection = server.connect();
        let hub = Arc::new(Hub::new(with_reviews(connection.client())));
        let dial_in = backlot_hub::sites::start(
            &hub,
            Settings {
                local_site: Some("east".into()),
                ..settings
            },
        )
        .await;
        Self {
            server: server.clone(),
            connection,
            hub,
            dial_in,
        }
    }

    /// Makes requests to the site hang until `connection.heal()` is called.
    pub async fn cut_off(&self) {
        self.connection.inject(
            When::Matching {
                method: None,
                path: "backlot.dev".into(),
                times: u64::MAX,
            },
            Fault::Hang,
        );
        sleep_seconds(30).await;
    }

    pub fn limit(&self, namespace: &str, members: u32) {
        let quota = json!({"metadata": {"namespace": namespace, "name": "team"}, "spec": {"members": members}});
        self.server
            .insert_unchecked::<backlot_api::DatabaseQuota>(quota);
    }

    pub fn orders(&self) -> Database {
        self.server.get("shop", "orders").unwrap()
    }
}

/// Sends a request and returns the response with its complete body.
pub async fn call(app: Router, request: http::request::Builder, body: &str) -> Response<String> {
    let (head, body) = app
        .oneshot(request.body(Body::from(body.to_owned())).unwrap())
        .await
        .unwrap()
        .into_parts();
    Response::from_parts(
        head,
        String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap(),
    )
}

/// Wraps a client to simulate authentication and access reviews.
fn with_reviews(client: Client) -> Client {
    let service = tower::service_fn(move |request: Request<kube::client::Body>| {
        let client = client.clone();
        async move {
            if !request.uri().path().ends_with("reviews") {
                return client.send(request).await;
            }
            let token = request
                .headers()
                .get("authorization")
                .map(|it| it.to_str().unwrap().replace("Bearer ", ""));
            let mut review: Value =
                serde_json::from_slice(&request.into_body().collect_bytes().await?).unwrap();
            let (user, attributes) = (
                token.as_deref().or(review["spec"]["user"].as_str()),
                &review["spec"]["resourceAttributes"],
            );
            let allowed = match user {
                Some("dba") => true,
                Some(name) if name.starts_with("system:serviceaccount:") => true,
                Some("shopper") => {
                    attributes["namespace"] == "shop"
                        && (attributes["verb"] == "get" || attributes["verb"] == "list")
                }
                Some("creator") => attributes["verb"] == "create" || attributes["name"] == "east",
                Some("outsider") => attributes["name"] != "east",
                _ => {
                    return Ok(Response::builder()
                        .status(if token.is_some() { 401 } else { 500 })
                        .body(vec![].into())
                        .unwrap());
                }
            };
            review["status"] = json!({"allowed": allowed, "userInfo": {"username": user, "groups": ["system:authenticated"]}});
            Ok(Response::new(review.to_string().into_bytes().into()))
        }
    });
    Client::new(service, "default")
}
