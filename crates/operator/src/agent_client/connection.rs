//! A connection to one agent: HTTP/1.1 over mutual TLS 1.3. Who answers is decided by the name in
//! its certificate, never by the address. Every call has a deadline; a call that fails changes
//! nothing here.
//!
//! A node that loses power says nothing: the kernel asks silent peers whether they live, so that a
//! watch breaks [`PEER_SILENCE`] after the last sign of life, without a byte of ours.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Secret;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;

use crate::security::pki;

/// Deadline of a connection's TCP handshake, and again of its TLS handshake.
const CONNECT: Duration = Duration::from_secs(3);
/// TLS handshakes at the same time. All of a new process's at once would take longer than each of them
/// has, fail together, and begin again.
static HANDSHAKES: Semaphore = Semaphore::const_new(256);
/// Deadline of a call.
const CALL: Duration = Duration::from_secs(10);
/// Time for which the connection of a call is kept for others: what members are told comes in bursts.
const KEPT: Duration = Duration::from_secs(5);
/// Longest answer of a member and longest line of its watch that are read, in bytes: a report is a few
/// KiB, and as values it takes sixteen times the memory of its text.
pub const LONGEST_REPORT: usize = 256 << 10;
/// Longest answer with a manifest, which may have 1 MiB of YAML.
pub const LONGEST_MANIFEST: usize = 4 << 20;
/// What is read of a watch at once, in bytes.
const WATCH_BUFFER: usize = 1 << 10;
/// Time after which a peer whose kernel does not answer counts as gone. This is how soon the death
/// of a node is noticed.
pub const PEER_SILENCE: Duration = Duration::from_secs(6);
/// Silence of an agent whose kernel answers, after which its watch is given up; agents send a line a
/// minute.
const WATCH_SILENCE: Duration = Duration::from_secs(90);

/// Why a call failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The agent cannot be reached.
    #[error("cannot connect to {address}: {why}")]
    Connect {
        /// Address and port.
        address: String,
        /// Why.
        why: String,
    },
    /// The call broke off or took too long: whether it was carried out is unknown.
    #[error("no answer to {path}: {why}")]
    Lost {
        /// Path of the call.
        path: String,
        /// Why.
        why: String,
    },
    /// The answer takes longer than anybody waits for it; it is there later.
    #[error("it has not answered yet")]
    Late,
    /// The agent refused.
    #[error("{path} refused ({status}): {message}")]
    Refused {
        /// Path of the call.
        path: String,
        /// HTTP status.
        status: u16,
        /// What the agent says.
        message: String,
        /// The highest epoch of an operator that it has seen, when that is why.
        seen_epoch: Option<u64>,
    },
}

impl CallError {
    /// The highest epoch that the agent has seen, when it refused because of that; else 0.
    pub fn seen_epoch(&self) -> u64 {
        match self {
            Self::Refused { seen_epoch, .. } => seen_epoch.unwrap_or(0),
            Self::Connect { .. } | Self::Lost { .. } | Self::Late => 0,
        }
    }

    /// The agent's own words, when it refused and will refuse again: 503 is an agent that is being
    /// replaced.
    pub fn refusal(self) -> Option<String> {
        match self {
            Self::Refused { status: 503, .. }
            | Self::Connect { .. }
            | Self::Lost { .. }
            | Self::Late => None,
            Self::Refused { message, .. } => Some(message),
        }
    }
}

/// What an agent says when it refuses.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Refusal {
    error: Option<String>,
    seen_epoch: Option<u64>,
}

/// TLS identity towards the agents of one cluster.
#[derive(Clone, Debug)]
pub struct Identity {
    config: Arc<rustls::ClientConfig>,
}

impl Identity {
    /// The operator's identity in a cluster's Secret.
    pub fn of(secret: &Secret) -> Result<Self, String> {
        let entry = |key: &str| {
            let data = secret.data.as_ref().and_then(|data| data.get(key));
            data.map(|value| value.0.as_slice())
                .ok_or_else(|| format!("entry {key} is missing"))
        };
        Self::new(
            entry(pki::CA_CERTIFICATE)?,
            entry(pki::OPERATOR_CERTIFICATE)?,
            entry(pki::OPERATOR_KEY)?,
            secret.metadata.namespace.as_deref(),
        )
    }

