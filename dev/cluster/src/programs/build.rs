//! Builds the cluster's Go programs from source.
//!
//! Builds are cached under a hash of the source, the module versions and the Go version. A cache
//! entry is created atomically.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

use crate::files::{digest, lock_exclusive};
use crate::layout::{cache, checkout};
use crate::packages::UNOPTIMIZED;
use crate::process::{capture, run};
use crate::progress::{note, seconds};

/// The version that the Kubernetes programs report; `dev/kubernetes/go.mod` requires the same.
const SOURCE_VERSION: &str = "v1.34.4";

/// Name of the file with the volume snapshot CRDs, which is stored next to the programs.
pub const SNAPSHOT_DEFINITIONS: &str = "volume-snapshots.yaml";

/// Packages of a Go module in `dev/` that are built together.
#[derive(Debug)]
pub struct Build {
    name: &'static str,
    module: &'static str,
    packages: &'static [&'static str],
    /// Symbolic links to create to the multi-call binary, which is named after the module.
    links: &'static [&'static str],
    compiler_flags: &'static str,
}

const OPTIMIZED: &str = "-gcflags=all=-dwarf=false";

/// The sandbox program of every pod.
pub const POD: Build = Build::unoptimized("pod", "pod", &["."]);
/// The storage driver.
pub const CSI: Build = Build::unoptimized("csi", "csi", &["."]);
/// DNS, NetworkPolicy enforcement and volume provisioning.
pub const ADDONS: Build = Build::unoptimized(
    "addons",
    "addons",
    &[
        "./coredns",
        "./network-policy",
        "github.com/kubernetes-csi/external-provisioner/v6/cmd/csi-provisioner",
    ],
);
/// Volume expansion and snapshots.
pub const STORAGE_EXTRAS: Build = Build::unoptimized(
    "storage-extras",
    "addons",
    &[
        "github.com/kubernetes-csi/external-resizer/v2/cmd/csi-resizer",
        "github.com/kubernetes-csi/external-snapshotter/v8/cmd/csi-snapshotter",
        "github.com/kubernetes-csi/external-snapshotter/v8/cmd/snapshot-controller",
    ],
);
/// The etcd build that is used with prebuilt Kubernetes packages.
pub const ETCD: Build = Build::unoptimized("etcd", "addons", &["./etcd"]);
/// etcd for benchmarks.
pub const OPTIMIZED_ETCD: Build = Build {
    compiler_flags: OPTIMIZED,
    ..ETCD
};
/// Kubernetes, etcd and Helm, for hosts that cannot use conda-forge's packages.
pub const KUBERNETES: Build = Build {
    name: "kubernetes",
    module: "kubernetes",
    packages: &[".", "helm.sh/helm/v3/cmd/helm"],
    links: &[
        "etcd",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
        "kube-proxy",
        "kubelet",
        "kubectl",
    ],
    compiler_flags: OPTIMIZED,
};

impl Build {
    const fn unoptimized(
        name: &'static str,
        module: &'static str,
        packages: &'static [&'static str],
    ) -> Self {
        Self {
            name,
            module,
            packages,
            links: &[],
            compiler_flags: UNOPTIMIZED,
        }
    }

    /// Builds the programs unless they are cached, and returns their files.
    ///
    /// # Errors
    /// Go is missing, the build fails, or the cache is unavailable.
    pub fn ensure(&self) -> Result<Vec<PathBuf>> {
        let target = self.target()?;
        if !target.is_dir() {
            // One build at a time: concurrent builds would each compile the shared dependencies.
            let _lock = lock_exclusive(&cache()?.join("build.lock"))?;
            if !target.is_dir() {
                self.build_into(&target)?;
            }
        }
        fs::read_dir(&target)
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
            .with_context(|| format!("read {}", target.display()))
    }

    /// Downloads the module's dependencies unless the programs are cached.
    ///
    /// # Errors
    /// Go is missing or the download fails.
    pub fn download(&self) -> Result<()> {
        if !self.target()?.is_dir() {
            // Go limits parallel downloads to GOMAXPROCS.
            capture(
                go(&self.source(), "mod")
                    .arg("download")
                    .env("GOMAXPROCS", "8"),
            )?;
        }
        Ok(())
    }

    fn source(&self) -> PathBuf {
        checkout().join("dev").join(self.module)
    }

    fn target(&self) -> Result<PathBuf> {
        let go =
            run("go", ["version"]).context("the local cluster needs Go: run `make preflight`")?;
        let hash = hash(self, &self.source(), &go)?;
        Ok(cache()?.join(format!("programs/{}-{hash}", self.name)))
    }

    fn build_into(&self, target: &Path) -> Result<()> {
        let staging = target.with_extension("unfinished");
        if staging.exists() {
            fs::remove_dir_all(&staging)
                .with_context(|| format!("remove {}", staging.display()))?;
        }
        fs::create_dir_all(&staging).with_context(|| format!("create {}", staging.display()))?;
        compile(self, &self.source(), &staging)?;
        if self.name == STORAGE_EXTRAS.name {
            copy_snapshot_crds(&self.source(), &staging)?;
        }
        for link in self.links {
            std::os::unix::fs::symlink(self.module, staging.join(link))
                .with_context(|| format!("link {link}"))?;
        }
        fs::rename(&staging, target).with_context(|| format!("move to {}", target.display()))
    }
}

