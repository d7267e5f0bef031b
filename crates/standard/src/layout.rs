//! Paths, ports and names inside a member's container. They are the contract between the operator's
//! pod template and the agent.

/// Start of `${secret:NAME}`, which the agent replaces in the files of `render` (SPEC.md §5.1).
pub const SECRET_PLACEHOLDER: &str = "${secret:";
/// Directory with the agent's binary, an emptyDir that the init container fills.
pub const AGENT_DIR: &str = "/backlot/agent";
/// The agent's binary, first process of the engine container.
pub const AGENT_BINARY: &str = "/backlot/agent/backlot-agent";
/// The member's TLS identity, projected from the database's Secret: `ca.crt`, `tls.crt`, `tls.key`
/// (PEM).
pub const IDENTITY_DIR: &str = "/backlot/identity";
/// Optional file in [`IDENTITY_DIR`] with the Kubernetes cluster's CA bundle, which identifies that
/// cluster.
pub const KUBERNETES_CA: &str = "kubernetes-ca.crt";
/// Generated credentials, projected from the database's Secret: `<name>/current` and, during a
/// rotation, `next`, `previous`.
pub const CREDENTIALS_DIR: &str = "/backlot/credentials";
/// tmpfs of the member: rendered files, secrets, scratch directories, sockets of the engine.
pub const RUN_DIR: &str = "/run/db";
/// Read-only directory with the files that the user supplies from ConfigMaps and Secrets. It is
/// absent if there are none.
pub const FILES_DIR: &str = "/run/db/files";
/// Name of the agent's directory at the root of the first volume: it holds the volume's identity,
/// the last configuration and the operation journal.
pub const STATE_DIR: &str = ".backlot";
/// The image's manifest.
pub const MANIFEST: &str = "/db/manifest.yaml";
/// The image's verbs, one executable per verb.
pub const VERBS_DIR: &str = "/db/verbs";
/// TCP port of the agent: mutual TLS 1.3; without a client certificate only `/livez` and `/readyz`
/// answer.
pub const AGENT_PORT: u16 = 7443;
/// TCP port on which the agent serves metrics. Only the monitoring client certificate named in the
/// operator's configuration is accepted.
pub const METRICS_PORT: u16 = AGENT_PORT + 1;
/// TCP port on which the agent accepts connections from a linked database for replication.
pub const LINK_PORT: u16 = AGENT_PORT + 2;
/// Loopback TCP port from which the agent tunnels connections to a linked database for replication.
pub const TUNNEL_PORT: u16 = AGENT_PORT + 3;
/// The highest loopback port of the replication tunnel. The ports after [`TUNNEL_PORT`] forward to
/// the additional engine ports in the manifest's `otherPorts`.
pub const LAST_TUNNEL_PORT: u16 = TUNNEL_PORT + 3;

/// The ALPN protocol that a client of [`AGENT_PORT`] offers. An agent in any other namespace fails
/// the handshake, even if it has copies of the right certificates.
pub fn agent_protocol(namespace: &str) -> Vec<u8> {
    format!("backlot/{namespace}").into_bytes()
}

/// Environment variables that the pod template gives the agent; everything else comes with the
/// configuration from the operator.
pub mod env {
    /// The member's name (pod name), e.g. `orders-0`.
    pub const MEMBER: &str = "BACKLOT_MEMBER";
    /// Name of the Database, for the log.
    pub const DATABASE: &str = "BACKLOT_DATABASE";
    /// The cluster's UID. The agent rejects configuration and peers with a different UID.
    pub const CLUSTER_UID: &str = "BACKLOT_CLUSTER_UID";
    /// The pod's namespace (downward API). Unlike keys and volumes, it is not copied by a namespace
    /// restore.
    pub const NAMESPACE: &str = "BACKLOT_NAMESPACE";
    /// The pod's current IP address (downward API).
    pub const POD_IP: &str = "BACKLOT_POD_IP";
    /// Memory limit of the container in bytes (downward API). The operator's configuration may
    /// contain a newer limit that has not been applied to this pod yet.
    pub const MEMORY_LIMIT: &str = "BACKLOT_MEMORY_LIMIT";
    /// `true` if the member's volume was created from a snapshot, so that it is expected to contain
    /// a copy of another cluster's data.
    pub const FROM_SNAPSHOT: &str = "BACKLOT_FROM_SNAPSHOT";
    /// `true` if the member belongs to a proxy component.
    pub const PROXY: &str = "BACKLOT_PROXY";
}

/// DNS names in certificates. Peers are identified by these names, never by IP address.
pub mod names {
    /// Returns the name that the operator presents to a cluster's agents.
    pub fn operator(cluster_uid: &str) -> String {
        format!("operator.{cluster_uid}.backlot.internal")
    }
    /// Returns the name of a cluster's backup mover. It cannot collide with a member's name,
    /// because member IDs end with a number.
    pub fn mover(cluster_uid: &str) -> String {
        format!("mover.{cluster_uid}.backlot.internal")
    }
    /// Returns the name of a cluster member.
    pub fn member(member: &str, cluster_uid: &str) -> String {
        format!("{member}.{cluster_uid}.backlot.internal")
    }
}
