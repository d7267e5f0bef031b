//! The mover's interface to a member, and the client that calls its agent over mutual TLS (SPEC
//! appendix A).
//!
//! Invariant: a member may be compromised, so its responses are size-limited and validated.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backlot_api::job::{self, Cluster, Keys};
use backlot_standard::backup::{
    ArchiveReport, DATA_PATH, LOG_PATH, LOG_TAIL_PATH, LogTail, MAX_SEGMENT_BYTES, PARAMS_HEADER,
    REPORT_TRAILER, Report, TRANSFER_PATH, TransferReport, is_segment_name,
};
use backlot_standard::layout::names;
use backlot_standard::result::Exit;
use backlot_standard::verb::Verb;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::{Buf as _, Bytes};
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::Value;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Timeout for the TCP connection and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a short request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(50);
/// Timeout for a progress report. It is short, because the end of a job waits for it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time that a verb may run without receiving data. The agent enforces a shorter one.
const VERB_TIMEOUT: Duration = Duration::from_hours(25);
/// Timeout for the next bytes of a backup. The engine may run a checkpoint before it sends any.
const IDLE_TIMEOUT: Duration = Duration::from_mins(30);
/// Maximum size of a response other than backup data or a log segment.
const MAX_RESPONSE_BYTES: usize = 2 << 20;

/// A callback that writes a verb's input stream.
pub type Input<'a> = &'a mut (dyn FnMut(&mut dyn io::Write) -> Result<()> + Send);

/// The data stream of a backup from a member.
pub trait Stream: Read + Send {
    /// Returns the verb's output. Call this after reading the stream to its end.
    ///
    /// # Errors
    /// Fails unless the verb reported success.
    fn output(&mut self) -> Result<Value>;
}

/// A callback that opens a member's backup stream. It is called just before reading, because the
/// member aborts a stream that stays unread.
pub type Opener = Box<dyn FnOnce() -> Result<Box<dyn Stream>> + Send>;

/// A running call that reads and writes at the same time. Dropping it cancels the call.
pub struct Exchange {
    /// The verb's standard input. The member discards what arrives after the verb has exited.
    pub input: Box<dyn io::Write + Send>,
    /// The verb's standard output, followed by its result.
    pub output: Box<dyn Stream>,
    /// Cancels the call, and makes blocked reads and writes fail.
    pub cancel: Arc<dyn Fn() + Send + Sync>,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        (self.cancel)();
    }
}

/// The calls that a mover makes to a member. Every call blocks.
pub trait Member: Send + Sync {
    /// Returns the member's name.
    fn name(&self) -> &str;
    /// Calls the verb `backup`.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn backup(&self, params: &Value) -> Result<Box<dyn Stream>>;
    /// Starts a call of `backup` or `restore` for a backup set.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn exchange(&self, verb: Verb, params: &Value) -> Result<Exchange>;
    /// Calls a verb other than `backup` and returns its output. If `input` fails, the verb never
    /// receives the end of its input.
    ///
    /// # Errors
    /// Fails if the request, `input` or the verb fails.
    fn call(&self, verb: Verb, params: &Value, input: Option<Input<'_>>) -> Result<Value>;
    /// Returns the number of bytes that all verbs have sent to or received from this client.
    fn transferred_bytes(&self) -> u64;
    /// Sends the progress of a backup or restore, which the member passes on to the operator.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn report_transfer(&self, report: &TransferReport) -> Result<()>;
    /// Lists the oldest log segments that are waiting on the member to be archived, sorted by name.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn segments(&self) -> Result<Vec<String>>;
    /// Downloads a log segment that is waiting on the member to be archived.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn segment(&self, name: &str) -> Result<Bytes>;
    /// Lets the member delete its copy of a log segment that has been archived.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn release(&self, name: &str) -> Result<()>;
    /// Confirms to the member that all writes up to `until` (Unix seconds) are archived.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn confirm(&self, until: i64) -> Result<()>;
    /// Sends the state of the archive, which the member passes on to the operator.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn report(&self, report: &ArchiveReport) -> Result<()>;
    /// Waits for the member to terminate. Returns `None` if it has not done so within some seconds.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn wait_for_tail(&self) -> Result<Option<LogTail>>;
    /// Confirms to a terminating member that its final log segments are archived, so that it can
    /// exit.
    ///
    /// # Errors
    /// Fails if the member is unreachable, times out or rejects the request.
    fn acknowledge_tail(&self) -> Result<()>;
}

/// A failure reported by a command of the database image (a verb, such as `backup`), as opposed to
/// a network error between this pod and the member's agent.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.message)]
pub struct VerbFailed(pub Report);

/// A client for a member's agent.
pub struct Agent {
    runtime: Handle,
    member: job::Member,
    server_name: ServerName<'static>,
    tls: TlsConnector,
    /// Address of the last successful connection. Kubernetes may delete the DNS name before the
    /// pod.
    last_address: Mutex<Option<SocketAddr>>,
    transferred_bytes: Arc<AtomicU64>,
}

type Body = BoxBody<Bytes, io::Error>;

impl Agent {
    /// Creates a client for each member of a cluster.
    ///
    /// # Errors
    /// Fails if a certificate, the private key or a member's name is invalid.
    pub fn all(runtime: &Handle, cluster: &Cluster, keys: &Keys) -> Result<Vec<Arc<dyn Member>>> {
        let mut roots = rustls::RootCertStore::empty();
        for ca in CertificateDer::pem_slice_iter(keys.authority.as_bytes()) {
            roots.add(ca?)?;
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(keys.certificate.as_bytes())?],
                PrivateKeyDer::from_pem_slice(keys.key.as_bytes())?,
            )?;
        config.alpn_protocols = vec![backlot_standard::layout::agent_protocol(&cluster.namespace)];
        let tls = TlsConnector::from(Arc::new(config));
        let agent = |member: &job::Member| {
            Ok(Arc::new(Self {
                runtime: runtime.clone(),
                server_name: names::member(&member.name, &cluster.uid).try_into()?,
                member: member.clone(),
                tls: tls.clone(),
                last_address: Mutex::default(),
                transferred_bytes: Arc::default(),
            }) as Arc<dyn Member>)
        };
        cluster.members.iter().map(agent).collect()
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        Ok(self.send_cancellable(request).await?.0)
    }

