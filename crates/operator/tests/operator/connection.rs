//! Connections to agents, over real TLS.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use backlot_core::planning::build::SecretRequest;
use backlot_operator::agent_client::connection::{Identity, Peer};
use backlot_operator::security::pki;
use backlot_standard::layout::names;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Starts a fake agent that responds to a call with the connection's number, and to a watch with
/// two lines.
async fn agent() -> Peer {
    let order = SecretRequest {
        name: "orders-cluster".into(),
        cluster_uid: "u".into(),
        other_keys: false,
        inherited: BTreeMap::new(),
        is_new: true,
        members: vec!["orders-0".into()],
        labels: Value::Null,
        passwords: BTreeMap::new(),
    };
    let data = pki::fill(&order, &BTreeMap::new()).unwrap();
    let entry = |name: &str| data[name].as_slice();
    let chain = CertificateDer::pem_slice_iter(entry("orders-0.crt"));
    let chain = chain.collect::<Result<_, _>>().unwrap();
    let key = PrivateKeyDer::from_pem_slice(entry("orders-0.key")).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    tokio::spawn(async move {
        for number in 1.. {
            let (stream, _) = listener.accept().await.unwrap();
            let stream = acceptor.accept(stream).await.unwrap();
            let respond = move |request: Request<Incoming>| async move {
                let lines = if request.uri() == "/watch" {
                    "1\n2\n"
                } else {
                    ""
                };
                let text = if lines.is_empty() {
                    number.to_string()
                } else {
                    lines.to_owned()
                };
                Ok::<_, Infallible>(Response::new(text))
            };
            let service = service_fn(respond);
            let server = http1::Builder::new();
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    });
    let entries = data
        .iter()
        .map(|(key, value)| (key.clone(), ByteString(value.clone())));
    let secret = Secret {
        data: Some(entries.collect()),
        ..Secret::default()
    };
    let identity = Identity::of(&secret).unwrap();
    let name = names::member("orders-0", "u");
    Peer::new(address, name, identity)
}

#[tokio::test]
async fn calls_in_a_row_share_a_connection_and_a_watch_has_its_own() {
    let agent = agent().await;
    let call = async || {
        agent
            .call::<u32>(Method::GET, "/", vec![], 9)
            .await
            .unwrap()
    };
    assert_eq!([call().await, call().await], [1, 1]);
    let mut lines = vec![];
    let end = agent.watch("/watch", |line: u32| lines.push(line)).await;
    assert_eq!(lines, [1, 2], "{end}");
}
