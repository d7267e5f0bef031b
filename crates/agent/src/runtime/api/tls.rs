//! Mutual TLS 1.3: the agent's identity and the authentication of its peers (ADR 4).
//!
//! Invariants: a client certificate must be signed by the cluster's CA. A client is identified by
//! the DNS name in its certificate, never by its address. Validity dates are ignored, so an expired
//! certificate cannot isolate a member.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use backlot_standard::layout::{agent_protocol, names};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore,
    ServerConfig, SignatureScheme,
};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::log::{self, Level};

/// The identity of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Peer {
    /// The operator of this cluster.
    Operator,
    /// A backup or restore pod (mover) of this database.
    Mover,
    /// A member of this cluster.
    Member(String),
    /// A client without a certificate, or with an unrecognized name.
    Anonymous,
}

/// The member's certificate and trusted CAs, as last read from the projected volume.
#[derive(Clone)]
pub struct Identity {
    /// Configuration for new connections.
    pub config: Arc<ServerConfig>,
    /// Configuration for connections to other members.
    pub client: Arc<ClientConfig>,
    /// Ed25519 public keys of the trusted CAs, used to verify the signature on the operator's
    /// configuration.
    pub ca_keys: Vec<Vec<u8>>,
    /// The contents of `ca.crt`.
    pub ca_bundle: Vec<u8>,
    verifier: Arc<AnyDate>,
    files: Vec<FileState>,
    /// The directory in which the TLS certificate, key and CA bundle are mounted.
    pub directory: PathBuf,
    namespace: Option<String>,
}

type FileState = Option<(u64, std::time::SystemTime, u64)>;

/// Why the agent's TLS certificate and key cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {problem}")]
pub struct IdentityError {
    file: String,
    problem: IdentityProblem,
}

