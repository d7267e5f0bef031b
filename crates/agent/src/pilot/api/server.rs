//! The listening side: TCP, TLS 1.3, HTTP/1.1. Invariant: a client can hold a connection, but
//! neither a thread nor memory without bound; every step has a limit in time and size.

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
use crate::pilot::Pilot;
use crate::pilot::api::door::{Door, Place};
use crate::pilot::api::respond::Body;
use crate::pilot::api::routes;
use crate::pilot::api::tls::{self, Peer};

/// Connections at once of operators and members.
const TRUSTED: usize = 64;
/// Time for a handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Time for everything that a client without a certificate may ask.
const STRANGER: Duration = Duration::from_secs(10);
/// Time for the head of a request, also the first one.
const HEAD: Duration = Duration::from_mins(1);

/// Listens.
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

/// Serves the pilot's API.
pub async fn serve(listener: TcpListener, pilot: Rc<Pilot>) {
    let door = Door::default();
    let trusted = Rc::new(Semaphore::new(TRUSTED));
    loop {
        let Some((stream, address)) = accept(&listener).await else {
            continue;
        };
        tls::refresh(&pilot.identity);
        let (pilot, trusted) = (pilot.clone(), trusted.clone());
        door.enter(address, |place| welcome(pilot, stream, place, trusted));
    }
}

async fn welcome(pilot: Rc<Pilot>, stream: TcpStream, place: Place, trusted: Rc<Semaphore>) {
    let config = pilot.identity.borrow().config.clone();
    let Some((stream, peer)) = greet(stream, config.clone(), &pilot.member.cluster_uid).await
    else {
        return;
    };
    let stranger = peer == Peer::Nobody;
    let shown = stream.get_ref().1.peer_certificates();
    let shown = shown.and_then(|it| it.first().cloned());
    // A connection does not outlast the authority of its certificate.
    let is_known = || {
        let now = pilot.identity.borrow();
        Arc::ptr_eq(&now.config, &config) || shown.as_ref().is_none_or(|it| now.knows(it))
    };
    let answer = service_fn(|request: Request<Incoming>| {
        let (pilot, peer, is_known) = (pilot.clone(), peer.clone(), is_known());
        async move {
            if !is_known {
                return Err("its authority is trusted no more");
            }
            Ok::<Response<Body>, _>(routes::answer(pilot, peer, request).await)
        }
    });
    let served = connection()
        .keep_alive(!stranger)
        .serve_connection(TokioIo::new(stream), answer);
    if stranger {
        // Whoever cannot say who it is must not keep others out.
        let _ = tokio::time::timeout(STRANGER, served).await;
        return drop(place);
    }
    let _one = trusted.acquire().await;
    drop(place);
    let mut served = std::pin::pin!(served);
    // A watch never ends by itself; a backup that has begun may.
    while tokio::time::timeout(STRANGER, &mut served).await.is_err() {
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
        .header_read_timeout(HEAD)
        .max_buf_size(16 * 1024)
        .half_close(false);
    builder
}

/// The next connection, and where it comes from.
pub async fn accept(listener: &TcpListener) -> Option<(TcpStream, IpAddr)> {
    match listener.accept().await {
        Ok((stream, address)) => {
            let _ = stream.set_nodelay(true);
            Some((stream, address.ip()))
        }
        Err(error) => {
            log::event(
                Level::Warn,
                "a connection cannot be accepted",
                &[("error", &error)],
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
            None
        }
    }
}

/// The handshake; tells who is at the other end.
pub async fn greet(
    stream: TcpStream,
    config: Arc<rustls::ServerConfig>,
    cluster_uid: &str,
) -> Option<(tokio_rustls::server::TlsStream<TcpStream>, Peer)> {
    let stream = tokio::time::timeout(HANDSHAKE, TlsAcceptor::from(config).accept(stream))
        .await
        .ok()?
        .ok()?;
    let peer = tls::peer(stream.get_ref().1.peer_certificates(), cluster_uid);
    Some((stream, peer))
}
