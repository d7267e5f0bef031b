//! Connections to one agent: HTTP/1.1 over mutual TLS 1.3. The agent is identified by the name in
//! its certificate, never by its address. Every call has a timeout.
//!
//! A node that loses power does not close its connections. TCP keepalive detects this without
//! application traffic, and ends a watch [`DEAD_PEER_TIMEOUT`] after the last packet.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backlot_core::model::untrusted;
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
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::agent_client::line_stream::{LineStream, StreamError};
use crate::security::pki;

/// Timeout for the TCP handshake and, separately, for the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Limits concurrent TLS handshakes. Without a limit, the handshakes of a new process would all
/// time out and be retried together.
static HANDSHAKES: Semaphore = Semaphore::const_new(256);
/// The same limit for agents whose last handshake failed. Each can hold a permit until the timeout,
/// so they must not take those of healthy agents.
static RETRIED_HANDSHAKES: Semaphore = Semaphore::const_new(128);
/// Timeout for the response headers and, separately, for the response body.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection is kept for reuse. Calls to a member come in bursts.
const CONNECTION_TTL: Duration = Duration::from_secs(3);
/// Maximum size of a response or a watch line, in bytes. A report is usually a few KiB, and takes
/// sixteen times as much memory once parsed.
pub const MAX_REPORT_BYTES: usize = 256 << 10;
/// Maximum size of a manifest response, in bytes. The response is JSON (SPEC §3).
pub const MAX_MANIFEST_BYTES: usize = 1 << 20;
/// Size of the read buffer of a call. Hundreds of connections are open while a fleet is created.
const READ_BUFFER_BYTES: usize = 2 << 10;
/// Time after which a peer that acknowledges no packets is disconnected. Determines how quickly a
/// node failure is detected.
pub const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(6);
/// Time without a report after which a watch is closed even though TCP is healthy. Agents send a
/// line every minute.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Why a call to a member's agent failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The agent cannot be reached.
    #[error("cannot connect to {address}: {why}")]
    Connect {
        /// Address and port of the unreachable agent.
        address: String,
        /// Cause of the failure.
        why: String,
    },
    /// The call was interrupted or timed out. The agent may or may not have executed it.
    #[error("the member's agent sent no valid response to the request {path}: {why}")]
    Lost {
        /// URL path of the request to the agent.
        path: String,
        /// Cause of the failure.
        why: String,
    },
    /// An earlier or the current call to the agent is still in progress. Repeat the request later
    /// to get the response.
    #[error("the member's agent has not responded yet")]
    Late,
    /// The agent rejected the request.
    #[error("the member's agent refused the request {path} ({status}): {message}")]
    Refused {
        /// URL path of the request to the agent.
        path: String,
        /// HTTP status.
        status: u16,
        /// The agent's error message.
        message: String,
        /// If the agent rejected the request as coming from a former operator leader, the highest
        /// leader election epoch that the agent has seen.
        seen_epoch: Option<u64>,
    },
}

impl CallError {
    /// If the agent rejected the request as coming from a former operator leader, returns the
    /// highest leader election epoch that the agent has seen. Otherwise returns 0.
    pub fn seen_epoch(&self) -> u64 {
        match self {
            Self::Refused { seen_epoch, .. } => seen_epoch.unwrap_or(0),
            Self::Connect { .. } | Self::Lost { .. } | Self::Late => 0,
        }
    }

    /// The agent's error message if the rejection is permanent. Status 503 is temporary: the agent
    /// is being replaced.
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

/// Body of an agent's error response.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Refusal {
    error: Option<String>,
    seen_epoch: Option<u64>,
}

