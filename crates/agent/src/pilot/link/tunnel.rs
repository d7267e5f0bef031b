//! Carries connections of an engine to the peer's: entrance → TLS → any member's door → that of the wanted member → engine.
//! It has a thread of its own, so that a copy at full speed delays no election.
//!
//! Invariant: no connection outlasts the role, the grant or the key under which it was let through.

use std::collections::BTreeMap;
use std::io::{self, Error};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use backlot_standard::layout::{AGENT_PORT, DOOR_PORT, TUNNEL_PORT};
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
use crate::pilot::api::door::{Door, Place};
use crate::pilot::api::server;

/// Time for all that comes before the engine's first byte.
const OPENING: Duration = Duration::from_secs(5);
/// Head start of each of the peer's addresses before the next (RFC 8305, §5).
const HEAD_START: Duration = Duration::from_millis(250);
/// A connection whose other end is silent for so long is given up.
const SILENCE: Duration = Duration::from_secs(10);
/// Connections at once in each direction, which bounds the memory that a peer can take from the engine. In a stretch each member has some to each.
const CONNECTIONS: usize = 256;
/// A record of TLS.
const BUFFER_BYTES: usize = 16 << 10;

/// Where connections may go.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Routes {
    pub(super) view: LinkView,
    /// The seed of this end's key.
    pub(super) key: String,
    pub(super) cluster_uid: String,
    /// Numeric id of this member.
    pub(super) own: u32,
    pub(super) leader: Option<u32>,
    /// DNS names by numeric id.
    pub(super) members: BTreeMap<u32, String>,
}

/// The first message; the answer is why not, or null.
#[derive(Serialize, Deserialize)]
struct Hello {
    /// Whom it is for. Both ends have the same key, so an address may lead back.
    cluster: String,
    /// The leader when absent.
    member: Option<u32>,
    /// Index among the ports that the manifest names.
    #[serde(default)]
    port: usize,
    /// Whether another member has passed it on.
    forwarded: bool,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

struct Tunnel {
    routes: watch::Receiver<Routes>,
    /// Why the last connection did not reach the peer.
    trouble: watch::Sender<Option<String>>,
    inward: Semaphore,
    outward: Semaphore,
    door_port: u16,
    engine_ports: Vec<u16>,
}

/// Listens on the ports that follow that of the `api`, for ever.
pub(super) fn start(
    api: SocketAddr,
    engine_ports: Vec<u16>,
    routes: watch::Receiver<Routes>,
    trouble: watch::Sender<Option<String>>,
) -> io::Result<()> {
    let [door_port, tunnel_port] =
        [DOOR_PORT, TUNNEL_PORT].map(|it| api.port().wrapping_add(it - AGENT_PORT));
    let door = server::listen((api.ip(), door_port).into())?.into_std()?;
    // One socket for all addresses of the loopback network; `entrance` turns others away.
    let entrances = (tunnel_port..=u16::MAX)
        .take(engine_ports.len())
        .map(|port| server::listen((Ipv4Addr::UNSPECIFIED, port).into())?.into_std())
        .collect::<io::Result<Vec<_>>>()?;
    let serve = move || -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(16)
            .build()?;
        let tunnel = Rc::new(Tunnel {
            routes,
            trouble,
            inward: Semaphore::new(CONNECTIONS),
            outward: Semaphore::new(CONNECTIONS),
            door_port,
            engine_ports,
        });
        tokio::task::LocalSet::new().block_on(&runtime, async {
            let (door, mut served) = (TcpListener::from_std(door)?, vec![]);
            for (port, it) in entrances.into_iter().enumerate() {
                served.push(tunnel.entrance(TcpListener::from_std(it)?, port));
            }
            tokio::join!(tunnel.door(door), join_all(served));
            Ok(())
        })
    };
    std::thread::Builder::new().spawn(serve).map(drop)
}

impl Tunnel {
    async fn entrance(self: &Rc<Self>, listener: TcpListener, port: usize) {
        loop {
            if let Some((stream, _)) = server::accept(&listener)
                .await
                .filter(|(_, from)| from.is_loopback())
            {
                tokio::task::spawn_local(self.clone().send(stream, port));
            }
        }
    }

    async fn door(self: &Rc<Self>, listener: TcpListener) {
        let door = Door::behind_nat();
        loop {
            if let Some((stream, address)) = server::accept(&listener).await {
                let tunnel = self.clone();
                door.enter(address, |place| async move {
                    drop(tunnel.receive(stream, place).await);
                });
            }
        }
    }