/// Copies the volume snapshot CRDs from the Go module, so that they match the controller's version.
fn copy_snapshot_crds(source: &Path, target: &Path) -> Result<()> {
    let module = "github.com/kubernetes-csi/external-snapshotter/client/v8";
    let folder = capture(go(source, "list").args(["-m", "-f", "{{.Dir}}", module]))?;
    let read = |kind| {
        let file = format!(
            "{}/config/crd/snapshot.storage.k8s.io_{kind}.yaml",
            folder.trim()
        );
        fs::read_to_string(&file).with_context(|| format!("read {file}"))
    };
    let kinds = [
        "volumesnapshotclasses",
        "volumesnapshotcontents",
        "volumesnapshots",
    ];
    let all = kinds.into_iter().map(read).collect::<Result<Vec<_>>>()?;
    fs::write(target.join(SNAPSHOT_DEFINITIONS), all.join("\n---\n"))
        .context("write the volume snapshot CRDs")
}

/// Builds a `go` command in `source`. It overrides the user's settings to keep builds reproducible.
fn go(source: &Path, command: &str) -> Command {
    let mut go = Command::new("go");
    go.current_dir(source)
        .env("CGO_ENABLED", "0")
        .env("GOFLAGS", "-mod=readonly -trimpath -buildvcs=false")
        .arg(command);
    go
}

/// Runs `go build -v` and reports progress by counting the packages that it prints.
fn compile(build: &Build, source: &Path, target: &Path) -> Result<()> {
    const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
    let started = Instant::now();
    note(&format!("building {} from source", build.name));
    let packages = capture(go(source, "list").arg("-deps").args(build.packages))?
        .lines()
        .count();
    let version = "k8s.io/component-base/version";
    let flags = format!(
        "-s -w -X {version}.gitVersion={SOURCE_VERSION} -X {version}.gitMajor=1 -X \
         {version}.gitMinor=34"
    );
    let mut child = go(source, "build")
        // Garbage collection is a large part of the compiler's time; collect only near this limit.
        .env("GOGC", "off")
        .env("GOMEMLIMIT", "1GiB")
        .args(["-v", build.compiler_flags, "-ldflags", &flags, "-o"])
        .arg(target)
        .args(build.packages)
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("start go")?;
    let (mut compiled, mut last_report, mut messages) = (0_u32, Instant::now(), Vec::new());
    for line in child
        .stderr
        .take()
        .map(BufReader::new)
        .into_iter()
        .flat_map(BufReader::lines)
    {
        let line = line.context("read the output of go")?;
        if line.contains(' ') {
            messages.push(line);
            continue;
        }
        compiled += 1;
        if last_report.elapsed() > PROGRESS_INTERVAL {
            let time = seconds(started.elapsed());
            note(&format!(
                "  {}: {compiled} of at most {packages} packages compiled, {time} ({line})",
                build.name
            ));
            last_report = Instant::now();
        }
    }
    let status = child.wait().context("wait for go")?;
    if !status.success() {
        bail!("building {} failed:\n{}", build.name, messages.join("\n"));
    }
    note(&format!(
        "built {}: {compiled} of {packages} packages compiled, {}",
        build.name,
        seconds(started.elapsed())
    ));
    Ok(())
}

/// Hashes all build inputs: sources, locked versions, the compiler version and its flags.
fn hash(build: &Build, source: &Path, go: &str) -> Result<String> {
    let mut files = Vec::new();
    collect(source, &mut files)?;
    files.sort();
    let mut all = format!("{go} {SOURCE_VERSION} {build:?}\n").into_bytes();
    for file in files {
        let content = fs::read(&file).with_context(|| format!("read {}", file.display()))?;
        all.extend(
            format!(
                "{} {}\n",
                file.strip_prefix(source).unwrap_or(&file).display(),
                content.len()
            )
            .bytes(),
        );
        all.extend(content);
    }
    Ok(digest(all)[..16].to_owned())
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))? {
        let path = entry
            .with_context(|| format!("read {}", folder.display()))?
            .path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if path.is_dir() {
            collect(&path, files)?;
        } else if !name.ends_with("_test.go")
            && path
                .extension()
                .is_some_and(|kind| ["go", "mod", "sum"].iter().any(|known| kind == *known))
        {
            files.push(path);
        }
    }
    Ok(())
}
