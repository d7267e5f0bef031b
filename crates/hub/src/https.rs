//! An HTTPS server whose certificates can be replaced at runtime.
//!
//! Invariant: the number of connections is bounded. When too many handshakes are pending, the
//! oldest is aborted. When too many connections are open, the address that has the most loses its
//! oldest, so one client cannot lock out the others.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

const MAX_HANDSHAKES: usize = 128;
const MAX_CONNECTIONS: usize = 1024;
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

/// The tasks that serve open connections, oldest first, with their clients' addresses.
#[derive(Default)]
struct Connections(Mutex<Vec<(IpAddr, JoinHandle<()>)>>);

impl Connections {
    fn add(&self, client: IpAddr, task: JoinHandle<()>) {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|(_, task)| !task.is_finished());
        open.push((client, task));
        if open.len() <= MAX_CONNECTIONS {
            return;
        }
        let mut counts = HashMap::<IpAddr, usize>::new();
        for (address, _) in &*open {
            *counts.entry(*address).or_default() += 1;
        }
        let most = counts.values().max();
        if let Some(oldest) = open
            .iter()
            .position(|(address, _)| counts.get(address) == most)
        {
            open.remove(oldest).1.abort();
        }
    }
}

pub(crate) async fn serve(listener: TcpListener, tls: watch::Receiver<Tls>, app: Router) {
    let connections = Arc::new(Connections::default());
    let mut handshakes = VecDeque::<JoinHandle<()>>::new();
    loop {
        let Ok((stream, client)) = listener.accept().await else {
            // Back off, because the process has probably run out of file descriptors.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        handshakes.retain(|it| !it.is_finished());
        if handshakes.len() >= MAX_HANDSHAKES
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
        }
        let tls = tls.borrow().clone();
        let app = app.clone();
        let connections = Arc::clone(&connections);
        handshakes.push_back(tokio::spawn(async move {
            if let Some(stream) = tls.accept(stream).await {
                connections.add(client.ip(), tokio::spawn(serve_http(stream, app)));
            }
        }));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_with_many_connections_displaces_only_its_own() {
        let connections = Connections::default();
        let open = |host: u8| {
            let task = tokio::spawn(std::future::pending());
            let handle = task.abort_handle();
            connections.add([10, 0, 0, host].into(), task);
            handle
        };
        let earlier = open(1);
        let flood: Vec<_> = (0..2 * MAX_CONNECTIONS).map(|_| open(2)).collect();
        let later = open(3);
        while !flood[MAX_CONNECTIONS + 1].is_finished() {
            tokio::task::yield_now().await;
        }
        assert!(!earlier.is_finished() && !later.is_finished());
        assert_eq!(connections.0.lock().unwrap().len(), MAX_CONNECTIONS);
    }
}
