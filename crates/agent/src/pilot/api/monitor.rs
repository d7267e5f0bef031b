//! The port of metrics: the agent's and the engine's, for the one client certificate that the view names (ADR 22).
//!
//! Invariant: it shares no limit with the API, so that whoever floods it keeps neither operator nor members out.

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
use crate::pilot::Pilot;
use crate::pilot::api::door::{Door, Place};
use crate::pilot::api::respond::{Body, error, text};
use crate::pilot::api::server;

/// Connections at once. A Prometheus has two.
const CONNECTIONS: usize = 16;
/// Time for the engine to begin its answer; Prometheus gives up after ten seconds.
const ENGINE: Duration = Duration::from_secs(9);
/// Pause after a port that was not free.
const AGAIN: Duration = Duration::from_mins(1);

fn monitor(pilot: &Pilot) -> Option<String> {
    pilot.state.borrow().view.as_ref()?.view.monitor.clone()
}

/// Listens from the first view on that names a monitor.
pub async fn serve(pilot: Rc<Pilot>) {
    let mut changed = pilot.changed.subscribe();
    while monitor(&pilot).is_none() {
        if changed.changed().await.is_err() {
            return;
        }
    }
    let api = pilot.settings.listen;
    let address = SocketAddr::new(api.ip(), api.port().wrapping_add(METRICS_PORT - AGENT_PORT));
    let listener = loop {
        match server::listen(address) {
            Ok(listener) => break listener,
            Err(error) => log::event(
                Level::Warn,
                "metrics cannot be served",
                &[("error", &error)],
            ),
        }
        tokio::time::sleep(AGAIN).await;
    };
    let (door, room) = (Door::default(), Rc::new(Semaphore::new(CONNECTIONS)));
    loop {
        if let Some((stream, address)) = server::accept(&listener).await {
            let (pilot, room) = (pilot.clone(), room.clone());
            door.enter(address, |place| async {
                let _ = welcome(pilot, stream, place, room).await;
            });
        }
    }
}

async fn welcome(
    pilot: Rc<Pilot>,
    stream: TcpStream,
    place: Place,
    room: Rc<Semaphore>,
) -> Option<()> {
    let (known, own) = (monitor(&pilot)?, pilot.identity.borrow().config.clone());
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
    let (stream, _) = server::greet(stream, Arc::new(config), &pilot.member.cluster_uid).await?;
    let _one = room.acquire().await;
    drop(place);
    let answer = service_fn(|request: Request<Incoming>| {
        let (pilot, known) = (pilot.clone(), known.clone());
        async move { Ok::<_, Infallible>(answer(&pilot, &known, request.uri().path()).await) }
    });
    server::connection()
        .serve_connection(TokioIo::new(stream), answer)
        .await
        .ok()
}

async fn answer(pilot: &Pilot, known: &str, path: &str) -> Response<Either<Body, Incoming>> {
    let own = match path {
        _ if monitor(pilot).as_deref() != Some(known) => {
            let mut refusal = error(StatusCode::FORBIDDEN, "this certificate was replaced");
            refusal
                .headers_mut()
                .insert(CONNECTION, hyper::header::HeaderValue::from_static("close"));
            refusal
        }
        "/metrics" => text(StatusCode::OK, &pilot.metrics()),
        "/metrics/engine" => match tokio::time::timeout(ENGINE, engine(pilot)).await {
            Ok(Ok(Some(response))) => return response.map(Either::Right),
            Ok(Ok(None)) => text(StatusCode::OK, "# This engine has none."),
            Ok(Err(why)) => error(
                StatusCode::BAD_GATEWAY,
                &format!("the engine's metrics: {why}"),
            ),
            Err(_) => error(
                StatusCode::GATEWAY_TIMEOUT,
                "the engine's metrics come too late",
            ),
        },
        _ => error(StatusCode::NOT_FOUND, "there is nothing at this path"),
    };
    own.map(Either::Left)
}

/// The engine's answer, as it comes. Nothing of the request is passed on: exporters do more than to tell numbers.
async fn engine(pilot: &Pilot) -> io::Result<Option<Response<Incoming>>> {
    let manifest = pilot.image.as_ref().ok().map(|image| &image.manifest);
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

/// Takes one certificate, from who proves to have its key. Nobody signs it, and its dates mean nothing.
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
        let is_known = crate::hex::encode(digest.as_ref()) == self.fingerprint;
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