    /// Carries a connection of this member's engine to the peer.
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
                "all {CONNECTIONS} connections to the peer are in use"
            ))),
        };
        let trouble = peer.as_ref().err().map(Error::to_string);
        self.trouble
            .send_if_modified(|known| std::mem::replace(known, trouble) != *known);
        self.carry(engine, peer.ok()?, &routes, |now| now.view.link.dials())
            .await;
        Some(())
    }

    /// Carries a connection of the peer to the engine that it is for.
    async fn receive(&self, stream: TcpStream, place: Place) -> io::Result<()> {
        let routes = self.routes.borrow().clone();
        let (_, acceptor) = trust::ends(&routes.key, &routes.view.trusted)?;
        let mut peer = timeout(OPENING, acceptor.accept(watched(stream)?)).await??;
        let _one = self.inward.try_acquire().map_err(Error::other)?;
        drop(place);
        let hello: Hello = timeout(OPENING, read(&mut peer)).await??;
        let engine = self.reach(&routes, &hello).await;
        timeout(
            OPENING,
            write(&mut peer, &engine.as_ref().err().map(Error::to_string)),
        )
        .await??;
        // A leader that steps down still sends what it has.
        let is_still_it = |now: &Routes| {
            hello.member.is_some() || now.leader.is_none() || now.leader == routes.leader
        };
        self.carry(peer, engine?, &routes, |now| {
            now.view.link.serves && is_still_it(now)
        })
        .await;
        Ok(())
    }

    async fn reach(&self, routes: &Routes, hello: &Hello) -> io::Result<Box<dyn Stream>> {
        if hello.cluster != routes.cluster_uid {
            return Err(Error::other("this is another Database"));
        }
        if !routes.view.link.serves {
            return Err(Error::other(
                "it sends no data: it is not the writer, or has no grant",
            ));
        }
        let wanted = hello.member.or(routes.leader);
        if wanted == Some(routes.own) {
            let port = self
                .engine_ports
                .get(hello.port)
                .ok_or_else(|| Error::other("its image has no such port"))?;
            let socket = TcpSocket::new_v4()?;
            socket.bind((FROM_PEER, 0).into())?;
            let engine = socket.connect((Ipv4Addr::LOCALHOST, *port).into());
            return Ok(Box::new(watched(timeout(OPENING, engine).await??)?));
        }
        let name = wanted
            .and_then(|it| routes.members.get(&it))
            .filter(|_| !hello.forwarded);
        let name = name.ok_or_else(|| Error::other("it has no leader now, or no such member"))?;
        let onward = Hello {
            cluster: hello.cluster.clone(),
            forwarded: true,
            ..*hello
        };
        dial(routes, &format!("{name}:{}", self.door_port), &onward).await
    }

    async fn carry(
        &self,
        mut one: impl Stream,
        mut other: impl Stream,
        then: &Routes,
        holds: impl Fn(&Routes) -> bool,
    ) {
        let mut routes = self.routes.clone();
        // The middle one was in use. A first copy is not cut short by the mere turn of a period.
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
        return Err(Error::other("the peer's door has no address yet"));
    }
    // Not all through one door.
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
        let (connector, _) = trust::ends(&routes.key, &routes.view.trusted)?;
        let stream = watched(TcpStream::connect(address).await?)?;
        let greeted = connector.connect(ServerName::from(TO_LEADER), stream).await;
        let mut stream = greeted.map_err(|_| Error::other("it has not this link's present key"))?;
        write(&mut stream, hello).await?;
        let refusal: Option<String> = read(&mut stream).await?;
        refusal.map_or(Ok(stream), |why| {
            Err(Error::other(why.chars().take(200).collect::<String>()))
        })
    };
    match timeout(OPENING, opened).await {
        Ok(Ok(stream)) => Ok(Box::new(stream)),
        Ok(Err(why)) => Err(Error::other(format!("the door at {address}: {why}"))),
        Err(_) => Err(Error::other(format!(
            "the door at {address} does not answer"
        ))),
    }
}

/// Engines cannot notice a cut themselves: their own connection is to this process.
fn watched(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    let probes = TcpKeepalive::new()
        .with_time(SILENCE / 2)
        .with_interval(SILENCE / 10)
        .with_retries(5);
    SockRef::from(&stream).set_tcp_keepalive(&probes)?;
    // Longer, as it also runs while a slow reader has no room.
    SockRef::from(&stream).set_tcp_user_timeout(Some(SILENCE * 6))?;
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
