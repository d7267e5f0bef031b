//! The mutual TLS listener of the simulated agents. Each Database has its own CA, and SNI selects
//! the member.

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

use crate::log_progress;

/// Replaces the cluster UID in the server names of image inspections, which belong to no Database.
const INSPECTION: &str = "inspection";
/// Timeout for a handshake, including the wait for its certificate.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// TLS configurations by server name.
type Identities = HashMap<String, Arc<ServerConfig>>;

/// The member that a connection is addressed to.
#[derive(Clone, Debug)]
pub struct Destination {
    /// Name of the database member.
    pub member: String,
    /// UID of the member's database cluster.
    pub cluster_uid: String,
    /// The pod's address.
    pub address: String,
}

/// Connections to all agents, after their handshake.
pub struct Connections(mpsc::Receiver<(TlsStream<TcpStream>, Destination)>);

impl Connections {
    /// Listens at every address of this machine.
    ///
    /// # Errors
    ///
    /// Fails if the agent port cannot be bound.
    pub async fn listen(client: Client) -> Result<Self> {
        let listener = TcpListener::bind(("0.0.0.0", layout::AGENT_PORT)).await?;
        let identities = watch::Sender::<Identities>::default();
        let known = identities.subscribe();
        tokio::spawn(watch_certificates(client, identities));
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
                    // The operator logs and retries a failed handshake.
                    if let Ok(Ok(caller)) =
                        timeout(HANDSHAKE_TIMEOUT, handshake(stream, known)).await
                    {
                        // Sending fails only after the server has stopped.
                        let _ = sender.send(caller).await;
                    }
                });
            }
        });
        Ok(Self(receiver))
    }
}

impl Listener for Connections {
    type Io = TlsStream<TcpStream>;
    type Addr = Destination;

    async fn accept(&mut self) -> (Self::Io, Destination) {
        match self.0.recv().await {
            Some(caller) => caller,
            // The listening task never ends.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Destination> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Connected<IncomingStream<'_, Connections>> for Destination {
    fn connect_info(stream: IncomingStream<'_, Connections>) -> Self {
        stream.remote_addr().clone()
    }
}

async fn handshake(
    stream: TcpStream,
    mut known: watch::Receiver<Identities>,
) -> Result<(TlsStream<TcpStream>, Destination)> {
    stream.set_nodelay(true)?;
    let address = stream.local_addr()?.ip().to_string();
    let greeting = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
    let name = greeting
        .client_hello()
        .server_name()
        .unwrap_or_default()
        .to_owned();
    let (member, rest) = name
        .split_once('.')
        .context("the TLS client hello has no server name")?;
    let destination = Destination {
        member: member.to_owned(),
        cluster_uid: rest.split('.').next().unwrap_or_default().to_owned(),
        address,
    };
    // The connection may arrive before the watch delivers the certificate.
    let config = known
        .wait_for(|known| known.contains_key(&name))
        .await?
        .get(&name)
        .cloned();
    let config = config.context("no certificate of this name")?;
    Ok((greeting.into_stream(config).await?, destination))
}

/// Watches Secrets and loads their certificates. Never returns.
async fn watch_certificates(client: Client, identities: watch::Sender<Identities>) {
    let secrets = Api::<Secret>::all(client);
    let events = watcher(secrets, watcher::Config::default()).default_backoff();
    let mut events = std::pin::pin!(events.applied_objects());
    while let Some(secret) = events.next().await {
        match secret
            .map_err(Into::into)
            .and_then(|secret| members(&secret))
        {
            Ok(members) if members.is_empty() => {}
            Ok(members) => identities.send_modify(|known| known.extend(members)),
            Err(error) => log_progress(&format!("a Secret is unusable: {error:#}")),
        }
    }
}

/// Returns the member identities in a cluster Secret, or none for any other Secret.
fn members(secret: &Secret) -> Result<Identities> {
    let data = secret.data.clone().unwrap_or_default();
    let Some(ca) = data.get("ca.crt").filter(|_| data.contains_key("ca.key")) else {
        return Ok(Identities::new());
    };
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&ca.0)?)?;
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
    // Disable session resumption, as the real agent does.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
