//! The stored cert-manager certificate must match the stored key, whichever request fails.

use backlot_core::planning::build::Kind;
use backlot_core::planning::plan::{Target, Write};
use backlot_core::records::keyring::{CertificateTerms, Keyring, KeyringUpdate, Step};
use backlot_kubeio::writes::WriteOutcome;
use backlot_operator::controllers::database::apply::Writer;
use backlot_standard::tls::Stage;
use backlot_testkit::api_server::ApiServer;
use backlot_testkit::fault::{Fault, When};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use rcgen::{CertificateParams, CertificateSigningRequestParams, CertifiedIssuer, KeyPair};
use serde_json::{Value, json};

use crate::world::{NAME, NAMESPACE, database, from};

const REQUESTS: &str = "/apis/cert-manager.io/v1/namespaces/default/certificaterequests";

fn server() -> ApiServer {
    let server = ApiServer::new();
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let spec = json!({
        "group": "cert-manager.io", "scope": "Namespaced", "names": {"kind": "CertificateRequest", "plural": "certificaterequests"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    });
    let definition =
        json!({"metadata": {"name": "certificaterequests.cert-manager.io"}, "spec": spec});
    server.define(&from(definition)).unwrap();
    let secret: Secret = from(json!({"metadata": {"name": NAME, "namespace": NAMESPACE}}));
    server.create(&secret).unwrap();
    server
}

/// Signs all certificate requests and returns their number.
fn sign(server: &ApiServer, issuer: &CertifiedIssuer<'_, KeyPair>) -> usize {
    let (_, all) = server.request(Method::GET, REQUESTS, "application/json", &Value::Null);
    let all = all["items"].as_array().unwrap();
    for request in all {
        let text = BASE64
            .decode(request["spec"]["request"].as_str().unwrap())
            .unwrap();
        let csr = CertificateSigningRequestParams::from_pem(str::from_utf8(&text).unwrap());
        let status = json!({
            "certificate": BASE64.encode(csr.unwrap().signed_by(issuer).unwrap().pem()),
            "ca": BASE64.encode(issuer.pem()), "conditions": [{"type": "Ready", "reason": "Issued"}],
        });
        let path = format!(
            "{REQUESTS}/{}",
            request["metadata"]["name"].as_str().unwrap()
        );
        server.request(
            Method::PATCH,
            &path,
            "application/merge-patch+json",
            &json!({"status": status}),
        );
    }
    all.len()
}

fn requested_key(secret: &Secret) -> Option<String> {
    let key = secret.data.as_ref()?.get(Keyring::REQUESTED_KEY)?;
    String::from_utf8(key.0.clone()).ok()
}

fn write(secret: &Secret) -> Write {
    let terms = CertificateTerms {
        names: vec!["orders.default.svc".to_owned()],
        since: Timestamp::now(),
        duration: SignedDuration::from_hours(1),
        secret_digest: String::new(),
    };
    let order = Box::new(KeyringUpdate {
        step: Step::Issue,
        keyring: None,
        terms,
        request_id: None,
        stage: Stage::Required,
        issuer: from(json!({"name": "house"})),
        requested_key: requested_key(secret),
    });
    let target = Target::of(Kind::Secret, secret);
    Write::Keyring { target, order }
}

#[tokio::test]
async fn issuance_uses_one_key_and_one_request_despite_faults() {
    let issuer =
        CertifiedIssuer::self_signed(CertificateParams::default(), KeyPair::generate().unwrap())
            .unwrap();
    // The six requests: store the key; get, create and reread the CertificateRequest; store the
    // certificate; delete the CertificateRequest.
    for request in 1..=6 {
        for fault in [Fault::LoseReply, Fault::Conflict, Fault::InternalError] {
            let (server, mut first) = (server(), None);
            let connection = server.connect();
            connection.inject(When::Request(request), fault);
            let secret = || server.get::<Secret>(NAMESPACE, NAME).unwrap();
            for _ in 0..5 {
                if Keyring::of(Some(&secret())).is_none() {
                    let writer = Writer::new(connection.client(), backlot_api::Shared::default());
                    drop(
                        writer
                            .write(&database(NAME, json!({})), &write(&secret()))
                            .await,
                    );
                    assert!(sign(&server, &issuer) <= 1, "{fault:?} at {request}");
                    first = first.or(requested_key(&secret()));
                }
            }
            assert!(connection.recorded().len() as u64 >= request);
            let keyring = Keyring::of(Some(&secret())).unwrap();
            assert_eq!(Some(keyring.server.key), first, "{fault:?} at {request}");
            assert_eq!(requested_key(&secret()), None);
        }
    }
}

#[tokio::test]
async fn a_rejected_request_is_a_rejected_write() {
    let server = server();
    let connection = server.connect();
    // The first write stores the key.
    connection.inject(When::Write(2), Fault::Forbidden);
    let (writer, database) = (
        Writer::new(connection.client(), backlot_api::Shared::default()),
        database(NAME, json!({})),
    );
    for is_rejected in [false, true, false] {
        let result = writer
            .write(&database, &write(&server.get(NAMESPACE, NAME).unwrap()))
            .await;
        assert_eq!(
            WriteOutcome::of(&result).is_rejected(),
            is_rejected,
            "{result:?}"
        );
    }
}