/// Why the operator's TLS identity could not be loaded from a Secret.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The Secret has no entry with this key.
    #[error("entry {0} is missing from the Secret")]
    MissingEntry(String),
    /// An entry is not valid PEM.
    #[error(transparent)]
    Pem(#[from] rustls::pki_types::pem::Error),
    /// A certificate or key is not usable for TLS.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// TLS client configuration for the agents of one cluster.
#[derive(Clone, Debug)]
pub struct Identity {
    config: Arc<rustls::ClientConfig>,
}

impl Identity {
    /// Loads the operator's identity from a cluster's Secret.
    ///
    /// # Errors
    ///
    /// Fails if the CA certificate, the operator certificate or its key is missing or invalid.
    pub fn of(secret: &Secret) -> Result<Self, IdentityError> {
        let entry = |key: &str| {
            let data = secret.data.as_ref().and_then(|data| data.get(key));
            data.map(|value| value.0.as_slice())
                .ok_or_else(|| IdentityError::MissingEntry(key.to_owned()))
        };
        Self::new(
            entry(pki::CA_CERTIFICATE)?,
            entry(pki::OPERATOR_CERTIFICATE)?,
            entry(pki::OPERATOR_KEY)?,
            secret.metadata.namespace.as_deref(),
        )
    }

    /// Builds the operator's TLS client configuration from PEM data. Only agents in `namespace`
    /// accept its connections.
    fn new(
        ca: &[u8],
        certificate: &[u8],
        key: &[u8],
        namespace: Option<&str>,
    ) -> Result<Self, IdentityError> {
        let mut roots = rustls::RootCertStore::empty();
        for ca in CertificateDer::pem_slice_iter(ca) {
            roots.add(ca?)?;
        }
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(certificate).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(key)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        // A cached TLS session would use more memory than the member's watch.
        config.resumption = rustls::client::Resumption::disabled();
        config
            .alpn_protocols
            .extend(namespace.map(backlot_standard::layout::agent_protocol));
        Ok(Self {
            config: Arc::new(config),
        })
    }
}

/// The address and expected identity of an agent.
#[derive(Clone, Debug)]
pub struct Peer {
    /// `address:port`, bracketed for IPv6.
    pub address: String,
    /// Name that the agent's certificate must contain.
    pub name: String,
    identity: Identity,
    /// The connection of the previous call, for reuse.
    cached_sender: Arc<Mutex<Option<Sender>>>,
    /// Whether the last attempt opened a TCP connection, but failed in the TLS handshake.
    has_failed_handshake: Arc<AtomicBool>,
}

type Sender = http1::SendRequest<Full<Bytes>>;

/// Makes the kernel close the connection after [`DEAD_PEER_TIMEOUT`] if two keepalive probes or
/// sent data remain unacknowledged.
fn enable_keepalive(stream: &TcpStream) -> std::io::Result<()> {
    let pause = DEAD_PEER_TIMEOUT / 3;
    let keepalive = TcpKeepalive::new().with_time(pause).with_interval(pause);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive.with_retries(2))?;
    socket.set_tcp_user_timeout(Some(DEAD_PEER_TIMEOUT))
}

