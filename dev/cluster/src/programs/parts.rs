//! Executables and certificates for callers that start their own control plane, such as benchmarks.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::files::lock_exclusive_with_notice;
use crate::layout::{Layout, cache};
use crate::programs::certificates::{ADMINISTRATORS, CertificateAuthority};
use crate::programs::sources;

/// The files needed to start a control plane. The directory is locked until this value is dropped.
pub struct ControlPlaneParts {
    /// The folder with etcd and the programs of Kubernetes.
    pub programs: PathBuf,
    /// The working directory. Its `pki` subdirectory contains kubeconfigs and the certificates for
    /// an API server at 127.0.0.1.
    pub folder: PathBuf,
    _lock: File,
}

impl ControlPlaneParts {
    /// Builds missing programs and recreates the cache directory `name`. Each of `users` gets an
    /// administrator kubeconfig.
    ///
    /// # Errors
    /// A build fails, or the directory or a certificate cannot be created.
    pub fn prepare(name: &str, users: &[&str]) -> Result<Self> {
        let programs = sources::benchmark_programs()?;
        let folder = cache()?.join(name);
        let lock = lock_exclusive_with_notice(&folder.with_extension("lock"))?;
        if folder.exists() {
            fs::remove_dir_all(&folder).with_context(|| format!("remove {}", folder.display()))?;
        }
        let ca = CertificateAuthority::open(&Layout {
            name: name.to_owned(),
            directory: folder.clone(),
        })?;
        let localhost = IpAddr::from(Ipv4Addr::LOCALHOST);
        ca.api_server(localhost)?;
        ca.token_keys()?;
        for user in users {
            ca.kubeconfig(user, ADMINISTRATORS, localhost)?;
        }
        Ok(Self {
            programs,
            folder,
            _lock: lock,
        })
    }
}
