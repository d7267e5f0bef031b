//! The client certificate by which Prometheus reads the metrics of all members (ADR 22).

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};

use crate::security::own_secrets::get_or_create;
use crate::settings::Settings;

const SECRET: &str = "backlot-monitor";
const CERTIFICATE: &str = "tls.crt";

/// The certificate's SHA-256 fingerprint in lowercase hex, or `None` if monitoring is disabled. A
/// Secret without a certificate blocks scraping but does not stop the operator.
///
/// # Errors
///
/// Fails if the Secret cannot be read or created.
pub(crate) async fn fingerprint(
    client: &Client,
    settings: &Settings,
) -> anyhow::Result<Option<String>> {
    if !settings.monitor {
        return Ok(None);
    }
    let entries = || {
        let generated = rcgen::generate_simple_self_signed([SECRET.to_owned()])?;
        let entries = [
            (CERTIFICATE, generated.cert.pem()),
            ("tls.key", generated.signing_key.serialize_pem()),
        ];
        Ok(entries
            .map(|(key, value)| (key.to_owned(), value.into_bytes()))
            .into())
    };
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &settings.operator_namespace);
    let secret =
        get_or_create::<anyhow::Error>(secrets, SECRET, &settings.platform, entries).await?;
    let pem = secret.data.as_ref().and_then(|it| it.get(CERTIFICATE));
    let Some(certificate) = pem.and_then(|it| CertificateDer::from_pem_slice(&it.0).ok()) else {
        tracing::error!(
            "Secret {SECRET} has no valid certificate in {CERTIFICATE}, so member metrics cannot be scraped. Delete the Secret and restart the operator"
        );
        // An empty fingerprint matches no certificate. `None` would open the engines' own metrics
        // ports.
        return Ok(Some(String::new()));
    };
    Ok(Some(format!("{:x}", Sha256::digest(certificate))))
}
