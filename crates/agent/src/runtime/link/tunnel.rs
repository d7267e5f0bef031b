//! Proxies connections from the local engine to the peer cluster's engine: loopback listener → TLS
//! → link endpoint of any peer member → endpoint of the target member → engine.
//!
//! The tunnel has its own thread, so that bulk transfers cannot delay elections.
//!
//! Invariant: a connection is closed when the role, grant or key that admitted it is withdrawn.

use std::collections::BTreeMap;
use std::io::{self, Error};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use backlot_standard::layout::{AGENT_PORT, LINK_PORT, TUNNEL_PORT};
use backlot_standard::link::{FROM_PEER, LinkView, TO_LEADER};
use futures::future::{join_all, select_ok};
use rustls::pki_types::ServerName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::trust;
use crate::runtime::api::limiter::{ConnectionLimiter, Slot};
use crate::runtime::api::server;

/// Timeout for each step of connection setup.
const SETUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between connection attempts to the linked database's addresses (RFC 8305, §5).
const HEAD_START: Duration = Duration::from_millis(250);
/// Time after which TCP keepalive closes a connection to an unresponsive host.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum connections per direction, which bounds the memory that a peer can consume.
const CONNECTIONS: usize = 256;
/// The size of one TLS record.
const BUFFER_BYTES: usize = 16 << 10;

/// Routing and authentication settings of the tunnel.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Routes {
    pub(super) view: LinkView,
    /// The Ed25519 seed of the local database's private key for the replication link.
    pub(super) key: String,
    pub(super) cluster_uid: String,
    /// Numeric id of this member.
    pub(super) own: u32,
    pub(super) leader: Option<u32>,
    /// DNS name of each member of the local database, by numeric member ID.
    pub(super) members: BTreeMap<u32, String>,
}

/// The first message on a connection. The response is a rejection reason, or null on success.
#[derive(Serialize, Deserialize)]
struct Hello {
    /// UID of the database to connect to. Both linked databases use the same TLS key, so only this
    /// UID reveals a database connecting to itself.
    cluster: String,
    /// Numeric ID of the member to connect to. `None` selects the leader.
    member: Option<u32>,
    /// The engine port to connect to, as an index into the replication ports in the image's
    /// manifest.
    #[serde(default)]
    port: usize,
    /// Whether another member has forwarded the connection.
    forwarded: bool,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

struct Tunnel {
    routes: watch::Receiver<Routes>,
    /// Why the last connection did not reach the linked database.
    last_error: watch::Sender<Option<String>>,
    inward: Semaphore,
    outward: Semaphore,
    endpoint_port: u16,
    engine_ports: Vec<u16>,
}

/// Starts the tunnel's thread, which listens on ports at fixed offsets from the `api` port.
pub(super) fn start(
    api: SocketAddr,
    engine_ports: Vec<u16>,
    routes: watch::Receiver<Routes>,
    last_error: watch::Sender<Option<String>>,
) -> io::Result<()> {
    let [endpoint_port, tunnel_port] =
        [LINK_PORT, TUNNEL_PORT].map(|it| api.port().wrapping_add(it - AGENT_PORT));
    let endpoint = server::listen((api.ip(), endpoint_port).into())?.into_std()?;
    // One wildcard socket covers all loopback addresses. `accept_outbound` rejects remote clients.
    let local_listeners = (tunnel_port..=u16::MAX)
        .take(engine_ports.len())
        .map(|port| server::listen((Ipv4Addr::UNSPECIFIED, port).into())?.into_std())
        .collect::<io::Result<Vec<_>>>()?;
    let serve = move || -> io::Result<()> {
        let executor = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(16)
            .build()?;
        let tunnel = Rc::new(Tunnel {
            routes,
            last_error,
            inward: Semaphore::new(CONNECTIONS),
            outward: Semaphore::new(CONNECTIONS),
            endpoint_port,
            engine_ports,
        });
        tokio::task::LocalSet::new().block_on(&executor, async {
            let (endpoint, mut served) = (TcpListener::from_std(endpoint)?, vec![]);
            for (port, it) in local_listeners.into_iter().enumerate() {
                served.push(tunnel.accept_outbound(TcpListener::from_std(it)?, port));
            }
            tokio::join!(tunnel.accept_inbound(endpoint), join_all(served));
            Ok(())
        })
    };
    std::thread::Builder::new().spawn(serve).map(drop)
}

impl Tunnel {
    async fn accept_outbound(self: &Rc<Self>, listener: TcpListener, port: usize) {
        loop {
            if let Some((stream, _)) = server::accept(&listener)
                .await
                .filter(|(_, from)| from.is_loopback())
            {
                tokio::task::spawn_local(self.clone().send(stream, port));
            }
        }
    }

