//! Messages to other members: one connection each, over the agents' mutual TLS.
//!
//! Invariants: a slow or dead member delays no other; what cannot be sent soon is not sent at all,
//! because elections expect lost messages but late ones only cost time.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use backlot_election::{MemberId, Message};
use backlot_standard::layout::names;
use backlot_standard::request::Member;
use bytes::Bytes;
use futures::future::select_ok;
use http_body_util::Full;
use hyper::client::conn::http1::SendRequest;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;

use crate::pilot::Pilot;

/// Where members take messages.
pub const PATH: &str = "/v1/election";
/// Minimum time for a message, with its connection if there is none.
const PATIENCE: Duration = Duration::from_secs(1);
/// After what time a member's name is looked up, if no known address leads to it.
const LOOK_UP: Duration = Duration::from_millis(300);
/// Messages to one member that wait.
const WAITING: usize = 8;

/// A message on its way.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Letter {
    /// Who sends it.
    pub from: MemberId,
    /// Where the sender can be reached: it knows a new address before everybody else.
    pub address: Option<IpAddr>,
    /// What it says.
    pub message: Message,
}

/// A message, and what is held until it is sent or given up.
type Unsent = (Bytes, Rc<()>);

/// The ways to other members.
pub struct Peers {
    pilot: Rc<Pilot>,
    own: MemberId,
    links: BTreeMap<MemberId, mpsc::Sender<Unsent>>,
    addresses: Rc<RefCell<BTreeMap<MemberId, IpAddr>>>,
}

impl Peers {
    /// Ways from the member `own`.
    pub fn new(pilot: Rc<Pilot>, own: MemberId) -> Self {
        Self {
            pilot,
            own,
            links: BTreeMap::new(),
            addresses: Rc::default(),
        }
    }

    /// Notes from where a member spoke.
    pub fn note_address(&self, member: MemberId, address: Option<IpAddr>) {
        if let Some(address) = address {
            self.addresses.borrow_mut().insert(member, address);
        }
    }

    /// Forgets all members but these.
    pub fn retain(&mut self, is_known: impl Fn(MemberId) -> bool) {
        self.links.retain(|member, _| is_known(*member));
        let mut addresses = self.addresses.borrow_mut();
        addresses.retain(|member, _| is_known(*member));
    }

    /// Sends a message, if that is possible soon.
    pub fn send(&mut self, to: MemberId, message: Message) {
        let letter = Letter {
            from: self.own,
            address: self.pilot.member.address.parse().ok(),
            message,
        };
        let link = self.links.entry(to).or_insert_with(|| {
            let (link, messages) = mpsc::channel(WAITING);
            let link_of = Link {
                pilot: self.pilot.clone(),
                to,
                addresses: self.addresses.clone(),
            };
            tokio::task::spawn_local(link_of.deliver(messages));
            link
        });
        let bytes = serde_json::to_vec(&letter).unwrap_or_default().into();
        let _ = link.try_send((bytes, self.pilot.unsent.clone()));
    }
}

/// The way to one member.
struct Link {
    pilot: Rc<Pilot>,
    to: MemberId,
    addresses: Rc<RefCell<BTreeMap<MemberId, IpAddr>>>,
}

impl Link {
    async fn deliver(self, mut messages: mpsc::Receiver<Unsent>) {
        let mut connection = None;
        while let Some((message, _unsent)) = messages.recv().await {
            let post = self.post(&mut connection, message);
            let lease = self
                .pilot
                .state
                .borrow()
                .register
                .as_ref()
                .map_or(0, |it| it.lease);
            let limit = PATIENCE.max(Duration::from_millis(lease / 4));
            if !matches!(tokio::time::timeout(limit, post).await, Ok(Ok(()))) {
                connection = None;
                // What waited meanwhile is old.
                while messages.try_recv().is_ok() {}
            }
        }
    }

    /// Sends over the connection that there is. That may be one to a member's earlier pod: then over a new one.
    async fn post(
        &self,
        connection: &mut Option<SendRequest<Full<Bytes>>>,
        message: Bytes,
    ) -> io::Result<()> {
        if let Some(open) = connection
            && post_over(open, message.clone()).await.is_ok()
        {
            return Ok(());
        }
        post_over(connection.insert(self.connect().await?), message).await
    }

