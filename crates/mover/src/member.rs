//! A member as a mover sees it, and its agent over mutual TLS (SPEC appendix A).
//!
//! Invariant: a member may be broken into. Whatever it says is bounded and checked before it is used.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backlot_api::job::{self, Cluster, Keys};
use backlot_standard::backup::{
    ArchiveReport, DATA_PATH, LOG_PATH, LOG_TAIL_PATH, LogTail, PARAMS_HEADER, REPORT_TRAILER,
    Report, SEGMENT_BYTES, is_segment_name,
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
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Time for a connection.
const CONNECT: Duration = Duration::from_secs(10);
/// Time for an answer that needs no long work.
const ANSWER: Duration = Duration::from_secs(50);
/// Time for a verb; the agent ends it sooner.
const VERB: Duration = Duration::from_hours(25);
/// Time in which a backup gives its next bytes; a checkpoint may come before the first.
const SILENCE: Duration = Duration::from_mins(30);
/// Largest answer that is no data.
const ANSWER_BYTES: usize = 1 << 20;

/// Writes what a verb is to read.
pub type Input<'a> = &'a mut (dyn FnMut(&mut dyn io::Write) -> Result<()> + Send);

/// A backup as it comes from a member.
pub trait Stream: Read + Send {
    /// The verb's output, once all was read. An error unless the verb has said that it is done.
    fn output(&mut self) -> Result<Value>;
}

/// Asks for a stream, when it is about to be read: a member does not wait long for its reader.
pub type Opener = Box<dyn FnOnce() -> Result<Box<dyn Stream>> + Send>;

/// What a mover asks of a member. Every call blocks.
pub trait Member: Send + Sync {
    /// Its id.
    fn name(&self) -> &str;
    /// Calls the verb `backup`.
    fn backup(&self, params: &Value) -> Result<Box<dyn Stream>>;
    /// Calls another verb, and answers its output. When `input` fails, the verb sees no end of it.
    fn call(&self, verb: Verb, params: &Value, input: Option<Input<'_>>) -> Result<Value>;
    /// Names of the oldest segments in its spool, in order.
    fn segments(&self) -> Result<Vec<String>>;
    /// One of them.
    fn segment(&self, name: &str) -> Result<Bytes>;
    /// Lets it remove one.
    fn release(&self, name: &str) -> Result<()>;
    /// Tells it that the store has every write until these Unix seconds.
    fn confirm(&self, until: i64) -> Result<()>;
    /// Sends the state of the archive, which the member passes on to the operator.
    fn report(&self, report: &ArchiveReport) -> Result<()>;
    /// Waits for the member to terminate. Returns `None` if it has not done so within some seconds.
    fn wait_for_tail(&self) -> Result<Option<LogTail>>;
    /// Lets the terminating member exit.
    fn acknowledge_tail(&self) -> Result<()>;
}

/// A verb's own word that it is not done.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.message)]
pub struct NotDone(pub Report);

/// A member's agent.
pub struct Agent {
    runtime: Handle,
    member: job::Member,
    certified: ServerName<'static>,
    tls: TlsConnector,
    /// Address of the last successful connection. Kubernetes may delete the DNS name before the pod.
    last_address: Mutex<Option<SocketAddr>>,
}

type Body = BoxBody<Bytes, io::Error>;

impl Agent {
    /// Those of all members of a cluster.
    pub fn all(runtime: &Handle, cluster: &Cluster, keys: &Keys) -> Result<Vec<Arc<dyn Member>>> {
        let mut roots = rustls::RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(keys.authority.as_bytes()) {
            roots.add(authority?)?;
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
                certified: names::member(&member.name, &cluster.uid).try_into()?,
                member: member.clone(),
                tls: tls.clone(),
                last_address: Mutex::default(),
            }) as Arc<dyn Member>)
        };
        cluster.members.iter().map(agent).collect()
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        // After a failure the name is resolved again. TLS rejects another pod at the same address.
        let last_address = self.last_address.lock().await.take();
        let connect = async {
            let stream = match last_address {
                Some(address) => TcpStream::connect(address).await?,
                None => TcpStream::connect(&self.member.address).await?,
            };
            // A verb may be silent for hours; a dead node is so for ever.
            let pause = Duration::from_secs(10);
            let probes = TcpKeepalive::new().with_time(pause).with_interval(pause);
            SockRef::from(&stream).set_tcp_keepalive(&probes)?;
            stream.set_nodelay(true)?;
            self.tls.connect(self.certified.clone(), stream).await
        };
        let stream = async { timeout(CONNECT, connect).await? }.await;
        let stream = stream.context("cannot be reached")?;
        *self.last_address.lock().await = stream.get_ref().0.peer_addr().ok();
        let stream = TokioIo::new(stream);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        tokio::spawn(connection);
        let response = sender.send_request(request).await?;
        if response.status() == StatusCode::OK {
            return Ok(response);
        }
        let status = response.status();
        let said: Value = serde_json::from_slice(&whole(response, ANSWER_BYTES).await?)?;
        bail!("{}", said["error"].as_str().unwrap_or(status.as_str()))
    }

    fn wait<T>(&self, limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
        let done = self.runtime.block_on(async { timeout(limit, work).await? });
        done.with_context(|| self.member.name.clone())
    }

    fn of_log(
        &self,
        method: Method,
        name: Option<&str>,
        body: String,
        most: usize,
    ) -> Result<Bytes> {
        let path = name.map_or(LOG_PATH.to_owned(), |name| format!("{LOG_PATH}/{name}"));
        self.fetch(method, &path, body, most)
    }

    fn fetch(&self, method: Method, path: &str, body: String, most: usize) -> Result<Bytes> {
        let request = head(method, path).body(full(body))?;
        self.wait(ANSWER, async {
            whole(self.send(request).await?, most).await
        })
    }
}

