//! Trust between the hub and the API server in front of it: the hub's own certificate, which the APIService names, and the
//! authority of the front proxy. Both are read again every minute.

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

/// TLS for the two kinds of ports.
pub(crate) struct Ports {
    /// Anybody may connect.
    pub public: Receiver<Tls>,
    /// Only the API server may, whose word on who asks is then believed.
    pub front_proxy: Receiver<Tls>,
}

pub(crate) async fn keep(client: Client) -> Result<Ports> {
    let [(for_all, public), (for_proxy, front_proxy)] = load(&client).await?.map(channel);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_mins(1)).await;
            match load(&client).await {
                Ok([public, front_proxy]) => {
                    for_all.send_replace(public);
                    for_proxy.send_replace(front_proxy);
                }
                Err(error) => {
                    tracing::warn!(error = describe(&*error), "certificates stay as they are");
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
            .with_context(|| format!("the Secret {SECRET} has no {key}"))
    };
    let tls = |verifier, allowed_names| -> Result<Tls> {
        let chain =
            CertificateDer::pem_slice_iter(&entry("tls.crt")?.0).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(&entry("tls.key")?.0)?;
        let config = ServerConfig::builder()
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)?;
        Ok(Tls {
            config: Arc::new(config),
            allowed_names,
        })
    };
    let (verifier, names) = front_proxy(client).await?;
    let both = [
        tls(WebPkiClientVerifier::no_client_auth(), vec![])?,
        tls(verifier, names)?,
    ];
    publish(client, entry("ca.crt")?).await?;
    Ok(both)
}

/// The authority's key is thrown away: it signs nothing else.
fn issue(namespace: &str) -> Result<Secret> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority
        .distinguished_name
        .push(DnType::CommonName, "backlot-hub authority");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let names = [
        "backlot-hub".to_owned(),
        "localhost".to_owned(),
        format!("backlot-hub.{namespace}.svc"),
        format!("backlot-page.{namespace}.svc"),
    ];
    let mut own = CertificateParams::new(names)?;
    let key = KeyPair::generate()?;
    own.distinguished_name
        .push(DnType::CommonName, "backlot-hub");
    let own = own.signed_by(&key, &authority)?;
    Ok(serde_json::from_value(json!({
        "metadata": {"name": SECRET},
        "type": "kubernetes.io/tls",
        "stringData": {"ca.crt": authority.pem(), "tls.crt": own.pem(), "tls.key": key.serialize_pem()},
    }))?)
}

async fn publish(client: &Client, authority: &ByteString) -> Result<()> {
    let api = Api::<APIService>::all(client.clone());
    if api
        .get(API_SERVICE)
        .await?
        .spec
        .and_then(|it| it.ca_bundle)
        .as_ref()
        != Some(authority)
    {
        let patch = Patch::Merge(json!({"spec": {"caBundle": authority}}));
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
    let authorities = data.get("requestheader-client-ca-file");
    let authorities = authorities.context(
        "the API server has no aggregation layer: it needs --requestheader-client-ca-file",
    )?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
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
