//! `LinkGrant`: the word of a Database's owner.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::address::Address;

/// With whom, and for what.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "LinkGrant",
    plural = "linkgrants",
    category = "backlot",
    namespaced,
    derive = "PartialEq",
    doc = "Lets the Database of the same name be linked with one other. Without it no data leaves or arrives.",
    printcolumn(name = "Site", type_ = "string", json_path = ".spec.peer.site"),
    printcolumn(name = "Peer", type_ = "string", json_path = ".spec.peer.name"),
    printcolumn(name = "Send", type_ = "boolean", json_path = ".spec.send"),
    printcolumn(name = "Receive", type_ = "boolean", json_path = ".spec.receive")
)]
#[x_kube(
    validation = Rule::new("self.send || self.receive").message("spec: set send, receive or both; to allow nothing, delete the grant"),
    validation = Rule::new("!self.send || has(self.door)").message("spec.door: say how the peer gets here, e.g. {type: NodePort}")
)]
pub struct LinkGrantSpec {
    /// The other Database.
    pub peer: Address,
    /// Whether the peer may copy this Database's data.
    #[serde(default)]
    pub send: bool,
    /// Whether the link may stop this Database's writes, and replace its data by the peer's.
    #[serde(default)]
    pub receive: bool,
    /// How the peer gets here; needed with send.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub door: Option<Door>,
}

/// The way to the members' agents, which let in the peer alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Door {
    /// What leads there.
    #[serde(rename = "type")]
    pub kind: DoorType,
    /// Who gets through a load balancer, e.g. 10.0.0.0/8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 43)))]
    pub source_ranges: Vec<String>,
    /// Where the peer connects, as host or host:port, if not where the type says.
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

/// What leads to a door.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DoorType {
    /// A load balancer, at its address.
    LoadBalancer,
    /// The nodes, by a name of external-dns.
    NodePort,
    /// The members themselves, where pods' addresses are routed between the sites.
    PodAddress,
    /// A Service: within one cluster, or for a mesh, a proxy or multi-cluster Services to carry further.
    ClusterIP,
}
