//! A server with TLS whose certificates change while it runs.
//!
//! Invariant: connections are bounded, and those that never finish a handshake make room for new ones, the oldest first.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

const MOST_HANDSHAKES: usize = 128;
const MOST_CONNECTIONS: usize = 1024;
/// For a handshake, and for the head of each request.
const PATIENCE: Duration = Duration::from_secs(20);

/// Who is let in.
#[derive(Clone)]
pub(crate) struct Tls {
    pub config: Arc<ServerConfig>,
    /// Common names of which a client's certificate must have one; any will do when there are none.
    pub allowed_names: Vec<String>,
}

impl Tls {
    async fn accept(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        stream.set_nodelay(true).ok()?;
        let handshake = TlsAcceptor::from(Arc::clone(&self.config)).accept(stream);
        let stream = timeout(PATIENCE, handshake).await.ok()?.ok()?;
        (self.allowed_names.is_empty() || self.allowed_names.contains(&common_name(&stream)?))
            .then_some(stream)
    }
}

fn common_name(stream: &TlsStream<TcpStream>) -> Option<String> {
    let own = stream.get_ref().1.peer_certificates()?.first()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(own).ok()?;
    let name = certificate.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

pub(crate) async fn serve(listener: TcpListener, tls: watch::Receiver<Tls>, app: Router) {
    let places = Arc::new(Semaphore::new(MOST_CONNECTIONS));
    let mut handshakes = VecDeque::<JoinHandle<()>>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // No file is left to open.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        handshakes.retain(|it| !it.is_finished());
        if handshakes.len() >= MOST_HANDSHAKES
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
        }
        let tls = tls.borrow().clone();
        let app = app.clone();
        let places = Arc::clone(&places);
        handshakes.push_back(tokio::spawn(async move {
            if let Some(stream) = tls.accept(stream).await
                && let Ok(place) = places.try_acquire_owned()
            {
                tokio::spawn(async move {
                    converse(stream, app).await;
                    drop(place);
                });
            }
        }));
    }
}

async fn converse(stream: TlsStream<TcpStream>, app: Router) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(PATIENCE)
        .max_headers(512)
        .max_buf_size(64 << 10);
    let connection = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(app));
    if let Err(error) = connection.with_upgrades().await {
        tracing::debug!(%error, "connection ended");
    }
}
