//! TLS and credential rotation of a Database.

use backlot_standard::tls::Stage;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// TLS settings. Certificates are issued by the Database's own CA or by cert-manager, or taken
/// from a Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Required rejects plaintext clients. Optional accepts both TLS and plaintext clients.
    /// Disabled turns TLS off. If not set, an existing Database keeps its mode, and a new one uses
    /// Required if the image supports TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<TlsMode>,
    /// Validity period of certificates. Defaults to 90d. Certificates are renewed after two thirds
    /// of this period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::duration")]
    pub duration: Option<String>,
    /// Rotation of the CA and all private keys. The interval defaults to 5 years.
    #[serde(default, skip_serializing_if = "Rotation::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub rotation: Rotation,
    /// The cert-manager issuer that signs the certificates. By default the Database has its own CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// The Secret with a certificate that you issue and renew yourself. Cannot be combined with
    /// `issuerRef`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<CertificateSecretRef>,
}

/// Reference to a Secret with the keys `tls.crt`, `tls.key` and `ca.crt`. It must be in the
/// Database's namespace and have the label `backlot.dev/readable: "true"`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateSecretRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Confirms that the CA issues certificates only to this database. It is required for engines
    /// that accept any holder of such a certificate as a member. Defaults to false.
    #[serde(
        default,
        rename = "dedicatedCA",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub dedicated_ca: bool,
}

/// Reference to a cert-manager issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IssuerRef {
    /// Name of the issuer.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Kind of the issuer: `Issuer` (the default), `ClusterIssuer` or an external issuer kind.
    #[serde(default = "IssuerRef::default_kind")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,
    /// API group of the issuer. Defaults to `cert-manager.io`.
    #[serde(default = "IssuerRef::default_group")]
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
}

impl IssuerRef {
    fn default_kind() -> String {
        "Issuer".to_owned()
    }

    fn default_group() -> String {
        "cert-manager.io".to_owned()
    }
}

impl std::fmt::Display for IssuerRef {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {}", self.kind, self.name)
    }
}

impl Tls {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether connections use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TlsMode {
    /// Clients and members must use TLS.
    Required,
    /// Members use TLS. Clients may use TLS or plaintext.
    Optional,
    /// Connections to the engine are not encrypted.
    Disabled,
}

/// Rotation policy for a credential.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    /// Time between automatic rotations, for example "30d". Must be longer than `overlap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::duration")]
    pub interval: Option<String>,
    /// Set this to a new value to request an immediate rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub request_id: Option<String>,
    /// Period in which the previous credential remains valid. Clients must reload the binding
    /// Secret within it. Defaults to 24h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::duration")]
    pub overlap: Option<String>,
}

impl Rotation {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Progress of the rotation of internal keys and built-in passwords.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotationStatus {
    /// Current phase. Keys: the keys of the operator and the agents are being replaced. Passwords:
    /// built-in passwords are being replaced. Overlap: the binding has a new password, and the old
    /// one still works. Complete: only the new credentials work.
    pub phase: RotationPhase,
    /// Human-readable progress or result of the rotation.
    pub message: String,
    /// Time at which the last rotation completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_rotation_time: Option<Time>,
    /// Internal. Opaque value that changes with the keys used between the operator and agents.
    pub keys: String,
    /// Internal. Number of rotation steps applied to the cluster Secret. A Secret with fewer steps
    /// is an outdated copy.
    pub steps: u32,
}

/// Phase of a credential rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RotationPhase {
    /// The keys of the operator and the agents are being replaced.
    Keys,
    /// Built-in passwords are being replaced.
    Passwords,
    /// The binding has a new password, and the old one still works.
    Overlap,
    /// Only the new credentials work.
    Complete,
}

/// Observed TLS state of the members.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsStatus {
    /// Desired TLS mode. It is retained when `spec.tls.mode` is not set.
    pub mode: TlsMode,
    /// Current stage of the transition to the desired TLS mode.
    pub stage: Stage,
    /// Whether every member has applied the current stage of the TLS mode transition.
    pub applied: bool,
    /// Expiry time of the certificate that members were observed to serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Time>,
}