/// The cause of an [`IdentityError`].
#[derive(Debug, thiserror::Error)]
enum IdentityProblem {
    #[error(transparent)]
    Unreadable(#[from] std::io::Error),
    #[error(transparent)]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("{0}")]
    Der(x509_parser::nom::Err<x509_parser::error::X509Error>),
    #[error("the PEM file contains no certificate")]
    NoCertificate,
    #[error("the CA's key is not an Ed25519 key")]
    UnsupportedCaKey,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

impl Identity {
    /// Reads `ca.crt`, `tls.crt` and `tls.key` from `directory`. Handshakes with peers of another
    /// namespace fail.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or invalid, or a CA key is not an Ed25519 key.
    pub fn load(directory: &Path, namespace: Option<&str>) -> Result<Self, IdentityError> {
        let error = |file: &str, problem: IdentityProblem| IdentityError {
            file: directory.join(file).display().to_string(),
            problem,
        };
        let files = file_states(directory);
        let read = |file| std::fs::read(directory.join(file)).map_err(|it| error(file, it.into()));
        let ca_bundle = read("ca.crt")?;
        let chain = certificates(&read("tls.crt")?).map_err(|problem| error("tls.crt", problem))?;
        let key = PrivateKeyDer::from_pem_file(directory.join("tls.key"))
            .map_err(|problem| error("tls.key", problem.into()))?;
        let mut roots = RootCertStore::empty();
        let mut ca_keys = vec![];
        for ca in certificates(&ca_bundle).map_err(|problem| error("ca.crt", problem))? {
            ca_keys.push(public_key(&ca).map_err(|problem| error("ca.crt", problem))?);
            roots
                .add(ca)
                .map_err(|problem| error("ca.crt", problem.into()))?;
        }
        let roots = Arc::new(roots);
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut client = client_config(&roots, &provider, chain.clone(), key.clone_key())
            .map_err(|problem| error("tls.crt", problem))?;
        let inner = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .allow_unauthenticated()
            .build()
            .map_err(|problem| error("ca.crt", problem.into()))?;
        let verifier = Arc::new(AnyDate { inner });
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|problem| error("tls.crt", problem.into()))?
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(chain, key)
            .map_err(|problem| error("tls.crt", problem.into()))?;
        // Few, long connections: tickets and caches would only cost memory.
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        if let Some(protocol) = namespace.map(agent_protocol) {
            // The kubelet's probes offer plain HTTP.
            config.alpn_protocols = vec![protocol.clone(), b"http/1.1".to_vec()];
            client.alpn_protocols = vec![protocol];
        }
        Ok(Self {
            config: Arc::new(config),
            client: Arc::new(client),
            ca_keys,
            ca_bundle,
            verifier,
            files,
            directory: directory.to_owned(),
            namespace: namespace.map(str::to_owned),
        })
    }

    /// Whether a trusted CA has signed this certificate.
    pub fn trusts(&self, certificate: &CertificateDer<'_>) -> bool {
        let verdict = self
            .verifier
            .verify_client_cert(certificate, &[], UnixTime::now());
        verdict.is_ok()
    }

    /// Reloads the agent's TLS certificate and key. Returns `None` if the files are unchanged.
    pub fn reload(&self) -> Option<Result<Self, IdentityError>> {
        (file_states(&self.directory) != self.files)
            .then(|| Self::load(&self.directory, self.namespace.as_deref()))
    }
}

fn client_config(
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ClientConfig, IdentityProblem> {
    let inner = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
    let verifier = AnyDateServer {
        inner: inner.build()?,
    };
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(chain, key)?;
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Reloads renewed certificates. Keeps the current identity if the new files are invalid.
pub fn refresh(identity: &RefCell<Identity>) {
    let reloaded = identity.borrow().reload();
    match reloaded {
        None => {}
        Some(Ok(new)) => {
            log::event(
                Level::Info,
                "the agent reloaded its renewed TLS certificate",
                &[],
            );
            identity.replace(new);
        }
        Some(Err(error)) => {
            log::event(
                Level::Error,
                "the agent's renewed TLS certificate or key is invalid; keeping the previous \
                 certificate",
                &[("error", &error)],
            );
        }
    }
}

/// Identifies a client by the DNS names in its verified certificate.
pub fn peer(certificates: Option<&[CertificateDer<'_>]>, cluster_uid: &str) -> Peer {
    let Some(leaf) = certificates.and_then(<[_]>::first) else {
        return Peer::Anonymous;
    };
    let names = dns_names(leaf);
    if names.contains(&names::operator(cluster_uid)) {
        return Peer::Operator;
    }
    if names.contains(&names::mover(cluster_uid)) {
        return Peer::Mover;
    }
    let suffix = names::member("", cluster_uid);
    match names.iter().find_map(|name| name.strip_suffix(&suffix)) {
        Some(member) if !member.is_empty() && !member.contains('.') => {
            Peer::Member(member.to_owned())
        }
        _ => Peer::Anonymous,
    }
}

fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else {
        return vec![];
    };
    let Ok(Some(extension)) = parsed.subject_alternative_name() else {
        return vec![];
    };
    let dns = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    };
    extension
        .value
        .general_names
        .iter()
        .filter_map(dns)
        .collect()
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, IdentityProblem> {
    let found = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() {
        Err(IdentityProblem::NoCertificate)
    } else {
        Ok(found)
    }
}

fn public_key(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, IdentityProblem> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(IdentityProblem::Der)?;
    let key = parsed.public_key().subject_public_key.data.to_vec();
    if key.len() == 32 {
        Ok(key)
    } else {
        Err(IdentityProblem::UnsupportedCaKey)
    }
}

/// Inode, modification time and size of each file. Projected files are replaced atomically, so this
/// is enough to detect changes.
fn file_states(directory: &Path) -> Vec<FileState> {
    let state = |name: &&str| {
        let metadata = std::fs::metadata(directory.join(name)).ok()?;
        Some((
            std::os::unix::fs::MetadataExt::ino(&metadata),
            metadata.modified().ok()?,
            metadata.len(),
        ))
    };
    ["ca.crt", "tls.crt", "tls.key"].iter().map(state).collect()
}

/// The certificate's `notBefore` time. A chain of only leaf and CA is always valid at that time,
/// regardless of the current clock.
fn valid_from(certificate: &CertificateDer<'_>) -> Result<UnixTime, rustls::Error> {
    let (_, parsed) = X509Certificate::from_der(certificate)
        .map_err(|_| rustls::Error::from(CertificateError::BadEncoding))?;
    let first = u64::try_from(parsed.validity().not_before.timestamp()).unwrap_or(0);
    Ok(UnixTime::since_unix_epoch(Duration::from_secs(first)))
}

/// A TLS client certificate verifier that ignores the certificate's validity period.
#[derive(Debug)]
struct AnyDate {
    inner: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for AnyDate {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.inner
            .verify_client_cert(end_entity, intermediates, valid_from(end_entity)?)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// A TLS verifier for another member's server certificate that ignores the validity period.
#[derive(Debug)]
struct AnyDateServer {
    inner: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for AnyDateServer {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let then = valid_from(end_entity)?;
        self.inner
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, then)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
