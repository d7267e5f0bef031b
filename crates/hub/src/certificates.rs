//! TLS between the hub and the API server: the hub's serving certificate, whose CA is published in
//! the APIService, and the front proxy CA. Both are reloaded every minute. So is the certificate of
//! a console without a hub.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backlot_kubeio::errors::describe;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::json;
use tokio::sync::watch::{Receiver, channel};

use crate::https::Tls;

const SECRET: &str = "backlot-hub-tls";
const API_SERVICE: &str = "v1beta1.fleet.backlot.dev";

/// TLS configurations of the hub's ports.
pub(crate) struct Ports {
    /// TLS configuration for ports that require no client certificate.
    pub public: Receiver<Tls>,
    /// TLS configuration that accepts only the API server, whose user identity headers are
    /// therefore trusted.
    pub front_proxy: Receiver<Tls>,
}

/// Loads the TLS configurations and spawns a task that reloads them. Fails if the first load fails.
pub(crate) async fn load_and_refresh(client: Client) -> Result<Ports> {
    let [(public_sender, public), (proxy_sender, front_proxy)] = load(&client).await?.map(channel);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_mins(1)).await;
            match load(&client).await {
                Ok([public, front_proxy]) => {
                    public_sender.send_replace(public);
                    proxy_sender.send_replace(front_proxy);
                }
                Err(error) => {
                    tracing::warn!(
                        error = describe(&*error),
                        "failed to reload certificates; keeping the current ones"
                    );
                }
            }
        }
    });
    Ok(Ports {
        public,
        front_proxy,
    })
}

async fn load(client: &Client) -> Result<[Tls; 2]> {
    let secrets = Api::<Secret>::default_namespaced(client.clone());
    let secret = match secrets.get_opt(SECRET).await? {
        Some(secret) => secret,
        None => {
            secrets
                .create(&PostParams::default(), &issue(client.default_namespace())?)
                .await?
        }
    };
    let data = secret.data.unwrap_or_default();
    let entry = |key: &str| {
        data.get(key)
            .with_context(|| format!("the Secret {SECRET} is missing the key {key}"))
    };
    let (chain, key) = (&entry("tls.crt")?.0, &entry("tls.key")?.0);
    let (verifier, names) = front_proxy(client).await?;
    let both = [
        tls(chain, key, WebPkiClientVerifier::no_client_auth(), vec![])?,
        tls(chain, key, verifier, names)?,
    ];
    publish(client, entry("ca.crt")?).await?;
    Ok(both)
}

fn tls(
    chain: &[u8],
    key: &[u8],
    verifier: Arc<dyn ClientCertVerifier>,
    allowed_names: Vec<String>,
) -> Result<Tls> {
    let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>()?;
    let config = ServerConfig::builder()
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(key)?)?;
    Ok(Tls {
        config: Arc::new(config),
        allowed_names,
    })
}

/// Returns the TLS configuration of a console without a hub: the certificate in `directory`, or else
/// a self-signed one for its Service in `namespace`.
pub(crate) fn for_console(directory: Option<PathBuf>, namespace: &str) -> Result<Receiver<Tls>> {
    let public =
        |chain: &[u8], key: &[u8]| tls(chain, key, WebPkiClientVerifier::no_client_auth(), vec![]);
    let Some(directory) = directory else {
        let names = [
            "localhost".to_owned(),
            format!("backlot-console.{namespace}.svc"),
        ];
        let issued = rcgen::generate_simple_self_signed(names)?;
        let (chain, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
        return Ok(channel(public(chain.as_bytes(), key.as_bytes())?).1);
    };
    let read = move |directory: &Path| {
        let file =
            |name| fs::read(directory.join(name)).with_context(|| format!("cannot read {name}"));
        public(&file("tls.crt")?, &file("tls.key")?)
    };
    let (sender, receiver) = channel(read(&directory)?);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_mins(1)).await;
            match read(&directory) {
                Ok(renewed) => drop(sender.send_replace(renewed)),
                Err(error) => tracing::warn!(
                    error = describe(&*error),
                    "failed to reload the certificate; keeping the current one"
                ),
            }
        }
    });
    Ok(receiver)
}

/// Issues a CA and a serving certificate. The CA key is discarded, so it signs nothing else.
fn issue(namespace: &str) -> Result<Secret> {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.distinguished_name
        .push(DnType::CommonName, "backlot-hub authority");
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
    let names = [
        "backlot-hub".to_owned(),
        "localhost".to_owned(),
        format!("backlot-hub.{namespace}.svc"),
        format!("backlot-console.{namespace}.svc"),
    ];
    let mut serving = CertificateParams::new(names)?;
    let key = KeyPair::generate()?;
    serving
        .distinguished_name
        .push(DnType::CommonName, "backlot-hub");
    let serving = serving.signed_by(&key, &ca)?;
    Ok(serde_json::from_value(json!({
        "metadata": {"name": SECRET},
        "type": "kubernetes.io/tls",
        "stringData": {"ca.crt": ca.pem(), "tls.crt": serving.pem(), "tls.key": key.serialize_pem()},
    }))?)
}

async fn publish(client: &Client, ca: &ByteString) -> Result<()> {
    let api = Api::<APIService>::all(client.clone());
    if api
        .get(API_SERVICE)
        .await?
        .spec
        .and_then(|it| it.ca_bundle)
        .as_ref()
        != Some(ca)
    {
        let patch = Patch::Merge(json!({"spec": {"caBundle": ca}}));
        api.patch(API_SERVICE, &PatchParams::default(), &patch)
            .await?;
    }
    Ok(())
}

async fn front_proxy(client: &Client) -> Result<(Arc<dyn ClientCertVerifier>, Vec<String>)> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    let data = api
        .get("extension-apiserver-authentication")
        .await?
        .data
        .unwrap_or_default();
    let ca_bundle = data.get("requestheader-client-ca-file");
    let ca_bundle = ca_bundle.context(
        "the API server has no aggregation layer configured: start kube-apiserver with --requestheader-client-ca-file",
    )?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_bundle.as_bytes()) {
        roots.add(certificate?)?;
    }
    let names = data
        .get("requestheader-allowed-names")
        .map_or("[]", String::as_str);
    Ok((
        WebPkiClientVerifier::builder(Arc::new(roots)).build()?,
        serde_json::from_str(names)?,
    ))
}
