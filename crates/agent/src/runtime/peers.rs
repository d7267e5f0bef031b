//! Sends messages to other members, over one mutual TLS connection per member.
//!
//! Invariants: a slow or dead member delays no other member. Messages that cannot be sent promptly
//! are dropped, because elections tolerate loss and late messages only waste time.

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
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;

use crate::runtime::Runtime;

/// HTTP path for election messages.
pub const PATH: &str = "/v1/election";
/// Minimum timeout for sending a message, including connection setup.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before falling back from a member's known addresses to its DNS name.
const DNS_DELAY: Duration = Duration::from_millis(300);
/// Capacity of the send queue for each member.
const QUEUE_CAPACITY: usize = 8;

/// An election message with its sender.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender.
    pub from: MemberId,
    /// The sender's current address, which may be newer than the address in the operator's
    /// configuration.
    pub address: Option<IpAddr>,
    /// The payload.
    pub message: Message,
}

/// A serialized message, and a guard that is held until the message is sent or dropped.
type Unsent = (Bytes, Rc<()>);

/// Connections to other members.
pub struct Peers {
    runtime: Rc<Runtime>,
    own: MemberId,
    links: BTreeMap<MemberId, mpsc::Sender<Unsent>>,
    addresses: Rc<RefCell<BTreeMap<MemberId, IpAddr>>>,
}

impl Peers {
    /// Creates an empty connection set for the member `own`.
    pub fn new(runtime: Rc<Runtime>, own: MemberId) -> Self {
        Self {
            runtime,
            own,
            links: BTreeMap::new(),
            addresses: Rc::default(),
        }
    }

    /// Records the address that a member has reported.
    pub fn record_address(&self, member: MemberId, address: Option<IpAddr>) {
        if let Some(address) = address {
            self.addresses.borrow_mut().insert(member, address);
        }
    }

    /// Drops the connections and addresses of unknown members.
    pub fn retain(&mut self, is_known: impl Fn(MemberId) -> bool) {
        self.links.retain(|member, _| is_known(*member));
        let mut addresses = self.addresses.borrow_mut();
        addresses.retain(|member, _| is_known(*member));
    }

    /// Queues a message, or drops it if the recipient's queue is full.
    pub fn send(&mut self, to: MemberId, message: Message) {
        let envelope = Envelope {
            from: self.own,
            address: self.runtime.member.address.parse().ok(),
            message,
        };
        let link = self.links.entry(to).or_insert_with(|| {
            let (link, messages) = mpsc::channel(QUEUE_CAPACITY);
            let link_of = Link {
                runtime: self.runtime.clone(),
                to,
                addresses: self.addresses.clone(),
            };
            tokio::task::spawn_local(link_of.deliver(messages));
            link
        });
        let bytes = serde_json::to_vec(&envelope).unwrap_or_default().into();
        let _ = link.try_send((bytes, self.runtime.unsent.clone()));
    }
}

/// The connection to one member.
struct Link {
    runtime: Rc<Runtime>,
    to: MemberId,
    addresses: Rc<RefCell<BTreeMap<MemberId, IpAddr>>>,
}

impl Link {
    async fn deliver(self, mut messages: mpsc::Receiver<Unsent>) {
        let mut connection = None;
        while let Some((message, _unsent)) = messages.recv().await {
            let post = self.post(&mut connection, message);
            let lease = self
                .runtime
                .state
                .borrow()
                .register
                .as_ref()
                .map_or(0, |it| it.lease);
            let limit = TIMEOUT.max(Duration::from_millis(lease / 4));
            if !matches!(tokio::time::timeout(limit, post).await, Ok(Ok(()))) {
                connection = None;
                // Messages queued during the failed attempt are stale.
                while messages.try_recv().is_ok() {}
            }
        }
    }

    /// Sends over the existing connection. Reconnects on failure, as the pod may have been
    /// replaced.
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
            let state = self.runtime.state.borrow();
            let mut known = state.electorate(&self.runtime.member.id).into_iter();
            known
                .find(|(id, _)| *id == self.to)
                .map(|(_, member)| member.clone())
        };
        let member = member.ok_or_else(|| {
            io::Error::other("cannot connect to the peer: the member is not listed in the operator's configuration")
        })?;
        let reported = self.addresses.borrow().get(&self.to).copied();
        connect(&self.runtime, &member, reported).await
    }
}

/// Whether the member's agent answers a GET request for `path` with success.
pub async fn confirms(runtime: &Runtime, member: &Member, path: &str) -> bool {
    fetch(runtime, member, path, 3 * TIMEOUT).await.is_some()
}

/// Returns the short response of the member's agent to a GET request for `path`, if it succeeds
/// within `limit`.
pub async fn fetch(
    runtime: &Runtime,
    member: &Member,
    path: &str,
    limit: Duration,
) -> Option<Bytes> {
    let ask = async {
        let request = Request::get(path)
            .header(hyper::header::HOST, "member")
            .body(Full::default())
            .ok()?;
        let mut connection = connect(runtime, member, None).await.ok()?;
        let response = connection.send_request(request).await.ok()?;
        let body = response
            .status()
            .is_success()
            .then(|| response.into_body())?;
        Some(Limited::new(body, 1024).collect().await.ok()?.to_bytes())
    };
    tokio::time::timeout(limit, ask).await.ok().flatten()
}

/// Connects to the first address that authenticates as the member: the one that it reported, the
/// one in the operator's configuration, or its DNS name.
async fn connect(
    runtime: &Runtime,
    member: &Member,
    reported: Option<IpAddr>,
) -> io::Result<SendRequest<Full<Bytes>>> {
    let addresses: BTreeSet<IpAddr> = reported.into_iter().chain(member.address.parse()).collect();
    let hosts = addresses
        .into_iter()
        .map(|it| (it.to_string(), Duration::ZERO));
    let attempts = hosts
        .chain([(member.name.clone(), DNS_DELAY)])
        .map(|(host, after)| Box::pin(connect_to(runtime, &member.id, host, after)));
    Ok(select_ok(attempts).await?.0)
}

async fn connect_to(
    runtime: &Runtime,
    id: &str,
    host: String,
    after: Duration,
) -> io::Result<SendRequest<Full<Bytes>>> {
    tokio::time::sleep(after).await;
    let stream = TcpStream::connect((host, runtime.settings.listen.port())).await?;
    stream.set_nodelay(true)?;
    let config = runtime.identity.borrow().client.clone();
    let name = names::member(id, &runtime.member.cluster_uid);
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    let stream = TlsConnector::from(config).connect(name, stream).await?;
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    tokio::task::spawn_local(connection);
    Ok(sender)
}

/// Sends one election message. Fails only if the connection is unusable. An older agent may reject
/// an unknown message type, which must not discard the messages queued behind it.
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
        Err(io::Error::other(
            "the receiving member rejected the leader election message",
        ))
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
