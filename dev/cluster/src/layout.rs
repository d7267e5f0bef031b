//! The paths, kernel resource names and IP addresses of a cluster.
//!
//! They all derive from the cluster's name and slot. Clusters therefore never conflict, and `down`
//! finds the resources to remove even if the cluster's directory is damaged.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context as _, Result, bail};

use crate::kubectl::Kubectl;

/// The nodes, and the zone of each.
pub const NODES: [(&str, &str); 3] = [("node-1", "a"), ("node-2", "b"), ("node-3", "c")];

/// The API server's address inside the cluster's own network.
pub const CONTROL_PLANE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
/// The API server's Service.
pub const API_SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
/// The DNS Service.
pub const DNS_SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);
/// The Service CIDR.
pub const SERVICES: &str = "10.96.0.0/16";
/// The pod CIDR. Each node gets a /24 subnet.
pub const PODS: &str = "10.244.0.0/16";

/// Maximum length of a cluster's directory path, in bytes. It leaves room for socket names within
/// the kernel's limit on socket paths.
const MAX_DIRECTORY_LENGTH: usize = 60;

/// The names and paths of a cluster, which may or may not be running.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The cluster's name.
    pub name: String,
    /// The folder with all state of the cluster.
    pub directory: PathBuf,
}

impl Layout {
    /// The directory of pod network namespaces. Each node has a subdirectory, which corresponds to
    /// `/var/run/netns` on a real node.
    pub fn pod_networks(&self) -> PathBuf {
        self.directory.join("netns")
    }

    /// Returns the layout of the cluster `name`.
    ///
    /// # Errors
    /// The name is invalid, the cache is unavailable, or the path is too long for Unix sockets.
    pub fn new(name: &str) -> Result<Self> {
        // A node's network namespace is `backlot-<cluster>-node-<n>`, so such a cluster name could
        // collide with another cluster's node.
        if name.contains("-node-") {
            bail!("cluster name {name:?}: choose one without \"-node-\"");
        }
        let is_valid_char = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if name.is_empty()
            || name.len() > 20
            || !name.chars().all(is_valid_char)
            || name.starts_with('-')
            || name.ends_with('-')
        {
            bail!("cluster name {name:?}: use 1 to 20 lowercase letters, digits and inner dashes");
        }
        let directory = cache()?.join("clusters").join(name);
        let length = directory.as_os_str().len();
        if length > MAX_DIRECTORY_LENGTH {
            bail!(
                "{} has {length} characters; the limit for sockets is {MAX_DIRECTORY_LENGTH}: \
                 set BACKLOT_CACHE to a shorter path or shorten the cluster name",
                directory.display()
            );
        }
        Ok(Self {
            name: name.to_owned(),
            directory,
        })
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.join("kubeconfig")
    }

    /// The directory with symbolic links to the cluster's executables.
    pub fn programs(&self) -> PathBuf {
        self.directory.join("bin")
    }

    /// The path of the executable `name`.
    pub fn program(&self, name: &str) -> PathBuf {
        self.programs().join(name)
    }

