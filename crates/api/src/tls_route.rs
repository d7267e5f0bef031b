//! `TLSRoute`, as far as Backlot reads and writes it. Its definition comes with the Gateway API, from 1.5 on.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Which names lead where.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "gateway.networking.k8s.io",
    version = "v1",
    kind = "TLSRoute",
    root = "TlsRoute",
    plural = "tlsroutes",
    namespaced,
    status = "TlsRouteStatus",
    derive = "PartialEq",
    schema = "disabled",
    doc = "Connections that a Gateway passes on by the name which their TLS asks for."
)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsRouteSpec {
    /// The Gateways.
    pub parent_refs: Vec<Value>,
    /// The names.
    pub hostnames: Vec<String>,
    /// The Services.
    pub rules: Vec<Value>,
}

/// What Gateways say.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsRouteStatus {
    /// One for each.
    pub parents: Vec<Parent>,
}

/// What one Gateway says.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Parent {
    /// `Accepted` and `ResolvedRefs`.
    pub conditions: Vec<Condition>,
}
