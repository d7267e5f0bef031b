//! Where each program comes from: a pinned conda-forge package, or a Go module in `dev/`.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use anyhow::{Context as _, Result, anyhow};

use crate::files::{digest, lock_exclusive};
use crate::layout::cache;
use crate::packages::{self, conda_environment};
use crate::process::{exists, find};
use crate::programs::build::{self, Build};
use crate::programs::control_plane::Options;
use crate::programs::version::Version;
use crate::progress::note;

const HELM: &str = "3.19.0";

/// Installs and builds everything that [`up`](crate::up) needs, without starting a cluster.
///
/// Call it from a thread to overlap it with other builds. Concurrent calls are safe.
///
/// # Errors
/// The preflight check, a download or a build fails, or the selected version is unsupported.
pub fn prepare_programs(options: Options) -> Result<()> {
    crate::machine::requirements::check()?;
    cluster_programs(Version::selected()?.unwrap_or(Version::DEFAULT), options).map(drop)
}

/// Installs and builds the cluster's programs concurrently, and returns their paths.
///
/// # Errors
/// A download or build fails.
pub fn cluster_programs(version: Version, options: Options) -> Result<Vec<PathBuf>> {
    let mut builds = vec![build::POD, build::CSI, build::ADDONS];
    if !options.basic_storage {
        builds.push(build::STORAGE_EXTRAS);
    }
    thread::scope(|scope| {
        let downloads = scope.spawn(|| {
            build::ADDONS.download()?;
            packages::ensure_for("cluster")?;
            kubernetes(version, &build::ETCD)
        });
        let mut files = Vec::new();
        for build in builds {
            files.extend(build.ensure()?);
        }
        files.extend(
            downloads
                .join()
                .map_err(|_| anyhow!("a download panicked"))??,
        );
        Ok(files)
    })
}

/// A folder with Kubernetes and an optimized etcd, for benchmarks.
///
/// # Errors
/// The selected version is unsupported, or a download or build fails.
pub fn benchmark_programs() -> Result<PathBuf> {
    let version = Version::selected()?.unwrap_or(Version::DEFAULT);
    folder_of_links(&kubernetes(version, &build::OPTIMIZED_ETCD)?)
}

/// A folder with kubectl and helm: those in `PATH`, or else conda-forge's. Needs neither root nor
/// Go.
///
/// # Errors
/// The cache is unavailable, or a program is missing and cannot be installed.
pub fn client_programs() -> Result<PathBuf> {
    let client = |program: &str, package: &str, version: &str| match find(program) {
        Some(file) => Ok(std::path::absolute(file)?),
        None => conda_environment(package, version)
            .map(|folder| folder.join(program))
            .with_context(|| format!("{program} is not in PATH: install it")),
    };
    folder_of_links(&[
        client(
            "kubectl",
            "kubernetes-client",
            &Version::DEFAULT.to_string(),
        )?,
        client("helm", "kubernetes-helm", HELM)?,
    ])
}

/// Kubernetes, etcd and Helm. Only the default version can be built from source.
fn kubernetes(version: Version, etcd: &Build) -> Result<Vec<PathBuf>> {
    match packaged_kubernetes(version) {
        Ok(files) => Ok([files, etcd.ensure()?].concat()),
        Err(error) if version == Version::DEFAULT => {
            if exists("micromamba") {
                note(&format!(
                    "{error:#}\n  using the source build of Kubernetes instead"
                ));
            }
            build::KUBERNETES.ensure()
        }
        Err(error) => Err(error),
    }
}

fn packaged_kubernetes(version: Version) -> Result<Vec<PathBuf>> {
    // The server package depends on the node package of the same version.
    let server = conda_environment("kubernetes-server", &version.to_string())?;
    let names = [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
        "kube-proxy",
        "kubelet",
    ];
    let mut files = names.map(|name| server.join(name)).to_vec();
    files.push(conda_environment("kubernetes-client", &version.to_string())?.join("kubectl"));
    files.push(conda_environment("kubernetes-helm", HELM)?.join("helm"));
    Ok(files)
}

/// A folder in the cache that has links to exactly these files.
fn folder_of_links(files: &[PathBuf]) -> Result<PathBuf> {
    let folder = cache()?.join(format!(
        "programs/links-{}",
        &digest(format!("{files:?}"))[..16]
    ));
    let _lock = lock_exclusive(&folder.with_extension("lock"))?;
    link_all(files, &folder)?;
    Ok(folder)
}

/// Links the files into a folder. Links are replaced atomically, because they may be in use.
///
/// # Errors
/// The directory or a link cannot be created.
pub fn link_all(files: &[PathBuf], folder: &Path) -> Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    let temporary = folder.join(".new");
    for file in files {
        let _ = fs::remove_file(&temporary);
        std::os::unix::fs::symlink(file, &temporary)
            .and_then(|()| {
                fs::rename(
                    &temporary,
                    folder.join(file.file_name().unwrap_or_default()),
                )
            })
            .with_context(|| format!("link {}", file.display()))?;
    }
    Ok(())
}
