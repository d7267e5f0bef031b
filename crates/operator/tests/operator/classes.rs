//! Image inspection: one pod per image serves the manifest over TLS with the inspection keys.

use std::sync::Arc;

use backlot_api::DatabaseClass;
use backlot_operator::controllers::class::{Inspector, reconcile};
use backlot_standard::manifest::Elections;
use backlot_testkit::api_server::{ApiServer, Connection};
use backlot_testkit::fake_agent::FakeImage;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::world::{NAMESPACE, from};

/// A test fixture with a DatabaseClass `fake` that has one image, and an operator to inspect it.
struct Fixture {
    server: ApiServer,
    connection: Connection,
    inspector: Inspector,
}

impl Fixture {
    fn new() -> Self {
        let server = ApiServer::new();
        for definition in backlot_api::definitions() {
            server.define(&definition).unwrap();
        }
        let class: DatabaseClass = from(json!({
            "apiVersion": "backlot.dev/v1beta1",
            "kind": "DatabaseClass",
            "metadata": {"name": "fake"},
            "spec": {"versions": [{"version": "1", "image": "registry.example/fake:1"}]},
        }));
        server.create(&class).unwrap();
        let connection = server.connect();
        let inspector = Inspector {
            platform: from(json!({})),
            client: connection.client(),
            namespace: NAMESPACE.to_owned(),
            agent_image: "registry.example/agent:1".to_owned(),
        };
        Self {
            server,
            connection,
            inspector,
        }
    }

    fn class(&self) -> DatabaseClass {
        self.server.get("", "fake").unwrap()
    }

    /// The class's Ready condition: `(status, reason, message)`.
    fn ready(&self) -> (String, String, String) {
        let ready = self.class().status.unwrap().conditions.remove(0);
        (ready.status, ready.reason, ready.message)
    }

    fn pods(&self) -> Vec<Pod> {
        self.server.list(NAMESPACE)
    }

    async fn pass(&self) {
        reconcile(&self.inspector, &self.class(), &[])
            .await
            .unwrap();
    }

    /// Sets the status of the only pod, as the kubelet would.
    fn report(&self, status: Value) {
        let name = self.pods()[0].name_any();
        self.server
            .edit_status::<Pod>(NAMESPACE, &name, |pod| pod.status = Some(from(status)))
            .unwrap();
    }

    /// Marks the pod as running at a loopback address, and serves `response` there.
    async fn serve(&self, address: &str, status: u16, response: Value) {
        let secret: Secret = self.server.get(NAMESPACE, "backlot-inspection").unwrap();
        let entry = |key: &str| secret.data.as_ref().unwrap()[key].0.clone();
        let chain: Vec<_> = CertificateDer::pem_slice_iter(&entry("inspection.crt"))
            .map(Result::unwrap)
            .collect();
        let key = PrivateKeyDer::from_pem_slice(&entry("inspection.key")).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind((address, 7443)).await.unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else {
                    continue;
                };
                let _request = stream.read(&mut [0; 4096]).await;
                let body = response.to_string();
                let head = format!(
                    "HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                    body.len()
                );
                let _ignored = stream.write_all(format!("{head}{body}").as_bytes()).await;
                let _ignored = stream.shutdown().await;
            }
        });
        self.report(json!({
            "phase": "Running",
            "podIP": address,
            "containerStatuses": [{
                "name": "engine", "image": "registry.example/fake:1", "ready": true, "restartCount": 0,
                "imageID": format!("registry.example/fake@sha256:{}", "a".repeat(64)),
                "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}},
            }],
        }));
    }

    /// Inspects an image that returns `response`. Returns the class's Ready condition.
    async fn inspect(address: &str, status: u16, response: Value) -> (String, String, String) {
        let fixture = Self::new();
        fixture.pass().await;
        fixture.serve(address, status, response).await;
        fixture.pass().await;
        assert_eq!(
            fixture.pods().len(),
            0,
            "the pod is removed: {:?}",
            fixture.ready()
        );
        fixture.connection.clear_record();
        fixture.pass().await;
        assert_eq!(
            fixture.connection.writes(),
            vec![],
            "an inspected image is not inspected again"
        );
        fixture.ready()
    }
}

fn manifest() -> Value {
    serde_json::to_value(FakeImage::new(Elections::Engine).unwrap().manifest).unwrap()
}

#[tokio::test]
async fn an_image_is_inspected_by_one_pod_that_is_then_deleted() {
    let fixture = Fixture::new();
    fixture.pass().await;
    fixture.pass().await;
    assert_eq!(fixture.pods().len(), 1, "one pod");
    let ready = fixture.ready();
    assert_eq!(
        (ready.0.as_str(), ready.1.as_str()),
        ("False", "Inspecting"),
        "{ready:?}"
    );
    fixture
        .serve(
            "127.0.71.1",
            200,
            json!({"manifest": manifest(), "verbs": ["render", "health", "role", "join"]}),
        )
        .await;
    fixture.pass().await;
    assert_eq!(fixture.pods().len(), 0);
    let status = fixture.class().status.unwrap();
    assert_eq!(status.engine.as_deref(), Some("fake"));
    assert_eq!(status.versions.len(), 1);
    let pinned = format!("registry.example/fake@sha256:{}", "a".repeat(64));
    assert_eq!(status.versions[0].pinned_image.as_ref(), Some(&pinned));
    assert_eq!(fixture.ready().0, "True", "{:?}", fixture.ready());
    fixture.connection.clear_record();
    fixture.pass().await;
    assert_eq!(fixture.connection.writes(), vec![]);
}

