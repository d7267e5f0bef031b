//! The metrics port. Serves agent and engine metrics to the one client certificate that the
//! operator's configuration pins (ADR 22).
//!
//! Invariant: this port shares no limits with the API, so flooding it cannot lock out the operator
//! or other members.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use backlot_standard::layout::{AGENT_PORT, METRICS_PORT};
use bytes::Bytes;
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONNECTION, HOST};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, PeerIncompatible, ServerConfig,
    SignatureScheme,
};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use crate::log::{self, Level};
use crate::runtime::Runtime;
use crate::runtime::api::limiter::{ConnectionLimiter, Slot};
use crate::runtime::api::respond::{Body, error, text};
use crate::runtime::api::server;

/// Maximum number of authenticated connections. One Prometheus server uses two.
const CONNECTIONS: usize = 16;
/// Timeout for the engine's response headers. Prometheus times out after ten seconds.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(9);
/// Delay before retrying a failed bind.
const RETRY_DELAY: Duration = Duration::from_mins(1);

fn monitor(runtime: &Runtime) -> Option<String> {
    runtime.state.borrow().view.as_ref()?.view.monitor.clone()
}

/// Runs the metrics endpoint. The port stays closed until the operator has configured the client
/// certificate that may scrape it.
pub async fn serve(runtime: Rc<Runtime>) {
    let mut changed = runtime.changed.subscribe();
    while monitor(&runtime).is_none() {
        if changed.changed().await.is_err() {
            return;
        }
    }
    let api = runtime.settings.listen;
    let address = SocketAddr::new(api.ip(), api.port().wrapping_add(METRICS_PORT - AGENT_PORT));
    let listener = loop {
        match server::listen(address) {
            Ok(listener) => break listener,
            Err(error) => log::event(
                Level::Warn,
                "the agent cannot serve the metrics endpoint",
                &[("error", &error)],
            ),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    };
    let (limiter, permits) = (
        ConnectionLimiter::default(),
        Rc::new(Semaphore::new(CONNECTIONS)),
    );
    loop {
        if let Some((stream, address)) = server::accept(&listener).await {
            let (runtime, permits) = (runtime.clone(), permits.clone());
            limiter.enter(address, |slot| async {
                let _ = handle_connection(runtime, stream, slot, permits).await;
            });
        }
    }
}

async fn handle_connection(
    runtime: Rc<Runtime>,
    stream: TcpStream,
    slot: Slot,
    permits: Rc<Semaphore>,
) -> Option<()> {
    let (known, own) = (monitor(&runtime)?, runtime.identity.borrow().config.clone());
    let provider = own.crypto_provider().clone();
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let pinned = Pinned {
        fingerprint: known.clone(),
        provider,
    };
    let config = builder
        .with_protocol_versions(&[&rustls::version::TLS13])
        .ok()?
        .with_client_cert_verifier(Arc::new(pinned))
        .with_cert_resolver(own.cert_resolver.clone());
    let (stream, _) =
        server::handshake(stream, Arc::new(config), &runtime.member.cluster_uid).await?;
    let _guard = permits.acquire().await;
    drop(slot);
    let answer = service_fn(|request: Request<Incoming>| {
        let (runtime, known) = (runtime.clone(), known.clone());
        async move { Ok::<_, Infallible>(answer(&runtime, &known, request.uri().path()).await) }
    });
    server::connection()
        .serve_connection(TokioIo::new(stream), answer)
        .await
        .ok()
}

async fn answer(runtime: &Runtime, known: &str, path: &str) -> Response<Either<Body, Incoming>> {
    let own = match path {
        _ if monitor(runtime).as_deref() != Some(known) => {
            let mut refusal = error(
                StatusCode::FORBIDDEN,
                "the client certificate was replaced; reconnect with the current metrics \
                 certificate",
            );
            refusal
                .headers_mut()
                .insert(CONNECTION, hyper::header::HeaderValue::from_static("close"));
            refusal
        }
        "/metrics" => text(StatusCode::OK, &runtime.metrics()),
        "/metrics/engine" => match tokio::time::timeout(ENGINE_TIMEOUT, engine(runtime)).await {
            Ok(Ok(Some(response))) => return response.map(Either::Right),
            Ok(Ok(None)) => text(StatusCode::OK, "# This engine exports no metrics."),
            Ok(Err(why)) => error(
                StatusCode::BAD_GATEWAY,
                &format!("cannot read the engine's metrics: {why}"),
            ),
            Err(_) => error(
                StatusCode::GATEWAY_TIMEOUT,
                "timed out reading the engine's metrics",
            ),
        },
        _ => error(StatusCode::NOT_FOUND, "path not found"),
    };
    own.map(Either::Left)
}

/// Streams the engine's metrics. No part of the client's request is forwarded, because exporters
/// often have features beyond reporting metrics.
async fn engine(runtime: &Runtime) -> io::Result<Option<Response<Incoming>>> {
    let manifest = runtime.image.as_ref().ok().map(|image| &image.manifest);
    let Some((port, path)) = manifest.and_then(|it| {
        let metrics = it.metrics.as_ref()?;
        Some((it.port(&metrics.port)?.port, &metrics.path))
    }) else {
        return Ok(None);
    };
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    tokio::task::spawn_local(connection);
    let request = Request::get(path)
        .header(HOST, "localhost")
        .header(ACCEPT, "text/plain; version=0.0.4");
    let request = request
        .body(Empty::<Bytes>::new())
        .map_err(io::Error::other)?;
    let (head, body) = sender
        .send_request(request)
        .await
        .map_err(io::Error::other)?
        .into_parts();
    // A redirect would send the monitor elsewhere.
    if head.status != StatusCode::OK {
        return Err(io::Error::other(head.status.to_string()));
    }
    let mut response = Response::new(body);
    *response.headers_mut() = text(StatusCode::OK, "").into_parts().0.headers;
    Ok(Some(response))
}

/// Accepts only the certificate with this fingerprint. Issuer and validity dates are ignored.
#[derive(Debug)]
struct Pinned {
    fingerprint: String,
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let digest = ring::digest::digest(&ring::digest::SHA256, own);
        let is_known = hex::encode(digest.as_ref()) == self.fingerprint;
        is_known
            .then(ClientCertVerified::assertion)
            .ok_or(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            own,
            signature,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