    async fn connect(&self) -> io::Result<SendRequest<Full<Bytes>>> {
        let member = {
            let state = self.pilot.state.borrow();
            let mut known = state.electorate(&self.pilot.member.id).into_iter();
            known
                .find(|(id, _)| *id == self.to)
                .map(|(_, member)| member.clone())
        };
        let member = member.ok_or_else(|| io::Error::other("the view does not know the member"))?;
        let reported = self.addresses.borrow().get(&self.to).copied();
        connect(&self.pilot, &member, reported).await
    }
}

/// Whether the member's agent answers a GET request for `path` with success.
pub async fn confirms(pilot: &Pilot, member: &Member, path: &str) -> bool {
    let ask = async {
        let request = Request::get(path)
            .header(hyper::header::HOST, "member")
            .body(Full::default())
            .ok()?;
        let mut connection = connect(pilot, member, None).await.ok()?;
        connection.send_request(request).await.ok()
    };
    let answer = tokio::time::timeout(3 * PATIENCE, ask).await;
    matches!(answer, Ok(Some(answer)) if answer.status().is_success())
}

/// Connects to the first address that authenticates as the member: the one that it reported, the one in the view, or
/// its DNS name.
async fn connect(
    pilot: &Pilot,
    member: &Member,
    reported: Option<IpAddr>,
) -> io::Result<SendRequest<Full<Bytes>>> {
    let addresses: BTreeSet<IpAddr> = reported.into_iter().chain(member.address.parse()).collect();
    let hosts = addresses
        .into_iter()
        .map(|it| (it.to_string(), Duration::ZERO));
    let attempts = hosts
        .chain([(member.name.clone(), LOOK_UP)])
        .map(|(host, after)| Box::pin(connect_to(pilot, &member.id, host, after)));
    Ok(select_ok(attempts).await?.0)
}

async fn connect_to(
    pilot: &Pilot,
    id: &str,
    host: String,
    after: Duration,
) -> io::Result<SendRequest<Full<Bytes>>> {
    tokio::time::sleep(after).await;
    let stream = TcpStream::connect((host, pilot.settings.listen.port())).await?;
    stream.set_nodelay(true)?;
    let config = pilot.identity.borrow().client.clone();
    let name = names::member(id, &pilot.member.cluster_uid);
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    let stream = TlsConnector::from(config).connect(name, stream).await?;
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    tokio::task::spawn_local(connection);
    Ok(sender)
}

/// Fails if the connection is unusable. An older agent rejects message types that it does not know; that loses only
/// this message, and must not discard the ones queued behind it.
async fn post_over(connection: &mut SendRequest<Full<Bytes>>, message: Bytes) -> io::Result<()> {
    let request = Request::post(PATH)
        .header(hyper::header::HOST, "member")
        .body(Full::new(message))
        .map_err(io::Error::other)?;
    connection.ready().await.map_err(io::Error::other)?;
    let answer = connection.send_request(request).await;
    let status = answer.map_err(io::Error::other)?.status();
    if status.is_success() || status.is_client_error() && status != StatusCode::FORBIDDEN {
        Ok(())
    } else {
        Err(io::Error::other("the member does not take the message"))
    }
}

#[cfg(test)]
mod tests {
    use hyper::{Response, client, server, service::service_fn};

    use super::*;

    #[tokio::test]
    async fn a_rejected_message_is_not_a_connection_failure() {
        for (status, is_usable) in [(400_u16, true), (403, false)] {
            let (near, far) = tokio::io::duplex(1024);
            let reject = service_fn(move |_| async move {
                Response::builder()
                    .status(status)
                    .body(Full::<Bytes>::default())
            });
            tokio::spawn(
                server::conn::http1::Builder::new().serve_connection(TokioIo::new(far), reject),
            );
            let (mut sender, connection) = client::conn::http1::handshake(TokioIo::new(near))
                .await
                .unwrap();
            tokio::spawn(connection);
            assert_eq!(
                post_over(&mut sender, Bytes::new()).await.is_ok(),
                is_usable
            );
        }
    }
}
