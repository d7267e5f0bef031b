//! The cluster's certificate authority (CA), and the certificates and kubeconfigs that it issues.
//!
//! Each certificate is created once per cluster and is valid until 2044.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};

use crate::files::write;
use crate::layout::{API_SERVICE, CONTROL_PLANE, Layout};

/// The Kubernetes group with unrestricted access.
pub const ADMINISTRATORS: &str = "system:masters";

/// A certificate and its key, in files.
#[derive(Debug)]
pub struct Identity {
    /// The certificate, PEM.
    pub certificate: PathBuf,
    /// The private key, PEM.
    pub key: PathBuf,
}

/// The CA of a cluster.
#[derive(Debug)]
pub struct CertificateAuthority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Loads the cluster's CA, and creates it if needed.
    ///
    /// # Errors
    /// The CA cannot be generated, stored or parsed.
    pub fn open(layout: &Layout) -> Result<Self> {
        Self::open_in(layout.certificates(), "backlot-development-cluster")
    }

    /// Loads or creates the CA with which aggregated API servers authenticate the API server. It
    /// must differ from the CA for user certificates.
    ///
    /// # Errors
    /// The CA cannot be generated, stored or parsed.
    pub fn front_proxy(&self) -> Result<Self> {
        Self::open_in(self.directory.join("front-proxy"), "backlot-front-proxy")
    }

    fn open_in(directory: PathBuf, name: &str) -> Result<Self> {
        let files = identity(&directory, "ca");
        if !files.certificate.exists() {
            let key = KeyPair::generate().context("generate the CA key")?;
            let mut params = params(name, None);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.key_usages = vec![
                KeyUsagePurpose::KeyCertSign,
                KeyUsagePurpose::CrlSign,
                KeyUsagePurpose::DigitalSignature,
            ];
            let certificate = params
                .self_signed(&key)
                .context("sign the CA certificate")?;
            store(&files, &certificate.pem(), &key.serialize_pem())?;
        }
        let key = KeyPair::from_pem(&read(&files.key)?).context("read the CA key")?;
        let issuer = Issuer::from_ca_cert_pem(&read(&files.certificate)?, key)
            .context("read the CA certificate")?;
        Ok(Self { directory, issuer })
    }

    /// Returns the paths of the CA's certificate and key.
    pub fn files(&self) -> Identity {
        identity(&self.directory, "ca")
    }

    /// Returns the paths of the private and public key for service account tokens.
    ///
    /// # Errors
    /// The keys are missing and cannot be created.
    pub fn token_keys(&self) -> Result<(PathBuf, PathBuf)> {
        let [private, public] =
            ["key", "pub"].map(|kind| self.directory.join(format!("service-accounts.{kind}")));
        if !public.exists() {
            let key = KeyPair::generate().context("generate the token key")?;
            write(&private, key.serialize_pem())?;
            write(&public, key.public_key_pem())?;
        }
        Ok((private, public))
    }

    /// The API server's certificate.
    ///
    /// # Errors
    /// The certificate is missing and cannot be issued.
    pub fn api_server(&self, external_address: IpAddr) -> Result<Identity> {
        let mut names: Vec<String> = [
            "kubernetes",
            "kubernetes.default",
            "kubernetes.default.svc",
            "kubernetes.default.svc.cluster.local",
            "localhost",
        ]
        .map(String::from)
        .to_vec();
        names.extend([
            external_address.to_string(),
            CONTROL_PLANE.to_string(),
            API_SERVICE.to_string(),
            "127.0.0.1".to_owned(),
        ]);
        // The file name includes the address, because the slot can change after a reboot.
        self.issue(
            &format!("kube-apiserver-{external_address}"),
            "kube-apiserver",
            None,
            &names,
        )
    }

    /// A kubelet's server certificate.
    ///
    /// # Errors
    /// The certificate is missing and cannot be issued.
    pub fn kubelet_server(&self, node: &str, address: IpAddr) -> Result<Identity> {
        self.issue(
            &format!("{node}-server"),
            &format!("system:node:{node}"),
            Some("system:nodes"),
            &[node.to_owned(), address.to_string()],
        )
    }

    /// A client's certificate: `user` in `group`.
    ///
    /// # Errors
    /// The certificate is missing and cannot be issued.
    pub fn client(&self, file: &str, user: &str, group: &str) -> Result<Identity> {
        self.issue(file, user, Some(group), &[])
    }

    /// Writes a kubeconfig with an embedded client certificate and returns its path.
    ///
    /// # Errors
    /// The certificate cannot be issued or the kubeconfig cannot be written.
    pub fn kubeconfig(&self, user: &str, group: &str, server: IpAddr) -> Result<PathBuf> {
        let file = user.replace(':', "-");
        let path = self.directory.join(format!("{file}.kubeconfig"));
        let content = self.kubeconfig_text(&file, user, group, server, "backlot")?;
        write(&path, content)?;
        Ok(path)
    }

    /// Returns the content of a kubeconfig as JSON, which is valid YAML.
    ///
    /// # Errors
    /// The client certificate cannot be issued, or a certificate or key cannot be read.
    pub fn kubeconfig_text(
        &self,
        file: &str,
        user: &str,
        group: &str,
        server: IpAddr,
        context: &str,
    ) -> Result<String> {
        let client = self.client(file, user, group)?;
        let embed = |path: &Path| -> Result<String> { Ok(base64(&read(path)?)) };
        let config = serde_json::json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": context,
            "clusters": [{"name": context, "cluster": {
                "server": format!("https://{server}:6443"),
                "certificate-authority-data": embed(&self.files().certificate)?,
            }}],
            "users": [{"name": context, "user": {
                "client-certificate-data": embed(&client.certificate)?,
                "client-key-data": embed(&client.key)?,
            }}],
            "contexts": [{"name": context, "context": {"cluster": context, "user": context}}],
        });
        Ok(serde_json::to_string_pretty(&config)?)
    }

    fn issue(
        &self,
        file: &str,
        user: &str,
        group: Option<&str>,
        names: &[String],
    ) -> Result<Identity> {
        let files = identity(&self.directory, file);
        if files.certificate.exists() {
            return Ok(files);
        }
        let key = KeyPair::generate().with_context(|| format!("generate the key of {user}"))?;
        let mut params = params(user, group);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !names.is_empty() {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
            params.subject_alt_names = CertificateParams::new(names.to_vec())
                .context("parse the certificate's subject alternative names")?
                .subject_alt_names;
        }
        let certificate = params
            .signed_by(&key, &self.issuer)
            .with_context(|| format!("sign the certificate of {user}"))?;
        store(&files, &certificate.pem(), &key.serialize_pem())?;
        Ok(files)
    }
}

fn params(user: &str, group: Option<&str>) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, user);
    if let Some(group) = group {
        name.push(DnType::OrganizationName, group);
    }
    params.distinguished_name = name;
    params.not_before = date_time_ymd(2024, 1, 1);
    params.not_after = date_time_ymd(2044, 1, 1);
    params
}

fn identity(directory: &Path, file: &str) -> Identity {
    Identity {
        certificate: directory.join(format!("{file}.crt")),
        key: directory.join(format!("{file}.key")),
    }
}

/// Writes a certificate and its private key. The key is written first, so that a certificate never
/// exists without it.
fn store(files: &Identity, certificate: &str, key: &str) -> Result<()> {
    write(&files.key, key)?;
    write(&files.certificate, certificate)
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

fn base64(text: &str) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(text)
}
