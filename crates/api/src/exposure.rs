//! How clients outside Kubernetes reach a Database.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A way in from outside, with DNS names below the domain that Backlot was installed with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Exposure {
    /// What the names lead to.
    #[serde(rename = "type")]
    pub kind: ExposureType,
    /// Whether each member gets a name, too. Types whose clients need that always do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub per_member: bool,
    /// Who gets through a load balancer, e.g. 10.0.0.0/8; 0.0.0.0/0 is everybody.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 43)))]
    pub source_ranges: Vec<String>,
}

/// What a name leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExposureType {
    /// A load balancer.
    LoadBalancer,
    /// The nodes, on a port that Kubernetes chooses.
    NodePort,
    /// The members themselves, where pods' addresses are routed.
    PodAddress,
    /// The installation's Gateway, which passes TLS on by the name that a client asks for.
    TLSRoute,
}
