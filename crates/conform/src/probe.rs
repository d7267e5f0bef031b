//! The kubelet's readiness probe: HTTPS without certificate verification, as in Kubernetes.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use backlot_standard::layout;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme, StreamOwned};

/// Timeout for each step of a probe.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A client for the agents' readiness endpoint.
#[derive(Clone, Debug)]
pub struct Probe(Arc<ClientConfig>);

impl Probe {
    /// Creates a probe client.
    ///
    /// # Errors
    ///
    /// Fails if the crypto provider does not support TLS 1.3.
    pub fn new() -> Result<Self, rustls::Error> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate))
            .with_no_client_auth();
        Ok(Self(Arc::new(config)))
    }

    /// Whether the agent at `address` reports its member as ready.
    pub fn is_ready(&self, address: &str) -> bool {
        self.request(address)
            .is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    }

    fn request(&self, address: &str) -> Option<String> {
        let address = SocketAddr::new(address.parse().ok()?, layout::AGENT_PORT);
        let stream = TcpStream::connect_timeout(&address, TIMEOUT).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        stream.set_write_timeout(Some(TIMEOUT)).ok()?;
        let name = ServerName::try_from("probe.internal").ok()?;
        let mut stream = StreamOwned::new(
            ClientConnection::new(Arc::clone(&self.0), name).ok()?,
            stream,
        );
        stream
            .write_all(b"GET /readyz HTTP/1.1\r\nhost: probe.internal\r\nconnection: close\r\n\r\n")
            .ok()?;
        let mut response = [0; 64];
        let read = stream.read(&mut response).ok()?;
        Some(String::from_utf8_lossy(&response[..read]).into_owned())
    }
}

#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::ring::default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
