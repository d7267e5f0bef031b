//! Programs and certificates of a control plane, for those who start one by themselves.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::files::exclusive_for_long;
use crate::layout::{Layout, cache};
use crate::programs::certificates::{ADMINISTRATORS, Authority};
use crate::programs::sources;

/// What there is to start. Nobody else has the folder while this lives.
pub struct ControlPlaneParts {
    /// The folder with etcd and the programs of Kubernetes.
    pub programs: PathBuf,
    /// Has in `pki` the certificates of an API server at 127.0.0.1, and kubeconfigs.
    pub folder: PathBuf,
    _lock: File,
}

impl ControlPlaneParts {
    /// Builds what is not built, and makes the cache's folder `name` anew. Every user is an
    /// administrator.
    pub fn prepare(name: &str, users: &[&str]) -> Result<Self> {
        let programs = sources::benchmark_programs()?;
        let folder = cache()?.join(name);
        let lock = exclusive_for_long(&folder.with_extension("lock"))?;
        if folder.exists() {
            fs::remove_dir_all(&folder).with_context(|| format!("remove {}", folder.display()))?;
        }
        let authority = Authority::open(&Layout {
            name: name.to_owned(),
            directory: folder.clone(),
        })?;
        let here = IpAddr::from(Ipv4Addr::LOCALHOST);
        authority.api_server(here)?;
        authority.token_keys()?;
        for user in users {
            authority.kubeconfig(user, ADMINISTRATORS, here)?;
        }
        Ok(Self {
            programs,
            folder,
            _lock: lock,
        })
    }
}