    async fn accept_inbound(self: &Rc<Self>, listener: TcpListener) {
        let limiter = ConnectionLimiter::behind_nat();
        loop {
            if let Some((stream, address)) = server::accept(&listener).await {
                let tunnel = self.clone();
                limiter.enter(address, |slot| async move {
                    drop(tunnel.receive(stream, slot).await);
                });
            }
        }
    }

    /// Proxies a connection from the local engine to the linked database.
    async fn send(self: Rc<Self>, engine: TcpStream, port: usize) -> Option<()> {
        let member = match engine.local_addr().ok()?.ip() {
            IpAddr::V4(TO_LEADER) => None,
            IpAddr::V4(to) if to.octets().starts_with(&[127, 1]) => Some(to.to_bits() & 0xffff),
            _ => return None,
        };
        let routes = Some(self.routes.borrow().clone()).filter(|it| it.view.link.dials())?;
        let one = self.outward.try_acquire();
        let hello = Hello {
            cluster: routes.view.peer.clone(),
            member,
            port,
            forwarded: false,
        };
        let peer = match one {
            Ok(_) => dial_any(&routes, &hello).await,
            Err(_) => Err(Error::other(format!(
                "all {CONNECTIONS} connections to the linked Database are in use"
            ))),
        };
        let last_error = peer.as_ref().err().map(Error::to_string);
        self.last_error
            .send_if_modified(|known| std::mem::replace(known, last_error) != *known);
        self.proxy(engine, peer.ok()?, &routes, |now| now.view.link.dials())
            .await;
        Some(())
    }

    /// Proxies a connection from the linked database to the target engine.
    async fn receive(&self, stream: TcpStream, slot: Slot) -> io::Result<()> {
        let routes = self.routes.borrow().clone();
        let (_, acceptor) = trust::tls_pair(&routes.key, &routes.view.trusted)?;
        let mut peer = timeout(SETUP_TIMEOUT, acceptor.accept(with_keepalive(stream)?)).await??;
        let _permit = self.inward.try_acquire().map_err(Error::other)?;
        drop(slot);
        let hello: Hello = timeout(SETUP_TIMEOUT, read(&mut peer)).await??;
        let engine = self.connect_to_target(&routes, &hello).await;
        timeout(
            SETUP_TIMEOUT,
            write(&mut peer, &engine.as_ref().err().map(Error::to_string)),
        )
        .await??;
        // A leader that steps down may still send its remaining data.
        let is_same_target = |now: &Routes| {
            hello.member.is_some() || now.leader.is_none() || now.leader == routes.leader
        };
        self.proxy(peer, engine?, &routes, |now| {
            now.view.link.serves && is_same_target(now)
        })
        .await;
        Ok(())
    }

    async fn connect_to_target(
        &self,
        routes: &Routes,
        hello: &Hello,
    ) -> io::Result<Box<dyn Stream>> {
        if hello.cluster != routes.cluster_uid {
            return Err(Error::other(
                "the replication link's address belongs to a different Database. Check spec.endpoint in the LinkGrant",
            ));
        }
        if !routes.view.link.serves {
            return Err(Error::other(
                "the linked Database is not allowed to send data: it must be the writer of the replication link and have a LinkGrant with spec.send set to true",
            ));
        }
        let target = hello.member.or(routes.leader);
        if target == Some(routes.own) {
            let port = self.engine_ports.get(hello.port).ok_or_else(|| {
                Error::other("the linked Database's image does not declare the requested port")
            })?;
            let socket = TcpSocket::new_v4()?;
            socket.bind((FROM_PEER, 0).into())?;
            let engine = socket.connect((Ipv4Addr::LOCALHOST, *port).into());
            return Ok(Box::new(with_keepalive(
                timeout(SETUP_TIMEOUT, engine).await??,
            )?));
        }
        let name = target
            .and_then(|it| routes.members.get(&it))
            .filter(|_| !hello.forwarded);
        let name = name.ok_or_else(|| {
            Error::other("cannot forward the replication connection: the requested member or leader of the linked Database was not found")
        })?;
        let onward = Hello {
            cluster: hello.cluster.clone(),
            forwarded: true,
            ..*hello
        };
        dial(routes, &format!("{name}:{}", self.endpoint_port), &onward).await
    }

