//! Obtains a certificate from a cert-manager issuer through a `CertificateRequest` (ADR 23). The
//! private key stays in the cluster's Secret. Renewal and trust work as with the operator's own CA.
//!
//! Invariant: a certificate is accepted only if it matches the key and all requested names.

use backlot_api::database::IssuerRef;
use backlot_api::{Database, labels};
use backlot_core::model::platform::Platform;
use backlot_core::records::keyring::{CertificateTerms, Pair, Signed};
use backlot_kubeio::errors::describe;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::{SignedDuration, Timestamp};
use kube::api::{Api, DeleteParams, DynamicObject, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Client, Resource as _, ResourceExt as _};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PublicKeyData as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use x509_parser::error::{PEMError, X509Error};
use x509_parser::extensions::GeneralName;
use x509_parser::nom;
use x509_parser::pem::Pem;

/// Why cert-manager provided no certificate.
#[derive(Debug, thiserror::Error)]
pub enum IssuerError {
    /// The issuer has refused the certificate request, or has not answered it.
    #[error("{0}")]
    NotSigned(String),
    /// A request to the API of cert-manager failed.
    #[error("{}", explain(.0))]
    Api(#[source] Box<kube::Error>),
}

/// Why an issued certificate is not usable.
#[derive(Debug, thiserror::Error)]
enum CertificateError {
    #[error("the issuer's response has no CA certificate, which clients need to verify the server")]
    MissingCa,
    #[error("the certificate cannot be parsed ({0})")]
    Pem(nom::Err<PEMError>),
    #[error("the certificate cannot be parsed ({0})")]
    X509(nom::Err<X509Error>),
    #[error("the issued certificate does not match the private key of the request")]
    WrongKey,
    #[error("the certificate lacks the DNS name {0}")]
    MissingName(String),
    #[error("the certificate or its CA has expired or cannot be parsed")]
    Expired,
}

/// Time after which a pending certificate request is reported as an error.
const ISSUE_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// Age at which a failed certificate request is recreated. cert-manager never retries a failed
/// request.
const RETRY_DELAY: SignedDuration = SignedDuration::from_mins(10);

/// A cert-manager `CertificateRequest` for one private key and the desired certificate properties.
pub(crate) struct Request<'a> {
    api: Api<DynamicObject>,
    name: String,
    key: KeyPair,
    names: Vec<String>,
    issuer: &'a IssuerRef,
    spec: Value,
    database: &'a Database,
}