#[tokio::test]
async fn an_unreadable_manifest_is_rejected_with_the_agents_error() {
    let response = json!({"error": "/db/manifest.yaml: line 3: ports: expected a list"});
    let ready = Fixture::inspect("127.0.71.2", 422, response).await;
    assert_eq!(ready.1, "ImageRefused");
    assert!(ready.2.contains("line 3"), "{ready:?}");
}

#[tokio::test]
async fn an_image_of_another_standard_is_refused_with_both_versions() {
    let mut other = manifest();
    other["standard"] = json!("7.0");
    let ready = Fixture::inspect(
        "127.0.71.3",
        200,
        json!({"manifest": other, "verbs": ["render", "health", "role"]}),
    )
    .await;
    assert_eq!(ready.1, "ImageRefused");
    assert!(
        ready.2.contains("7.0") && ready.2.contains(backlot_standard::STANDARD),
        "{ready:?}"
    );
}

#[tokio::test]
async fn an_image_without_the_required_verbs_is_rejected() {
    let ready = Fixture::inspect(
        "127.0.71.4",
        200,
        json!({"manifest": manifest(), "verbs": ["render"]}),
    )
    .await;
    assert_eq!(ready.1, "ImageRefused");
    assert!(
        ready.2.contains("health") && ready.2.contains("role"),
        "{ready:?}"
    );
}

#[tokio::test]
async fn an_invalid_manifest_is_rejected() {
    let response = json!({"manifest": {"standard": "0.1", "engine": 7}, "verbs": ["render", "health", "role"]});
    let ready = Fixture::inspect("127.0.71.5", 200, response).await;
    assert_eq!(ready.1, "ImageRefused");
    assert!(ready.2.contains("not valid"), "{ready:?}");
}

#[tokio::test]
async fn a_failed_inspection_pod_is_reported_and_recreated() {
    let fixture = Fixture::new();
    fixture.pass().await;
    let ended =
        json!({"terminated": {"exitCode": 127, "reason": "StartError", "message": "no such file"}});
    fixture.report(json!({
        "phase": "Failed",
        "containerStatuses": [{"name": "engine", "image": "x", "imageID": "x", "ready": false, "restartCount": 0, "state": ended}],
    }));
    fixture.pass().await;
    let ready = fixture.ready();
    assert!(
        ready.2.contains("127") && ready.2.contains("no such file"),
        "{ready:?}"
    );
    assert_eq!(fixture.pods().len(), 0);
    fixture.pass().await;
    assert_eq!(fixture.pods().len(), 1, "tried again");
}

#[tokio::test]
async fn an_image_pull_failure_is_reported() {
    let fixture = Fixture::new();
    fixture.pass().await;
    let waiting = json!({"waiting": {"reason": "ImagePullBackOff", "message": "not found"}});
    fixture.report(json!({
        "phase": "Pending",
        "containerStatuses": [{"name": "engine", "image": "x", "imageID": "", "ready": false, "restartCount": 0, "state": waiting}],
    }));
    fixture.pass().await;
    let ready = fixture.ready();
    assert!(ready.2.contains("ImagePullBackOff: not found"), "{ready:?}");
    assert_eq!(fixture.pods().len(), 1);
}

#[tokio::test]
async fn an_operator_upgrade_repeats_pending_and_version_rejected_inspections() {
    let mut fixture = Fixture::new();
    fixture.pass().await;
    fixture.inspector.agent_image = "registry.example/agent:2".to_owned();
    fixture.pass().await;
    assert_eq!(fixture.pods(), []);
    let error = "standard `0.2` needed, this operator speaks 0.1. Upgrade the operator";
    let refused = json!([{"version": "1", "image": "registry.example/fake:1", "error": error, "requiredStandard": "0.2"}]);
    let refuse =
        |class: &mut DatabaseClass| class.status.as_mut().unwrap().versions = from(refused);
    fixture.server.edit_status("", "fake", refuse).unwrap();
    fixture.pass().await;
    assert!(json!(fixture.pods()).to_string().contains("agent:2"));
}

#[tokio::test]
async fn an_inspection_pod_is_replaced_when_pull_secrets_change() {
    let mut fixture = Fixture::new();
    fixture.pass().await;
    fixture.inspector.platform = from(json!({"imagePullSecrets": ["regcred"]}));
    fixture.pass().await;
    assert_eq!(fixture.pods(), []);
    fixture.pass().await;
    let edit = |class: &mut DatabaseClass| {
        class.spec.image_pull_secrets = from(json!([{"name": "own"}]));
    };
    fixture.server.edit("", "fake", edit).unwrap();
    for _ in 0..3 {
        fixture.pass().await;
    }
    assert_eq!(
        json!(fixture.pods())[0]["spec"]["imagePullSecrets"],
        json!([{"name": "own"}, {"name": "regcred"}])
    );
}