    async fn proxy(
        &self,
        mut one: impl Stream,
        mut other: impl Stream,
        then: &Routes,
        holds: impl Fn(&Routes) -> bool,
    ) {
        let mut routes = self.routes.clone();
        // The middle key was current at setup. One key rotation must not abort an initial copy.
        let is_trusted = |now: &Routes| {
            then.view
                .trusted
                .get(1)
                .is_some_and(|it| now.view.trusted.contains(it))
        };
        tokio::select! {
            _ = tokio::io::copy_bidirectional_with_sizes(&mut one, &mut other, BUFFER_BYTES, BUFFER_BYTES) => {}
            _ = routes.wait_for(|now| !is_trusted(now) || !holds(now)) => {}
        }
    }
}

async fn dial_any(routes: &Routes, hello: &Hello) -> io::Result<Box<dyn Stream>> {
    if routes.view.addresses.is_empty() {
        return Err(Error::other(
            "the linked Database's replication endpoint has no address yet",
        ));
    }
    // Spread connections across the peer's endpoints.
    let mut addresses: Vec<_> = routes.view.addresses.iter().collect();
    let first = hello.member.unwrap_or_default() as usize % addresses.len();
    addresses.rotate_left(first);
    let tries = addresses.into_iter().zip(0..).map(|(address, turn)| {
        Box::pin(async move {
            sleep(HEAD_START * turn).await;
            dial(routes, address, hello).await
        })
    });
    Ok(select_ok(tries).await?.0)
}

async fn dial(routes: &Routes, address: &str, hello: &Hello) -> io::Result<Box<dyn Stream>> {
    let opened = async {
        let (connector, _) = trust::tls_pair(&routes.key, &routes.view.trusted)?;
        let stream = with_keepalive(TcpStream::connect(address).await?)?;
        let handshake = connector.connect(ServerName::from(TO_LEADER), stream).await;
        let mut stream = handshake.map_err(|_| {
            Error::other(
                "TLS handshake failed: the linked Database may not have received the current TLS key of the replication link yet",
            )
        })?;
        write(&mut stream, hello).await?;
        let refusal: Option<String> = read(&mut stream).await?;
        refusal.map_or(Ok(stream), |why| {
            Err(Error::other(why.chars().take(200).collect::<String>()))
        })
    };
    match timeout(SETUP_TIMEOUT, opened).await {
        Ok(Ok(stream)) => Ok(Box::new(stream)),
        Ok(Err(why)) => Err(Error::other(format!(
            "cannot connect to the linked Database's replication endpoint at {address}: {why}"
        ))),
        Err(_) => Err(Error::other(format!(
            "the linked Database's replication endpoint at {address} is not responding"
        ))),
    }
}

/// Enables TCP keepalive. Engines connect to this process, so they cannot detect a partition.
fn with_keepalive(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    let probes = TcpKeepalive::new()
        .with_time(KEEPALIVE_TIMEOUT / 2)
        .with_interval(KEEPALIVE_TIMEOUT / 10)
        .with_retries(5);
    SockRef::from(&stream).set_tcp_keepalive(&probes)?;
    // This timeout is longer, because it also runs while a slow reader's window is full.
    SockRef::from(&stream).set_tcp_user_timeout(Some(KEEPALIVE_TIMEOUT * 6))?;
    Ok(stream)
}

async fn write(to: &mut impl Stream, message: &impl Serialize) -> io::Result<()> {
    let text = serde_json::to_vec(message)?;
    let length = u16::try_from(text.len()).map_err(Error::other)?;
    to.write_all(&[&length.to_be_bytes()[..], &text].concat())
        .await?;
    to.flush().await
}

async fn read<T: DeserializeOwned>(from: &mut impl Stream) -> io::Result<T> {
    let mut text = vec![0; from.read_u16().await?.into()];
    from.read_exact(&mut text).await?;
    Ok(serde_json::from_slice(&text)?)
}

#[cfg(test)]
#[path = "tunnel_tests.rs"]
mod tests;
