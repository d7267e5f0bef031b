//! An HTTPS server whose certificates can be replaced at runtime.
//!
//! Invariant: the number of connections is bounded. Pending handshakes have their own limit, so
//! that they cannot displace established connections.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::connections::{Connections, Evict};

const MAX_HANDSHAKES: usize = 128;
pub(crate) const MAX_CONNECTIONS: usize = 1024;
/// Timeout for the TLS handshake and for reading the headers of each request.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// TLS configuration and client authentication of a port.
#[derive(Clone)]
pub(crate) struct Tls {
    pub config: Arc<ServerConfig>,
    /// Accepted common names of client certificates. An empty list accepts any name.
    pub allowed_names: Vec<String>,
}

impl Tls {
    async fn accept(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        stream.set_nodelay(true).ok()?;
        let handshake = TlsAcceptor::from(Arc::clone(&self.config)).accept(stream);
        let stream = timeout(READ_TIMEOUT, handshake).await.ok()?.ok()?;
        (self.allowed_names.is_empty() || self.allowed_names.contains(&common_name(&stream)?))
            .then_some(stream)
    }
}

fn common_name(stream: &TlsStream<TcpStream>) -> Option<String> {
    let leaf = stream.get_ref().1.peer_certificates()?.first()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(leaf).ok()?;
    let name = certificate.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

pub(crate) async fn serve(listener: TcpListener, tls: watch::Receiver<Tls>, app: Router) {
    let connections = Arc::new(Connections::new(MAX_CONNECTIONS, Evict::Oldest));
    let handshakes = Connections::new(MAX_HANDSHAKES, Evict::Oldest);
    loop {
        let Ok((stream, client)) = listener.accept().await else {
            // Back off, because the process has probably run out of file descriptors.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let tls = tls.borrow().clone();
        let app = app.clone();
        let connections = Arc::clone(&connections);
        handshakes.spawn(client.ip(), async move {
            if let Some(stream) = tls.accept(stream).await {
                connections.spawn(client.ip(), serve_http(stream, app));
            }
        });
    }
}

async fn serve_http(stream: TlsStream<TcpStream>, app: Router) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(READ_TIMEOUT)
        .max_headers(512)
        .max_buf_size(64 << 10);
    let connection = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(app));
    if let Err(error) = connection.with_upgrades().await {
        tracing::debug!(%error, "an HTTPS connection to the hub ended with an error");
    }
}
