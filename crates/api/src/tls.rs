//! TLS between a Database and its clients, and among its members.

use backlot_standard::tls::Stage;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// TLS, with certificates of the Database's own authority or of cert-manager.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Required refuses clear text; Optional lets old clients in with it; Disabled. When absent a Database stays as it is, and a
    /// new one is Required if its type has TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<TlsMode>,
    /// How long a certificate holds; 90d when absent. It is renewed after two thirds of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    pub duration: Option<String>,
    /// When the authority is replaced, with all keys; every 5 years when absent.
    #[serde(default, skip_serializing_if = "Rotation::is_absent")]
    pub rotation: Rotation,
    /// Who signs, by cert-manager; an authority of the Database's own when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
}

/// An issuer of cert-manager, named as in its Certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IssuerRef {
    /// Its name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// `ClusterIssuer`, or the kind of an external issuer; `Issuer` when absent.
    #[serde(default = "IssuerRef::usual_kind")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,
    /// API group of an external issuer.
    #[serde(default = "IssuerRef::usual_group")]
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
}

impl IssuerRef {
    fn usual_kind() -> String {
        "Issuer".to_owned()
    }

    fn usual_group() -> String {
        "cert-manager.io".to_owned()
    }
}

impl std::fmt::Display for IssuerRef {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {}", self.kind, self.name)
    }
}

impl Tls {
    pub(crate) fn is_absent(&self) -> bool {
        *self == Self::default()
    }
}

/// What clients must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TlsMode {
    /// They must use TLS.
    Required,
    /// They may; members do.
    Optional,
    /// Nobody does.
    Disabled,
}

/// When a credential is replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    /// After this time, e.g. "30d".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    pub every: Option<String>,
    /// At once, whenever this has a new value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub request_id: Option<String>,
    /// Time that clients have to read their binding again, while the old one still works; 24h when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    pub overlap: Option<String>,
}

impl Rotation {
    pub(crate) fn is_absent(&self) -> bool {
        *self == Self::default()
    }
}

/// How far the rotation of a Database's own keys and passwords is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotationStatus {
    /// What goes on, or what was replaced and what was not.
    pub message: String,
    /// When the last one was over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_rotated: Option<Time>,
    /// Changes with the keys between operator and agents.
    pub keys: String,
    /// Steps that the cluster's Secret has taken. A copy with fewer is an old one.
    pub steps: u32,
}

/// How far members are with TLS.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsStatus {
    /// The mode that is wanted; it stays when the spec names none.
    pub mode: TlsMode,
    /// What members are told on the way there.
    pub stage: Stage,
    /// Whether all have confirmed that.
    pub applied: bool,
    /// When the certificate ends that members were seen to serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Time>,
}
