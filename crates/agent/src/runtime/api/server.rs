//! The API server: TCP, TLS 1.3 and HTTP/1.1.
//!
//! Invariant: every step has a time and size limit, so a client cannot occupy a thread or unbounded
//! memory.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use crate::log::{self, Level};
use crate::runtime::Runtime;
use crate::runtime::api::limiter::{ConnectionLimiter, Slot};
use crate::runtime::api::respond::Body;
use crate::runtime::api::routes;
use crate::runtime::api::tls::{self, Peer};

/// Maximum number of connections of one authenticated client.
const MAX_CONNECTIONS_PER_PEER: usize = 64;
/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum lifetime of an unauthenticated connection after its handshake.
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the headers of each request, including the first.
const HEADER_TIMEOUT: Duration = Duration::from_mins(1);

/// Listens on `address`, or on IPv4 if the kernel lacks IPv6.
///
/// # Errors
///
/// Fails if the socket cannot be created or bound.
pub fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    match bind(address) {
        // A kernel without IPv6.
        Err(error) if error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT) => bind(
            SocketAddr::from((std::net::Ipv4Addr::UNSPECIFIED, address.port())),
        ),
        other => other,
    }
}

fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv6() {
        TcpSocket::new_v6()
    } else {
        TcpSocket::new_v4()
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(64)
}

/// Connection permits by client identity, so that a compromised member cannot lock out the operator
/// or other members.
#[derive(Default)]
struct PeerPermits(RefCell<HashMap<Peer, Rc<Semaphore>>>);

impl PeerPermits {
    fn of(&self, peer: &Peer) -> Rc<Semaphore> {
        let mut by_peer = self.0.borrow_mut();
        by_peer.retain(|_, permits| Rc::strong_count(permits) > 1);
        let new = || Rc::new(Semaphore::new(MAX_CONNECTIONS_PER_PEER));
        by_peer.entry(peer.clone()).or_insert_with(new).clone()
    }
}

/// Serves the runtime's API.
pub async fn serve(listener: TcpListener, runtime: Rc<Runtime>) {
    let limiter = ConnectionLimiter::default();
    let permits = Rc::new(PeerPermits::default());
    loop {
        let Some((stream, address)) = accept(&listener).await else {
            continue;
        };
        tls::refresh(&runtime.identity);
        let (runtime, permits) = (runtime.clone(), permits.clone());
        limiter.enter(address, |slot| {
            handle_connection(runtime, stream, slot, permits)
        });
    }
}

async fn handle_connection(
    runtime: Rc<Runtime>,
    stream: TcpStream,
    slot: Slot,
    permits: Rc<PeerPermits>,
) {
    let config = runtime.identity.borrow().config.clone();
    let Some((stream, peer)) = handshake(stream, config.clone(), &runtime.member.cluster_uid).await
    else {
        return;
    };
    let is_anonymous = peer == Peer::Anonymous;
    let presented = stream.get_ref().1.peer_certificates();
    let presented = presented.and_then(|it| it.first().cloned());
    // Close the connection once the CA of its client certificate is no longer trusted.
    let is_known = || {
        let now = runtime.identity.borrow();
        Arc::ptr_eq(&now.config, &config) || presented.as_ref().is_none_or(|it| now.trusts(it))
    };
    let answer = service_fn(|request: Request<Incoming>| {
        let (runtime, peer, is_known) = (runtime.clone(), peer.clone(), is_known());
        async move {
            if !is_known {
                return Err("closing the connection: the client's CA is no longer trusted");
            }
            Ok::<Response<Body>, _>(routes::answer(runtime, peer, request).await)
        }
    });
    let served = connection()
        .keep_alive(!is_anonymous)
        .serve_connection(TokioIo::new(stream), answer);
    if is_anonymous {
        // Unauthenticated clients stay evictable, so that they cannot lock out others.
        let _ = tokio::time::timeout(ANONYMOUS_TIMEOUT, served).await;
        return drop(slot);
    }
    let permits = permits.of(&peer);
    let _permit = permits.acquire().await;
    drop(slot);
    let mut served = std::pin::pin!(served);
    // Recheck the CA periodically, because a watch never ends. A running backup may finish.
    while tokio::time::timeout(ANONYMOUS_TIMEOUT, &mut served)
        .await
        .is_err()
    {
        if peer != Peer::Mover && !is_known() {
            return;
        }
    }
}

/// Settings of an HTTP connection.
pub fn connection() -> hyper::server::conn::http1::Builder {
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(16 * 1024)
        .half_close(false);
    builder
}

/// Accepts a connection and returns it with its source address. Errors are logged.
pub async fn accept(listener: &TcpListener) -> Option<(TcpStream, IpAddr)> {
    match listener.accept().await {
        Ok((stream, address)) => {
            let _ = stream.set_nodelay(true);
            Some((stream, address.ip()))
        }
        Err(error) => {
            log::event(
                Level::Warn,
                "the agent cannot accept an incoming connection",
                &[("error", &error)],
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
            None
        }
    }
}

/// Performs the TLS handshake and identifies the client.
pub async fn handshake(
    stream: TcpStream,
    config: Arc<rustls::ServerConfig>,
    cluster_uid: &str,
) -> Option<(tokio_rustls::server::TlsStream<TcpStream>, Peer)> {
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream))
        .await
        .ok()?
        .ok()?;
    let peer = tls::peer(stream.get_ref().1.peer_certificates(), cluster_uid);
    Some((stream, peer))
}