fn head(method: Method, path: &str) -> http::request::Builder {
    let request = Request::builder().method(method).uri(path);
    request.header("host", "member").header("te", "trailers")
}

fn of_verb(verb: Verb, params: &Value, body: Body) -> Result<Request<Body>> {
    let head = head(Method::POST, &format!("{DATA_PATH}{}", verb.name()));
    Ok(head.header(PARAMS_HEADER, params.to_string()).body(body)?)
}

fn full(text: String) -> Body {
    Full::from(text).map_err(|never| match never {}).boxed()
}

async fn whole(response: Response<Incoming>, most: usize) -> Result<Bytes> {
    let collected = Limited::new(response.into_body(), most).collect().await;
    Ok(collected.map_err(|error| anyhow!(error))?.to_bytes())
}

fn output(report: &[u8]) -> Result<Value> {
    let report: Report = serde_json::from_slice(report)?;
    ensure!(report.exit == Exit::Done, NotDone(report));
    Ok(report.output.unwrap_or_else(|| serde_json::json!({})))
}

impl Member for Agent {
    fn name(&self) -> &str {
        &self.member.name
    }

    fn backup(&self, params: &Value) -> Result<Box<dyn Stream>> {
        let request = of_verb(Verb::Backup, params, full(String::new()))?;
        Ok(Box::new(Download {
            body: self.wait(ANSWER, self.send(request))?.into_body(),
            runtime: self.runtime.clone(),
            piece: Bytes::new(),
            report: None,
        }))
    }

    fn call(&self, verb: Verb, params: &Value, input: Option<Input<'_>>) -> Result<Value> {
        let (pieces, mut receiver) = mpsc::channel(2);
        let frames = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
        let body = match input {
            Some(_) => StreamBody::new(frames).boxed(),
            None => full(String::new()),
        };
        let request = of_verb(verb, params, body)?;
        let limit = if verb == Verb::RotateLog {
            ANSWER
        } else {
            VERB
        };
        std::thread::scope(|scope| {
            let fed = scope.spawn(move || {
                let mut upload = Upload(pieces);
                let fed = input.map_or(Ok(()), |input| input(&mut upload));
                // When nobody reads any more, the verb's own word says why.
                let broken = io::Error::other("the data cannot be read");
                fed.or_else(|error| {
                    upload
                        .0
                        .blocking_send(Err(broken))
                        .map_or(Ok(()), |()| Err(error))
                })
            });
            let answer = async { output(&whole(self.send(request).await?, ANSWER_BYTES).await?) };
            let answer = self.wait(limit, answer);
            fed.join()
                .map_err(|_| anyhow!("reading the data panicked"))??;
            answer
        })
    }

    fn segments(&self) -> Result<Vec<String>> {
        let names = self.of_log(Method::GET, None, String::new(), ANSWER_BYTES)?;
        let mut names: Vec<String> = serde_json::from_slice(&names)?;
        names.retain(|name| is_segment_name(name));
        names.sort();
        Ok(names)
    }

    fn segment(&self, name: &str) -> Result<Bytes> {
        self.of_log(Method::GET, Some(name), String::new(), SEGMENT_BYTES)
    }

    fn release(&self, name: &str) -> Result<()> {
        self.of_log(Method::DELETE, Some(name), String::new(), ANSWER_BYTES)
            .map(drop)
    }

    fn report(&self, report: &ArchiveReport) -> Result<()> {
        self.of_log(
            Method::POST,
            None,
            serde_json::to_string(report)?,
            ANSWER_BYTES,
        )
        .map(drop)
    }

    fn wait_for_tail(&self) -> Result<Option<LogTail>> {
        let tail = self.fetch(Method::GET, LOG_TAIL_PATH, String::new(), ANSWER_BYTES)?;
        Ok(serde_json::from_slice(&tail)?)
    }

    fn acknowledge_tail(&self) -> Result<()> {
        self.fetch(Method::DELETE, LOG_TAIL_PATH, String::new(), ANSWER_BYTES)
            .map(drop)
    }

    fn confirm(&self, until: i64) -> Result<()> {
        self.of_log(Method::PUT, None, until.to_string(), ANSWER_BYTES)
            .map(drop)
    }
}

struct Upload(mpsc::Sender<io::Result<Frame<Bytes>>>);

impl io::Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self
            .0
            .blocking_send(Ok(Frame::data(Bytes::copy_from_slice(bytes))));
        sent.map(|()| bytes.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Download {
    runtime: Handle,
    body: Incoming,
    piece: Bytes,
    report: Option<http::HeaderValue>,
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(frame) = self
                .runtime
                .block_on(async { timeout(SILENCE, self.body.frame()).await })?
            else {
                return Ok(0);
            };
            match frame.map_err(io::Error::other)?.into_data() {
                Ok(data) => self.piece = data,
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    self.report = trailers.get(REPORT_TRAILER).cloned();
                }
            }
        }
        let length = into.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut into[..length]);
        Ok(length)
    }
}

impl Stream for Download {
    fn output(&mut self) -> Result<Value> {
        let report = self.report.as_ref().context("the backup was broken off")?;
        output(&BASE64.decode(report)?)
    }
}