    /// Sends a request. Also returns a handle that closes its connection.
    async fn send_cancellable(
        &self,
        request: Request<Body>,
    ) -> Result<(Response<Incoming>, AbortHandle)> {
        // After a failure the name is resolved again. TLS rejects another pod at the same address.
        let last_address = self.last_address.lock().await.take();
        let connect = async {
            let stream = match last_address {
                Some(address) => TcpStream::connect(address).await?,
                None => TcpStream::connect(&self.member.address).await?,
            };
            // A verb may send nothing for hours, so only keepalives can detect a dead node.
            let pause = Duration::from_secs(10);
            let probes = TcpKeepalive::new().with_time(pause).with_interval(pause);
            SockRef::from(&stream).set_tcp_keepalive(&probes)?;
            stream.set_nodelay(true)?;
            self.tls.connect(self.server_name.clone(), stream).await
        };
        let stream = async { timeout(CONNECT_TIMEOUT, connect).await? }.await;
        let stream = stream.context("the member's agent cannot be reached")?;
        *self.last_address.lock().await = stream.get_ref().0.peer_addr().ok();
        let stream = TokioIo::new(stream);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        // If this future is dropped after a timeout, the set aborts the connection. Otherwise an
        // upload could wait forever for an agent that has stopped reading.
        let mut tasks = JoinSet::new();
        let connection = tasks.spawn(connection);
        let response = sender.send_request(request).await?;
        tasks.detach_all();
        if response.status() == StatusCode::OK {
            return Ok((response, connection));
        }
        let status = response.status();
        let body: Value = serde_json::from_slice(&read_body(response, MAX_RESPONSE_BYTES).await?)?;
        bail!("{}", body["error"].as_str().unwrap_or(status.as_str()))
    }

    fn wait<T>(&self, limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
        let result = self.runtime.block_on(async { timeout(limit, work).await? });
        result.with_context(|| self.member.name.clone())
    }

    fn download(&self, response: Response<Incoming>, idle_timeout: Duration) -> Box<dyn Stream> {
        Box::new(Download {
            body: response.into_body(),
            runtime: self.runtime.clone(),
            idle_timeout,
            chunk: Bytes::new(),
            report: None,
            transferred_bytes: Arc::clone(&self.transferred_bytes),
        })
    }

    /// Returns a request body, and the writer that fills it.
    fn upload(&self) -> (Upload, Body) {
        let (chunks, mut receiver) = mpsc::channel(2);
        let frames = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
        let upload = Upload {
            chunks,
            transferred_bytes: Arc::clone(&self.transferred_bytes),
        };
        (upload, StreamBody::new(frames).boxed())
    }

    fn log_request(
        &self,
        method: Method,
        name: Option<&str>,
        body: String,
        max_bytes: usize,
    ) -> Result<Bytes> {
        let path = name.map_or(LOG_PATH.to_owned(), |name| format!("{LOG_PATH}/{name}"));
        self.fetch(method, &path, body, max_bytes)
    }