impl<'a> Request<'a> {
    /// Builds the certificate request without sending it. `key` is in PEM format.
    pub(crate) fn new(
        client: Client,
        database: &'a Database,
        issuer: &'a IssuerRef,
        (key, terms): (&str, &CertificateTerms),
    ) -> Result<Self, rcgen::Error> {
        // Other clients trust the issuer too, so Database `bank` in namespace `com` must not obtain
        // a certificate for `bank.com`.
        let mut names = terms.names.clone();
        names.retain(|it| it.matches('.').count() > 1);
        let (key, mut params) = (
            KeyPair::from_pem(key)?,
            CertificateParams::new(names.clone())?,
        );
        params.distinguished_name = DistinguishedName::new();
        // Issuers require one of the DNS names as common name, which is limited to 64 characters
        // (RFC 5280, A.1).
        if let Some(name) = names
            .iter()
            .find(|it| it.len() <= 64 && !it.starts_with('*'))
        {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        let duration = format!("{}s", terms.duration.as_secs());
        let identity =
            Sha256::digest(json!([key.der_bytes(), names, issuer, duration]).to_string());
        let spec = json!({
            "request": BASE64.encode(params.serialize_request(&key)?.pem()?),
            "issuerRef": issuer,
            "duration": duration,
            "usages": ["digital signature", "server auth"],
        });
        let kind = GroupVersionKind::gvk("cert-manager.io", "v1", "CertificateRequest");
        let namespace = database.namespace().unwrap_or_default();
        Ok(Self {
            api: Api::namespaced_with(client, &namespace, &ApiResource::from_gvk(&kind)),
            name: format!("{}-{identity:.10x}", database.name_any()),
            key,
            names,
            issuer,
            spec,
            database,
        })
    }

    /// Returns the issued certificate, or `None` while it is pending. Creates the request if it is
    /// missing.
    pub(crate) async fn poll(&self, platform: &Platform) -> Result<Option<Signed>, IssuerError> {
        let live = self.api.get_opt(&self.name).await.map_err(api_error)?;
        let Some(live) = live else {
            return self
                .create(platform)
                .await
                .map(|()| None)
                .map_err(api_error);
        };
        let (status, issuer, name) = (&live.data["status"], self.issuer, &self.name);
        let created_at = live.creation_timestamp();
        let age = created_at
            .map(|it| Timestamp::now().duration_since(it.0))
            .unwrap_or_default();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let ready = conditions
            .find(|it| it["type"] == "Ready")
            .unwrap_or(&Value::Null);
        let message = ready["message"].as_str();
        let why = match ready["reason"].as_str() {
            _ if live.data["spec"]["issuerRef"] != self.spec["issuerRef"] => {
                "the existing CertificateRequest names a different issuer".to_owned()
            }
            Some("Issued") => match self.read(status) {
                Ok(signed) => return Ok(Some(signed)),
                Err(error) => error.to_string(),
            },
            Some("Failed" | "Denied") => message.unwrap_or_default().to_owned(),
            _ if age < ISSUE_TIMEOUT => return Ok(None),
            _ => {
                let why = message.unwrap_or(
                    "the request is not approved, or cert-manager is not running; \
                        check the request's Approved condition and the cert-manager pods",
                );
                return Err(IssuerError::NotSigned(format!(
                    "{issuer} has not signed CertificateRequest {name}: {why}"
                )));
            }
        };
        if age > RETRY_DELAY {
            self.delete().await?;
        }
        Err(IssuerError::NotSigned(format!(
            "{issuer} did not issue a usable certificate: {why}. The request is retried within ten minutes, or when you delete CertificateRequest {name}"
        )))
    }

    async fn create(&self, platform: &Platform) -> kube::Result<()> {
        let metadata = json!({
            "name": self.name,
            "labels": {labels::MANAGED_BY: labels::MANAGED_BY_VALUE, labels::DATABASE: self.database.name_any()},
            "ownerReferences": Vec::from_iter(self.database.owner_ref(&())),
        });
        let body = json!({"apiVersion": "cert-manager.io/v1", "kind": "CertificateRequest", "metadata": metadata, "spec": self.spec});
        let mut body: DynamicObject =
            serde_json::from_value(body).map_err(kube::Error::SerdeError)?;
        platform.add_metadata(
            &mut body.metadata,
            "CertificateRequest",
            Some(self.database),
        );
        self.api
            .create(&PostParams::default(), &body)
            .await
            .map(drop)
    }

    /// Deletes the certificate request. A leftover request is harmless and is garbage-collected
    /// with the Database.
    pub(crate) async fn delete(&self) -> Result<(), IssuerError> {
        match self.api.delete(&self.name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => deleted.map(drop).map_err(api_error),
        }
    }

    fn read(&self, status: &Value) -> Result<Signed, CertificateError> {
        let text = |field: &str| {
            let text = String::from_utf8(BASE64.decode(status[field].as_str()?).ok()?).ok()?;
            (1..16_384)
                .contains(&text.len())
                .then(|| format!("{}\n", text.trim()))
        };
        let root = text("ca").ok_or(CertificateError::MissingCa)?;
        let chain = text("certificate").unwrap_or_default();
        let (_, first) =
            x509_parser::pem::parse_x509_pem(chain.as_bytes()).map_err(CertificateError::Pem)?;
        let certificate = first.parse_x509().map_err(CertificateError::X509)?;
        if *certificate.public_key().subject_public_key.data != *self.key.der_bytes() {
            return Err(CertificateError::WrongKey);
        }
        let listed = certificate.subject_alternative_name().ok().flatten();
        let has = |name: &str| {
            listed
                .iter()
                .any(|it| it.value.general_names.contains(&GeneralName::DNSName(name)))
        };
        if let Some(name) = self.names.iter().find(|it| !has(it)) {
            return Err(CertificateError::MissingName(name.clone()));
        }
        let ends = expiry(&chain, &root).ok_or(CertificateError::Expired)?;
        let pair = |named: &[u8], certificate: &str, key| Pair {
            fingerprint: format!("{:x}", Sha256::digest(named)),
            certificate: certificate.to_owned(),
            key,
        };
        Ok(Signed {
            root: pair(root.as_bytes(), &root, String::new()),
            server: pair(&first.contents, &chain, self.key.serialize_pem()),
            ends,
        })
    }
}

/// When a PEM certificate chain or its CA bundle expires, whichever is earlier. `None` if that time
/// has passed or is unknown.
pub(super) fn expiry(chain: &str, roots: &str) -> Option<Timestamp> {
    let (chain, roots) = (ends(chain).into_iter(), ends(roots).into_iter());
    let earlier = chain.min().min(roots.max());
    earlier.filter(|it| *it > Timestamp::now())
}

/// The expiry time of each certificate in a PEM bundle.
fn ends(text: &str) -> Vec<Timestamp> {
    let end = |pem: Pem| {
        Timestamp::from_second(pem.parse_x509().ok()?.validity().not_after.timestamp()).ok()
    };
    Pem::iter_from_buffer(text.as_bytes())
        .map_while(Result::ok)
        .filter_map(end)
        .collect()
}

fn api_error(error: kube::Error) -> IssuerError {
    IssuerError::Api(Box::new(error))
}

/// The message for a failed request, with the likely remedy.
fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if status.code == 404 => {
            "cert-manager is not installed".to_owned()
        }
        kube::Error::Api(status) if status.code == 403 => {
            format!(
                "{}. To grant this permission, set certManager: true in the values of the \
                 Backlot Helm chart",
                status.message
            )
        }
        other => format!("CertificateRequest: {}", describe(other)),
    }
}

