//! `LinkGrant`: an owner's permission to link a Database.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::address::Address;

/// The Database, its peer and the permitted directions of replication.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "LinkGrant",
    plural = "linkgrants",
    category = "backlot",
    namespaced,
    derive = "PartialEq",
    doc = "Allows a Database to be linked with one peer. No data is sent or received without a \
           grant. If several grants name the same Database and peer, only the oldest applies.",
    selectable = ".spec.databaseName",
    printcolumn(name = "Database", type_ = "string", json_path = ".spec.databaseName"),
    printcolumn(name = "Site", type_ = "string", json_path = ".spec.peer.site"),
    printcolumn(name = "Peer", type_ = "string", json_path = ".spec.peer.name"),
    printcolumn(name = "Send", type_ = "boolean", json_path = ".spec.send"),
    printcolumn(name = "Receive", type_ = "boolean", json_path = ".spec.receive")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.databaseName == oldSelf.databaseName").message("spec.databaseName is immutable"),
    validation = Rule::new("self.send || self.receive").message("spec.send or spec.receive must be true. To revoke all access, delete the grant"),
    validation = Rule::new("!self.send || has(self.endpoint)").message("spec.endpoint is required when spec.send is true, for example {type: NodePort}")
)]
pub struct LinkGrantSpec {
    /// Name of the Database in this namespace that may be linked. Immutable.
    #[schemars(length(min = 1, max = 63))]
    pub database_name: String,
    /// The other Database of the replication link.
    pub peer: Address,
    /// Allows the peer (the other linked Database) to copy this Database's data, which can include
    /// password hashes. Defaults to false.
    #[serde(default)]
    pub send: bool,
    /// Allows the link to replace this Database's data with the peer's data and to block its
    /// writes. Defaults to false.
    #[serde(default)]
    pub receive: bool,
    /// The endpoint to which the peer (the other linked Database) connects. Required if `send` is
    /// true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<LinkEndpoint>,
}

/// A replication endpoint. It uses mutual TLS and accepts only the peer (the other linked
/// Database).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LinkEndpoint {
    /// How the endpoint is exposed.
    #[serde(rename = "type")]
    pub kind: LinkEndpointType,
    /// CIDR ranges that may connect through the load balancer, for example 10.0.0.0/8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 43)))]
    pub source_ranges: Vec<String>,
    /// Addresses to advertise to the peer (the other linked Database), as `host` or `host:port`. By
    /// default they are derived from `type`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 9),
        inner(
            length(max = 253),
            regex(pattern = r"^([a-zA-Z0-9.-]+|\[[0-9a-fA-F:]+\])(:[0-9]{1,5})?$")
        )
    )]
    pub addresses: Vec<String>,
}

/// How a replication endpoint is exposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LinkEndpointType {
    /// The peer (the other linked Database) connects to the address of a load balancer.
    LoadBalancer,
    /// The peer (the other linked Database) connects to a node port, using a name that external-dns
    /// publishes.
    NodePort,
    /// The peer (the other linked Database) connects directly to the pods. Pod IPs must be routable
    /// between the sites.
    PodAddress,
    /// The peer (the other linked Database) connects to a Service, either in the same Kubernetes
    /// cluster or through a mesh, a proxy or multi-cluster Services.
    ClusterIP,
}
