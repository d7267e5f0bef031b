//! The listening side of every agent: TLS in which both ends show a certificate of their Database's
//! own authority. Who is called is read from the name in the greeting.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use backlot_api::labels;
use backlot_standard::layout::{self, names};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Secret;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::say;

/// Part of the names in inspections of images, which belong to no Database.
const INSPECTION: &str = "inspection";
/// Time for a greeting, and for a certificate to become known.
const GREETING: Duration = Duration::from_secs(5);

/// TLS settings by the name that a caller greets.
type Identities = HashMap<String, Arc<ServerConfig>>;

/// Who was called, and where.
#[derive(Clone, Debug)]
pub struct Called {
    /// The member.
    pub member: String,
    /// Identity of its cluster.
    pub cluster_uid: String,
    /// The pod's address.
    pub address: String,
}

/// Connections to all agents, after their handshake.
pub struct Callers(mpsc::Receiver<(TlsStream<TcpStream>, Called)>);

impl Callers {
    /// Listens at every address of this machine.
    pub async fn listen(client: Client) -> Result<Self> {
        let listener = TcpListener::bind(("0.0.0.0", layout::AGENT_PORT)).await?;
        let identities = watch::Sender::<Identities>::default();
        let known = identities.subscribe();
        tokio::spawn(learn(client, identities));
        let (sender, receiver) = mpsc::channel(64);
        tokio::spawn(async move {
            loop {
                let Ok((stream, _)) = listener.accept().await else {
                    // Too many open files: some may be closed soon.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let (known, sender) = (known.clone(), sender.clone());
                tokio::spawn(async move {
                    // A caller that gave up calls again, and says why in the operator's log.
                    if let Ok(Ok(caller)) = timeout(GREETING, greet(stream, known)).await {
                        // Fails when nobody serves any more.
                        let _ = sender.send(caller).await;
                    }
                });
            }
        });
        Ok(Self(receiver))
    }
}

impl Listener for Callers {
    type Io = TlsStream<TcpStream>;
    type Addr = Called;

    async fn accept(&mut self) -> (Self::Io, Called) {
        match self.0.recv().await {
            Some(caller) => caller,
            // The listening task never ends.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Called> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Connected<IncomingStream<'_, Callers>> for Called {
    fn connect_info(stream: IncomingStream<'_, Callers>) -> Self {
        stream.remote_addr().clone()
    }
}

async fn greet(
    stream: TcpStream,
    mut known: watch::Receiver<Identities>,
) -> Result<(TlsStream<TcpStream>, Called)> {
    stream.set_nodelay(true)?;
    let address = stream.local_addr()?.ip().to_string();
    let greeting = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
    let name = greeting
        .client_hello()
        .server_name()
        .unwrap_or_default()
        .to_owned();
    let (member, rest) = name.split_once('.').context("a greeting without a name")?;
    let called = Called {
        member: member.to_owned(),
        cluster_uid: rest.split('.').next().unwrap_or_default().to_owned(),
        address,
    };
    // The pod may be quicker than the news of its certificate.
    let config = known
        .wait_for(|known| known.contains_key(&name))
        .await?
        .get(&name)
        .cloned();
    let config = config.context("no certificate of this name")?;
    Ok((greeting.into_stream(config).await?, called))
}

/// Keeps the certificates of all Secrets, for ever.
async fn learn(client: Client, identities: watch::Sender<Identities>) {
    let secrets = Api::<Secret>::all(client);
    let news = watcher(secrets, watcher::Config::default()).default_backoff();
    let mut news = std::pin::pin!(news.applied_objects());
    while let Some(secret) = news.next().await {
        match secret
            .map_err(Into::into)
            .and_then(|secret| members(&secret))
        {
            Ok(members) if members.is_empty() => {}
            Ok(members) => identities.send_modify(|known| known.extend(members)),
            Err(error) => say(&format!("a Secret is unusable: {error:#}")),
        }
    }
}

/// The members that a Secret holds certificates of; none when it is not a cluster's.
fn members(secret: &Secret) -> Result<Identities> {
    let data = secret.data.clone().unwrap_or_default();
    let Some(authority) = data.get("ca.crt").filter(|_| data.contains_key("ca.key")) else {
        return Ok(Identities::new());
    };
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&authority.0)?)?;
    let roots = Arc::new(roots);
    let cluster = secret.labels().get(labels::CLUSTER_UID);
    let cluster = cluster.map_or(INSPECTION, String::as_str);
    let certificates = data.iter().filter_map(|(file, certificate)| {
        let member = file.strip_suffix(".crt").filter(|name| *name != "ca")?;
        Some((member, certificate, data.get(&format!("{member}.key"))?))
    });
    certificates
        .map(|(member, certificate, key)| {
            let name = names::member(member, cluster);
            Ok((name, Arc::new(server(&roots, &certificate.0, &key.0)?)))
        })
        .collect()
}

fn server(roots: &Arc<RootCertStore>, certificate: &[u8], key: &[u8]) -> Result<ServerConfig> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let roots = Arc::clone(roots);
    let callers = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
    let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<Vec<_>, _>>()?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(callers.build()?)
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(key)?)?;
    // As the agent has it.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