#[cfg(test)]
mod tests {
    use backlot_testkit::api_server::ApiServer;
    use rcgen::{Issuer, date_time_ymd};

    use super::*;

    #[tokio::test]
    async fn a_certificate_must_match_key_and_names_and_expires_with_its_ca() {
        let database = serde_json::from_value(
            json!({"metadata": {"name": "bank"}, "spec": {"className": "acme"}}),
        )
        .unwrap();
        let issuer = serde_json::from_value(json!({"name": "house"})).unwrap();
        let terms = CertificateTerms {
            names: ["bank.com.svc", "bank.com"].map(str::to_owned).into(),
            since: Timestamp::now(),
            duration: RETRY_DELAY,
            secret_digest: String::new(),
        };
        let [ours, other] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let request = Request::new(
            ApiServer::new().client(),
            &database,
            &issuer,
            (&ours.serialize_pem(), &terms),
        )
        .unwrap();
        assert_eq!(request.names, ["bank.com.svc"]);
        let answer = |key: &KeyPair, name: &str, year| {
            let mut root = CertificateParams::default();
            root.not_after = date_time_ymd(year, 1, 1);
            let leaf = CertificateParams::new([name.to_owned()]).unwrap();
            let leaf = leaf
                .signed_by(key, &Issuer::from_params(&root, &other))
                .unwrap();
            let root = root.self_signed(&other).unwrap();
            let status =
                json!({"ca": BASE64.encode(root.pem()), "certificate": BASE64.encode(leaf.pem())});
            request
                .read(&status)
                .map_or_else(|error| error.to_string(), |it| it.ends.to_string())
        };
        assert_eq!(answer(&ours, "bank.com.svc", 3000), "3000-01-01T00:00:00Z");
        assert!(answer(&ours, "bank.com.svc", 2000).contains("has expired"));
        assert!(answer(&other, "bank.com.svc", 3000).contains("does not match"));
        assert!(answer(&ours, "shop.com.svc", 3000).contains("lacks the DNS name"));
    }
}
