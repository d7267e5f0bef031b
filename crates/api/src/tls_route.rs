//! The subset of `TLSRoute` that Backlot uses. Gateway API 1.5 or later provides the definition.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Maps host names to Services.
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
    doc = "Routes TLS connections through a Gateway by server name (SNI)."
)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsRouteSpec {
    /// Gateways that the route attaches to.
    pub parent_refs: Vec<Value>,
    /// Host names to match against the TLS server name (SNI).
    pub hostnames: Vec<String>,
    /// Rules that select the backend Services.
    pub rules: Vec<Value>,
}

/// Observed state of the route.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsRouteStatus {
    /// State of the route for each Gateway.
    pub parents: Vec<Parent>,
}

/// State of the route for one Gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Parent {
    /// The `Accepted` and `ResolvedRefs` conditions.
    pub conditions: Vec<Condition>,
}