    fn fetch(&self, method: Method, path: &str, body: String, max_bytes: usize) -> Result<Bytes> {
        let request = head(method, path).body(full(body))?;
        self.wait(RESPONSE_TIMEOUT, async {
            read_body(self.send(request).await?, max_bytes).await
        })
    }
}

/// Waits for `work`. Fails if `progress` has the same value at the start and the end of a period of
/// `limit`.
async fn while_progressing<T>(
    limit: Duration,
    progress: impl Fn() -> u64,
    work: impl Future<Output = T>,
) -> Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        let before = progress();
        match timeout(limit, &mut work).await {
            Err(_) if progress() != before => {}
            result => return Ok(result?),
        }
    }
}

fn head(method: Method, path: &str) -> http::request::Builder {
    let request = Request::builder().method(method).uri(path);
    request.header("host", "member").header("te", "trailers")
}

fn verb_request(verb: Verb, params: &Value, body: Body) -> Result<Request<Body>> {
    let head = head(Method::POST, &format!("{DATA_PATH}{}", verb.name()));
    Ok(head.header(PARAMS_HEADER, params.to_string()).body(body)?)
}

fn full(text: String) -> Body {
    Full::from(text).map_err(|never| match never {}).boxed()
}

async fn read_body(response: Response<Incoming>, max_bytes: usize) -> Result<Bytes> {
    let collected = Limited::new(response.into_body(), max_bytes)
        .collect()
        .await;
    Ok(collected.map_err(|error| anyhow!(error))?.to_bytes())
}

fn output(report: &[u8]) -> Result<Value> {
    let report: Report = serde_json::from_slice(report)?;
    ensure!(report.exit == Exit::Done, VerbFailed(report));
    Ok(report.output.unwrap_or_else(|| serde_json::json!({})))
}

impl Member for Agent {
    fn name(&self) -> &str {
        &self.member.name
    }

    fn backup(&self, params: &Value) -> Result<Box<dyn Stream>> {
        let request = verb_request(Verb::Backup, params, full(String::new()))?;
        let response = self.wait(RESPONSE_TIMEOUT, self.send(request))?;
        Ok(self.download(response, IDLE_TIMEOUT))
    }

    fn exchange(&self, verb: Verb, params: &Value) -> Result<Exchange> {
        let (input, body) = self.upload();
        let sent = self.send_cancellable(verb_request(verb, params, body)?);
        let (response, connection) = self.wait(RESPONSE_TIMEOUT, sent)?;
        Ok(Exchange {
            input: Box::new(input),
            output: Box::new(Chunks {
                body: self.download(response, VERB_TIMEOUT),
                unread: Some(0),
            }),
            cancel: Arc::new(move || connection.abort()),
        })
    }

    fn call(&self, verb: Verb, params: &Value, input: Option<Input<'_>>) -> Result<Value> {
        let (mut upload, mut body) = self.upload();
        if input.is_none() {
            body = full(String::new());
        }
        let request = verb_request(verb, params, body)?;
        let limit = if verb == Verb::RotateLog {
            RESPONSE_TIMEOUT
        } else {
            VERB_TIMEOUT
        };
        std::thread::scope(|scope| {
            let sent = scope.spawn(move || {
                let sent = input.map_or(Ok(()), |input| input(&mut upload));
                // If the verb has stopped reading, its own report explains the failure.
                let broken =
                    io::Error::other("the backup data to send to the member cannot be read");
                sent.or_else(|error| {
                    upload
                        .chunks
                        .blocking_send(Err(broken))
                        .map_or(Ok(()), |()| Err(error))
                })
            });
            let response =
                async { output(&read_body(self.send(request).await?, MAX_RESPONSE_BYTES).await?) };
            let response = while_progressing(limit, || self.transferred_bytes(), response);
            let response = self.runtime.block_on(response).flatten();
            let response = response.with_context(|| self.member.name.clone());
            sent.join()
                .map_err(|_| anyhow!("the thread that reads the backup data panicked"))??;
            response
        })
    }

    fn transferred_bytes(&self) -> u64 {
        self.transferred_bytes.load(Ordering::Relaxed)
    }

    fn report_transfer(&self, report: &TransferReport) -> Result<()> {
        let request =
            head(Method::PUT, TRANSFER_PATH).body(full(serde_json::to_string(report)?))?;
        self.wait(REPORT_TIMEOUT, self.send(request)).map(drop)
    }

    fn segments(&self) -> Result<Vec<String>> {
        let names = self.log_request(Method::GET, None, String::new(), MAX_RESPONSE_BYTES)?;
        let mut names: Vec<String> = serde_json::from_slice(&names)?;
        names.retain(|name| is_segment_name(name));
        names.sort();
        Ok(names)
    }

