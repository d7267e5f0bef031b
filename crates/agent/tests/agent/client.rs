//! Test CAs, and API clients with or without a certificate.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use backlot_standard::layout::names;
use backlot_standard::view::{ClusterView, SignedView};
use base64::Engine as _;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, PKCS_ED25519};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

use crate::support::{HOST, MEMBER, UID};

/// A certificate authority that issues certificates and signs views.
pub struct TestCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
    seed: KeyPair,
}

impl TestCa {
    pub fn new() -> Self {
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let seed = KeyPair::from_pem(&key.serialize_pem()).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self {
            issuer: CertifiedIssuer::self_signed(params, key).unwrap(),
            seed,
        }
    }

    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate for `name`. An `expired` certificate was valid only in 2001.
    pub fn issue(&self, name: &str, expired: bool) -> (String, KeyPair) {
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        if expired {
            params.not_before = rcgen::date_time_ymd(2001, 1, 1);
            params.not_after = rcgen::date_time_ymd(2001, 4, 1);
        }
        let certificate = params.signed_by(&key, &*self.issuer).unwrap();
        (certificate.pem(), key)
    }

    pub fn sign(&self, view: &ClusterView) -> SignedView {
        let payload = serde_json::to_string(view).unwrap();
        let key =
            ring::signature::Ed25519KeyPair::from_pkcs8_maybe_unchecked(&self.seed.serialize_der())
                .unwrap();
        let signature =
            base64::engine::general_purpose::STANDARD.encode(key.sign(payload.as_bytes()));
        SignedView { payload, signature }
    }
}

/// An API client with its TLS identity and target member.
pub struct Client {
    config: Arc<ClientConfig>,
    address: (String, u16),
    member: String,
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub body: String,
}

impl Response {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }
}

impl Client {
    pub fn new(trust: &TestCa, identity: Option<(String, KeyPair)>, port: u16) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(der(&trust.pem())).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots);
        let config = match identity {
            Some((certificate, key)) => {
                let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
                builder
                    .with_client_auth_cert(vec![der(&certificate)], key)
                    .unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        Self {
            config: Arc::new(config),
            address: (HOST.to_owned(), port),
            member: MEMBER.to_owned(),
        }
    }

    /// Points this client at another member.
    pub fn towards(mut self, member: &str, host: &str) -> Self {
        member.clone_into(&mut self.member);
        host.clone_into(&mut self.address.0);
        self
    }

    pub fn open(&self) -> std::io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let stream = TcpStream::connect((self.address.0.as_str(), self.address.1))?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        let name = ServerName::try_from(names::member(&self.member, UID)).unwrap();
        let connection =
            ClientConnection::new(self.config.clone(), name).map_err(std::io::Error::other)?;
        Ok(StreamOwned::new(connection, stream))
    }

    pub fn request(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &[u8],
    ) -> std::io::Result<Response> {
        let mut stream = self.open()?;
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nhost: member\r\nconnection: close\r\ncontent-length: \
             {}\r\n{headers}\r\n",
            body.len()
        )?;
        stream.write_all(body)?;
        let mut bytes = vec![];
        // The server may close the connection without a TLS `close_notify`.
        let read = stream.read_to_end(&mut bytes);
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            return Err(read
                .err()
                .unwrap_or_else(|| std::io::Error::other("no answer")));
        };
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .unwrap_or(0);
        Ok(Response {
            status,
            body: body.to_owned(),
        })
    }

    pub fn get(&self, path: &str) -> std::io::Result<Response> {
        self.request("GET", path, "", b"")
    }
}

pub fn der(pem: &str) -> CertificateDer<'static> {
    rustls::pki_types::pem::PemObject::from_pem_slice(pem.as_bytes()).unwrap()
}