impl Peer {
    /// Creates a client for one agent. Does not open a connection yet.
    pub fn new(address: String, name: String, identity: Identity) -> Self {
        Self {
            address,
            name,
            identity,
            cached_sender: Arc::default(),
            has_failed_handshake: Arc::default(),
        }
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> CallError {
        CallError::Connect {
            address: self.address.clone(),
            why: why.to_string(),
        }
    }

    /// Opens a TCP connection, and runs the TLS `handshake` on it.
    async fn connect<S, E: std::fmt::Display, F: Future<Output = Result<S, E>>>(
        &self,
        handshake: impl FnOnce(TcpStream, Arc<rustls::ClientConfig>, ServerName<'static>) -> F,
    ) -> Result<S, CallError> {
        let name = ServerName::try_from(self.name.clone()).map_err(|error| self.failed(&error))?;
        // A retry can wait longer than an agent keeps a silent connection open, so it waits first.
        let retry_permit = if self.has_failed_handshake.swap(false, Ordering::Relaxed) {
            Some(RETRIED_HANDSHAKES.acquire().await)
        } else {
            None
        };
        let stream = self.within_deadline(TcpStream::connect(&self.address));
        let stream = stream.await?;
        let ready = stream
            .set_nodelay(true)
            .and_then(|()| enable_keepalive(&stream));
        ready.map_err(|error| self.failed(&error))?;
        let _permit = match retry_permit {
            Some(permit) => permit,
            None => HANDSHAKES.acquire().await,
        };
        let config = Arc::clone(&self.identity.config);
        let stream = self.within_deadline(handshake(stream, config, name)).await;
        self.has_failed_handshake
            .store(stream.is_err(), Ordering::Relaxed);
        stream
    }

    async fn within_deadline<T, E: std::fmt::Display>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, CallError> {
        let outcome = timeout(CONNECT_TIMEOUT, step).await;
        let outcome = outcome.map_err(|_| self.failed(&"timed out"))?;
        outcome.map_err(|error| self.failed(&error))
    }

    /// Reuses the previous connection `last` if it is still open, or opens a connection that
    /// expires after [`CONNECTION_TTL`].
    async fn sender(&self, last: Option<Sender>) -> Result<Sender, CallError> {
        if let Some(mut sender) = last
            && let Ok(Ok(())) = timeout(CONNECT_TIMEOUT, sender.ready()).await
        {
            return Ok(sender);
        }
        let stream =
            self.connect(|tcp, config, name| TlsConnector::from(config).connect(name, tcp));
        let stream = TokioIo::new(stream.await?);
        let (sender, connection) = http1::Builder::new()
            .read_buf_exact_size(Some(READ_BUFFER_BYTES))
            .handshake(stream)
            .await
            .map_err(|error| self.failed(&error))?;
        // The caller sees a broken connection in its own call.
        tokio::spawn(async move { drop(connection.await) });
        let cached_sender = Arc::clone(&self.cached_sender);
        tokio::spawn(async move {
            sleep(CONNECTION_TTL).await;
            // A call in progress holds the lock, so it is not interrupted.
            drop(cached_sender.lock().await.take());
        });
        Ok(sender)
    }

    /// Sends a request and parses a JSON response of at most `max_bytes`.
    ///
    /// # Errors
    ///
    /// Returns [`CallError::Connect`] if the agent is unreachable, [`CallError::Refused`] for an
    /// error status, and [`CallError::Lost`] for a missing, oversized or malformed response.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        max_bytes: usize,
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
        let mut cached_sender = self.cached_sender.lock().await;
        let mut sender = self.sender(cached_sender.take()).await?;
        let response = timeout(CALL_TIMEOUT, sender.send_request(request))
            .await
            .map_err(|_| lost("timed out".into()))?
            .map_err(|error| lost(error.to_string()))?;
        let status = response.status();
        let body = timeout(
            CALL_TIMEOUT,
            Limited::new(response.into_body(), max_bytes).collect(),
        )
        .await
        .map_err(|_| lost("timed out".into()))?
        .map_err(|error| lost(error.to_string()))?
        .to_bytes();
        *cached_sender = Some(sender);
        drop(cached_sender);
        if status.is_success() {
            return untrusted::decode(&body).map_err(|error| {
                lost(format!("invalid response from the member's agent: {error}"))
            });
        }
        let refusal: Refusal = serde_json::from_slice(&body).unwrap_or_default();
        let text = || String::from_utf8_lossy(&body).chars().take(300).collect();
        Err(CallError::Refused {
            path: path.to_owned(),
            status: status.as_u16(),
            message: refusal.error.unwrap_or_else(text),
            seen_epoch: refusal.seen_epoch,
        })
    }

    /// Passes each JSON line from `path` to `take`, and returns the error that ends the watch.
    ///
    /// The request uses HTTP/1.0, so the response is not chunked and needs no HTTP client. An idle
    /// watch then uses very little memory, which matters because every member has one.
    pub async fn watch<T: DeserializeOwned>(
        &self,
        path: &str,
        mut take: impl FnMut(T),
    ) -> CallError {
        let lost = |why: String| CallError::Lost {
            path: path.to_owned(),
            why,
        };
        let request = format!("GET {path} HTTP/1.0\r\nhost: {}\r\n\r\n", self.name);
        let open = move |tcp, config, name| async move {
            LineStream::open(tcp, config, name, request.as_bytes()).await
        };
        // Boxed, because the task would otherwise reserve the handshake's memory for its lifetime.
        let mut stream = match Box::pin(self.connect(open)).await {
            Ok(stream) => stream,
            Err(error) => return error,
        };
        match timeout(CALL_TIMEOUT, skip_headers(&mut stream)).await {
            Err(_) => return lost("timed out".into()),
            Ok(Err(error)) => return lost(error.to_string()),
            Ok(Ok(())) => {}
        }
        loop {
            let line = match timeout(WATCH_IDLE_TIMEOUT, stream.next_line(MAX_REPORT_BYTES)).await {
                Err(_) => {
                    return lost("the agent sent no status report within the idle timeout".into());
                }
                Ok(Err(error)) => return lost(error.to_string()),
                Ok(Ok(line)) => line,
            };
            match untrusted::decode(&line) {
                Ok(value) => take(value),
                Err(error) => {
                    return lost(format!(
                        "unreadable line in the agent's status stream: {error}"
                    ));
                }
            }
        }
    }
}

/// Why an agent's status stream cannot be read.
#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error("the member's agent refused the status stream request: {0}")]
    Status(String),
    #[error(transparent)]
    Stream(#[from] StreamError),
}

/// Consumes the status line and headers. Fails unless the status is 200.
async fn skip_headers(stream: &mut LineStream) -> Result<(), WatchError> {
    let status = stream.next_line(MAX_REPORT_BYTES).await?;
    let status = String::from_utf8_lossy(&status);
    if status.split(' ').nth(1) != Some("200") {
        return Err(WatchError::Status(status.trim().to_owned()));
    }
    while stream.next_line(MAX_REPORT_BYTES).await? != b"\r\n" {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_retried_handshake_leaves_the_permits_to_other_agents() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let identity = Identity {
            config: Arc::new(config),
        };
        let address = listener.local_addr().unwrap().to_string();
        let peer = Peer::new(address, "member".into(), identity);
        let retry_permits = || {
            peer.connect(|_, _, _| async { Ok::<_, &str>(RETRIED_HANDSHAKES.available_permits()) })
        };
        let stalled = peer.connect(|_, _, _| async { Err::<(), _>("stalled") });
        stalled.await.unwrap_err();
        assert_eq!(retry_permits().await.unwrap(), 127);
        assert_eq!(retry_permits().await.unwrap(), 128);
    }

    #[tokio::test]
    async fn keepalive_settings_match_the_dead_peer_timeout() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        enable_keepalive(&stream).unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        let probes = socket.tcp_keepalive_retries().unwrap();
        let pauses = socket.tcp_keepalive_interval().unwrap() * probes;
        let silence = socket.tcp_keepalive_time().unwrap() + pauses;
        assert_eq!(silence, DEAD_PEER_TIMEOUT);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(DEAD_PEER_TIMEOUT));
    }
}