    /// Returns environment variables that put `kubectl` and `helm` in `PATH` and select the
    /// administrator's kubeconfig.
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        self.kubectl().environment()
    }

    /// kubectl for the administrator.
    pub(crate) fn kubectl(&self) -> Kubectl {
        Kubectl {
            programs: self.programs(),
            kubeconfig: Some(self.kubeconfig()),
        }
    }

    /// The directory of keys and certificates.
    pub fn certificates(&self) -> PathBuf {
        self.directory.join("pki")
    }

    /// The API server's `AuthenticationConfiguration` file, which is reloaded on change. `up`
    /// resets the file.
    pub fn authentication(&self) -> PathBuf {
        self.directory.join("authentication.json")
    }

    /// containerd's registry configuration, read at every pull. Nodes trust `HOST:PORT/ca.crt` in
    /// it.
    pub fn registries(&self) -> PathBuf {
        self.directory.join("registries")
    }

    /// The directory of log files.
    pub fn logs(&self) -> PathBuf {
        self.directory.join("logs")
    }

    /// The network namespace of the control plane.
    pub fn network(&self) -> String {
        format!("backlot-{}", self.name)
    }

    /// The cluster's cgroup. The control plane and each node have a child cgroup.
    pub fn cgroup(&self) -> PathBuf {
        Path::new("backlot").join(&self.name)
    }

    /// Returns the node `name`.
    ///
    /// # Errors
    /// The cluster has no such node.
    pub fn node(&self, name: &str) -> Result<Node> {
        for (index, (node, zone)) in (1_u8..).zip(NODES) {
            if node == name {
                return Ok(Node {
                    layout: self.clone(),
                    name: node,
                    zone,
                    index,
                });
            }
        }
        bail!("unknown node {name:?}: use node-1, node-2 or node-3");
    }

    /// All nodes.
    pub fn nodes(&self) -> Vec<Node> {
        (1_u8..)
            .zip(NODES)
            .map(|(index, (name, zone))| Node {
                layout: self.clone(),
                name,
                zone,
                index,
            })
            .collect()
    }
}

/// One node of a cluster.
#[derive(Clone, Debug)]
pub struct Node {
    /// The cluster.
    pub layout: Layout,
    /// The node's name, such as `node-1`.
    pub name: &'static str,
    /// The value of the zone label.
    pub zone: &'static str,
    /// The node's number, starting at 1.
    pub index: u8,
}

impl Node {
    /// The node's network namespace.
    pub fn network(&self) -> String {
        format!("{}-{}", self.layout.network(), self.name)
    }

    /// The node's folder.
    pub fn directory(&self) -> PathBuf {
        self.layout.directory.join(self.name)
    }

    /// The node's address.
    pub fn address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, 10 + self.index)
    }

    /// The node's pod CIDR.
    pub fn pods(&self) -> String {
        format!("10.244.{}.0/24", self.index)
    }

    /// The node's control group, which is also the root of its pods' groups.
    pub fn cgroup(&self) -> PathBuf {
        self.layout.cgroup().join(self.name)
    }

    /// The container runtime's socket.
    pub fn containerd_socket(&self) -> PathBuf {
        self.directory().join("containerd.sock")
    }

    /// The kubelet's folder: volumes of the pods are mounted below it.
    pub fn kubelet(&self) -> PathBuf {
        self.directory().join("kubelet")
    }
}

/// Returns the directory for all build output and cluster state, and creates it if needed. It is
/// `BACKLOT_CACHE` if set, and otherwise `~/.cache/backlot`.
///
/// # Errors
/// Neither `BACKLOT_CACHE` nor `HOME` is set, or the directory cannot be created.
pub fn cache() -> Result<PathBuf> {
    let cache_dir = match (env::var_os("BACKLOT_CACHE"), env::var_os("HOME")) {
        (Some(folder), _) if !folder.is_empty() => PathBuf::from(folder),
        (_, Some(home)) => Path::new(&home).join(".cache/backlot"),
        _ => bail!("cannot locate the cache directory: set BACKLOT_CACHE or HOME"),
    };
    fs::create_dir_all(&cache_dir).with_context(|| format!("create {}", cache_dir.display()))?;
    fs::canonicalize(&cache_dir).with_context(|| format!("find {}", cache_dir.display()))
}

/// The checkout that this program was built from.
pub fn checkout() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_cluster_names_are_rejected() {
        for name in [
            "",
            "../x",
            "a/b",
            "UPPER",
            "-a",
            "a-",
            "a_b",
            "a-name-of-more-than-20",
            "dev-node-1",
        ] {
            assert!(Layout::new(name).is_err(), "{name:?} was accepted");
        }
    }

    #[test]
    fn unknown_node_error_lists_valid_nodes() {
        let layout = Layout {
            name: "x".into(),
            directory: "/x".into(),
        };
        let message = layout.node("node-4").unwrap_err().to_string();
        assert!(message.contains("node-1"), "{message}");
    }
}