    /// Makes an identity from PEM: CA, own certificate, own key. It reaches only agents in `namespace`.
    fn new(
        ca: &[u8],
        certificate: &[u8],
        key: &[u8],
        namespace: Option<&str>,
    ) -> Result<Self, String> {
        let mut roots = rustls::RootCertStore::empty();
        for ca in CertificateDer::pem_slice_iter(ca) {
            roots
                .add(ca.map_err(|error| error.to_string())?)
                .map_err(|error| error.to_string())?;
        }
        let chain: Vec<_> = CertificateDer::pem_slice_iter(certificate)
            .collect::<Result<_, _>>()
            .map_err(|error| error.to_string())?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| error.to_string())?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(|error| error.to_string())?;
        // What it would remember of each member takes more memory than the member's watch.
        config.resumption = rustls::client::Resumption::disabled();
        config
            .alpn_protocols
            .extend(namespace.map(backlot_standard::layout::agent_protocol));
        Ok(Self {
            config: Arc::new(config),
        })
    }
}

/// Where an agent is and who it must be.
#[derive(Clone, Debug)]
pub struct Peer {
    /// `address:port`, bracketed for IPv6.
    pub address: String,
    /// Name that its certificate must carry.
    pub name: String,
    identity: Identity,
    /// The connection of the last call, which the next one uses again.
    kept: Arc<Mutex<Option<Sender>>>,
}

type Sender = http1::SendRequest<Full<Bytes>>;

/// Has the kernel end the connection after [`PEER_SILENCE`]: two questions go unanswered, or what
/// was sent is not acknowledged.
fn notice_silence(stream: &TcpStream) -> std::io::Result<()> {
    let pause = PEER_SILENCE / 3;
    let keepalive = TcpKeepalive::new().with_time(pause).with_interval(pause);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive.with_retries(2))?;
    socket.set_tcp_user_timeout(Some(PEER_SILENCE))
}