    fn segment(&self, name: &str) -> Result<Bytes> {
        self.log_request(Method::GET, Some(name), String::new(), MAX_SEGMENT_BYTES)
    }

    fn release(&self, name: &str) -> Result<()> {
        self.log_request(
            Method::DELETE,
            Some(name),
            String::new(),
            MAX_RESPONSE_BYTES,
        )
        .map(drop)
    }

    fn report(&self, report: &ArchiveReport) -> Result<()> {
        self.log_request(
            Method::POST,
            None,
            serde_json::to_string(report)?,
            MAX_RESPONSE_BYTES,
        )
        .map(drop)
    }

    fn wait_for_tail(&self) -> Result<Option<LogTail>> {
        let tail = self.fetch(
            Method::GET,
            LOG_TAIL_PATH,
            String::new(),
            MAX_RESPONSE_BYTES,
        )?;
        Ok(serde_json::from_slice(&tail)?)
    }

    fn acknowledge_tail(&self) -> Result<()> {
        self.fetch(
            Method::DELETE,
            LOG_TAIL_PATH,
            String::new(),
            MAX_RESPONSE_BYTES,
        )
        .map(drop)
    }

    fn confirm(&self, until: i64) -> Result<()> {
        self.log_request(Method::PUT, None, until.to_string(), MAX_RESPONSE_BYTES)
            .map(drop)
    }
}

struct Upload {
    chunks: mpsc::Sender<io::Result<Frame<Bytes>>>,
    transferred_bytes: Arc<AtomicU64>,
}

impl io::Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let frame = Frame::data(Bytes::copy_from_slice(bytes));
        let sent = self.chunks.blocking_send(Ok(frame));
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        (self.transferred_bytes).fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Download {
    runtime: Handle,
    body: Incoming,
    idle_timeout: Duration,
    chunk: Bytes,
    report: Option<http::HeaderValue>,
    transferred_bytes: Arc<AtomicU64>,
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(frame) = self
                .runtime
                .block_on(async { timeout(self.idle_timeout, self.body.frame()).await })?
            else {
                return Ok(0);
            };
            match frame.map_err(io::Error::other)?.into_data() {
                Ok(data) => self.chunk = data,
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    self.report = trailers.get(REPORT_TRAILER).cloned();
                }
            }
        }
        let length = into.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut into[..length]);
        (self.transferred_bytes).fetch_add(length as u64, Ordering::Relaxed);
        Ok(length)
    }
}

impl Stream for Download {
    fn output(&mut self) -> Result<Value> {
        let report = self
            .report
            .as_ref()
            .context("the data stream ended without a result from the image's command")?;
        output(&BASE64.decode(report)?)
    }
}

/// The response to a call of a backup set: chunks that each start with their length as eight
/// big-endian bytes, an empty chunk, and the report.
struct Chunks {
    body: Box<dyn Stream>,
    /// Bytes left in the current chunk. `None` after the empty chunk.
    unread: Option<u64>,
}

impl Read for Chunks {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let cut_off = || io::Error::other("the member's agent ended the call without a result");
        if self.unread == Some(0) {
            let mut prefix = [0; 8];
            let read = self.body.read_exact(&mut prefix);
            read.map_err(|it| match it.kind() {
                io::ErrorKind::UnexpectedEof => cut_off(),
                _ => it,
            })?;
            self.unread = Some(u64::from_be_bytes(prefix)).filter(|length| *length > 0);
        }
        let Some(unread) = self.unread.as_mut().filter(|_| !into.is_empty()) else {
            return Ok(0);
        };
        let length = self.body.by_ref().take(*unread).read(into)?;
        *unread -= length as u64;
        (length > 0).then_some(length).ok_or_else(cut_off)
    }
}

impl Stream for Chunks {
    fn output(&mut self) -> Result<Value> {
        ensure!(self.unread.is_none(), "the data was not read to its end");
        let (mut limited, mut report) =
            (self.body.by_ref().take(MAX_RESPONSE_BYTES as u64), vec![]);
        limited.read_to_end(&mut report)?;
        output(&report)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_times_out_only_without_progress() {
        let (started, week) = (Instant::now(), Duration::from_hours(7 * 24));
        let steady = || started.elapsed().as_secs();
        let result = while_progressing(VERB_TIMEOUT, steady, sleep(week)).await;
        assert!(result.is_ok());
        let result = while_progressing(VERB_TIMEOUT, || 1, sleep(week)).await;
        assert!(result.is_err());
    }
}
