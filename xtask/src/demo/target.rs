//! The cluster that the demo runs on, independent of its provider.

use std::ffi::OsString;

use anyhow::Result;
use backlot_dev_cluster::client_programs;
use backlot_e2e::kubectl::Kubectl;
use tempfile::NamedTempFile;

/// Namespace of the demo's Databases.
pub const NAMESPACE: &str = "demo";

/// Values of `CLUSTER`.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub enum Provider {
    /// The built-in cluster, which needs root.
    Local,
    /// A cluster that kind creates.
    Kind,
    /// The current context of the kubeconfig, which needs a registry.
    Current,
}

/// A cluster with Backlot installed and an empty demo namespace.
pub struct Target {
    /// kubectl in the demo namespace.
    pub kubectl: Kubectl,
    /// Image of the client pods.
    pub client_image: String,
    /// The command that points the user's kubectl at this cluster.
    pub connect_command: String,
    /// How to remove what the demo created.
    pub removal: String,
    /// Keeps the temporary kubeconfig file of `kubectl` from being deleted while the demo runs.
    pub _kubeconfig: Option<Kubeconfig>,
}

/// A private kubeconfig, so that switching contexts elsewhere cannot redirect a running demo.
pub struct Kubeconfig {
    file: NamedTempFile,
    search_path: OsString,
}

impl Kubeconfig {
    /// Writes `content` to a temporary file that only this user can read.
    ///
    /// # Errors
    ///
    /// Fails if a file operation or an external command fails.
    pub fn new(content: &str) -> Result<Self> {
        let file = NamedTempFile::new()?;
        std::fs::write(&file, content)?;
        Ok(Self {
            file,
            search_path: search_path()?,
        })
    }

    /// kubectl in a namespace of the cluster.
    pub fn kubectl(&self, namespace: &str) -> Kubectl {
        Kubectl::with(
            vec![
                ("KUBECONFIG", self.file.path().into()),
                ("PATH", self.search_path.clone()),
            ],
            namespace,
        )
    }
}

/// A `PATH` that includes kubectl and helm.
///
/// # Errors
///
/// Fails if a file operation or an external command fails.
pub fn search_path() -> Result<OsString> {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":");
    path.push(client_programs()?);
    Ok(path)
}

/// Deletes the namespace with its data and creates it again. Only for disposable clusters.
///
/// # Errors
///
/// Fails if a file operation or an external command fails.
pub fn recreate_namespace(kubectl: Kubectl) -> Result<Kubectl> {
    if kubectl.get("namespace", NAMESPACE)?.is_some() {
        println!("  removing the databases of an earlier demo");
        kubectl.remove_namespace()?;
    }
    kubectl.make_namespace()?;
    Ok(kubectl)
}