impl Peer {
    /// A peer that nobody has called yet.
    pub fn new(address: String, name: String, identity: Identity) -> Self {
        Self {
            address,
            name,
            identity,
            kept: Arc::default(),
        }
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> CallError {
        CallError::Connect {
            address: self.address.clone(),
            why: why.to_string(),
        }
    }

    async fn connect(&self) -> Result<TlsStream<TcpStream>, CallError> {
        let name = ServerName::try_from(self.name.clone()).map_err(|error| self.failed(&error))?;
        let stream = self.within_deadline(TcpStream::connect(&self.address));
        let stream = stream.await?;
        let ready = stream
            .set_nodelay(true)
            .and_then(|()| notice_silence(&stream));
        ready.map_err(|error| self.failed(&error))?;
        let _turn = HANDSHAKES.acquire().await;
        let connector = tokio_rustls::TlsConnector::from(Arc::clone(&self.identity.config));
        self.within_deadline(connector.connect(name, stream)).await
    }

    async fn within_deadline<T>(
        &self,
        step: impl Future<Output = std::io::Result<T>>,
    ) -> Result<T, CallError> {
        let outcome = timeout(CONNECT, step).await;
        let outcome = outcome.map_err(|_| self.failed(&"timed out"))?;
        outcome.map_err(|error| self.failed(&error))
    }

    /// The connection of the last call while it is open, else a new one that is kept for a while.
    async fn sender(&self, last: Option<Sender>) -> Result<Sender, CallError> {
        if let Some(mut sender) = last
            && let Ok(Ok(())) = timeout(CONNECT, sender.ready()).await
        {
            return Ok(sender);
        }
        let stream = TokioIo::new(self.connect().await?);
        let (sender, connection) = http1::handshake(stream)
            .await
            .map_err(|error| self.failed(&error))?;
        // The caller sees a broken connection in its own call.
        tokio::spawn(async move { drop(connection.await) });
        let kept = Arc::clone(&self.kept);
        tokio::spawn(async move {
            sleep(KEPT).await;
            // Who calls just now holds the lock.
            drop(kept.lock().await.take());
        });
        Ok(sender)
    }

    /// A call with a JSON answer of at most `longest` bytes.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        longest: usize,
    ) -> Result<T, CallError> {
        let lost = |why: String| CallError::Lost {
            path: path.to_owned(),
            why,
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.name)
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| lost(error.to_string()))?;
        let mut kept = self.kept.lock().await;
        let mut sender = self.sender(kept.take()).await?;
        let response = timeout(CALL, sender.send_request(request))
            .await
            .map_err(|_| lost("timed out".into()))?
            .map_err(|error| lost(error.to_string()))?;
        let status = response.status();
        let body = timeout(CALL, Limited::new(response.into_body(), longest).collect())
            .await
            .map_err(|_| lost("timed out".into()))?
            .map_err(|error| lost(error.to_string()))?
            .to_bytes();
        *kept = Some(sender);
        drop(kept);
        if status.is_success() {
            return serde_json::from_slice(&body)
                .map_err(|error| lost(format!("unreadable answer: {error}")));
        }
        let said: Refusal = serde_json::from_slice(&body).unwrap_or_default();
        let text = || String::from_utf8_lossy(&body).chars().take(300).collect();
        Err(CallError::Refused {
            path: path.to_owned(),
            status: status.as_u16(),
            message: said.error.unwrap_or_else(text),
            seen_epoch: said.seen_epoch,
        })
    }

    /// Reads JSON lines from `path` until the connection ends or falls silent; calls `take` for
    /// each.
    ///
    /// Asked in HTTP/1.0, whose answer ends with the connection: nothing but lines is to be read, and
    /// a watch that rests holds next to no memory. There is one for each member.
    pub async fn watch<T: DeserializeOwned>(
        &self,
        path: &str,
        mut take: impl FnMut(T),
    ) -> CallError {
        let lost = |why: String| CallError::Lost {
            path: path.to_owned(),
            why,
        };
        let mut stream = match self.connect().await {
            Ok(stream) => BufReader::with_capacity(WATCH_BUFFER, stream),
            Err(error) => return error,
        };
        let request = format!("GET {path} HTTP/1.0\r\nhost: {}\r\n\r\n", self.name);
        if let Err(error) = stream.write_all(request.as_bytes()).await {
            return lost(error.to_string());
        }
        match timeout(CALL, skip_head(&mut stream)).await {
            Err(_) => return lost("timed out".into()),
            Ok(Err(why)) => return lost(why),
            Ok(Ok(())) => {}
        }
        loop {
            let line = match timeout(WATCH_SILENCE, next_line(&mut stream)).await {
                Err(_) => return lost("silent for too long".into()),
                Ok(Err(why)) => return lost(why),
                Ok(Ok(line)) => line,
            };
            match serde_json::from_slice(&line) {
                Ok(value) => take(value),
                Err(error) => return lost(format!("unreadable line: {error}")),
            }
        }
    }
}

/// Reads the head of an answer; fails when it is no success.
async fn skip_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<(), String> {
    let status = String::from_utf8_lossy(&next_line(stream).await?).into_owned();
    if status.split(' ').nth(1) != Some("200") {
        return Err(format!("status {}", status.trim()));
    }
    while next_line(stream).await? != b"\r\n" {}
    Ok(())
}

/// The next line, with its end.
async fn next_line(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<Vec<u8>, String> {
    let mut line = vec![];
    let mut limited = stream.take(LONGEST_REPORT as u64);
    let read = limited.read_until(b'\n', &mut line).await;
    match read {
        // Whoever is killed says no goodbye.
        Err(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => Err(error.to_string()),
        _ if line.ends_with(b"\n") => Ok(line),
        _ if limited.limit() == 0 => Err("a line is too long".to_owned()),
        _ => Err("the agent closed the watch".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_peer_is_given_up_by_the_kernel_after_the_time_that_is_stated() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        notice_silence(&stream).unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        let questions = socket.tcp_keepalive_retries().unwrap();
        let pauses = socket.tcp_keepalive_interval().unwrap() * questions;
        let silence = socket.tcp_keepalive_time().unwrap() + pauses;
        assert_eq!(silence, PEER_SILENCE);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(PEER_SILENCE));
    }
}
