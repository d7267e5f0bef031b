//! Installs missing programs that a command needs.
//!
//! Invariant: if all programs are present, the host is not modified and `apt-get` is not called.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::files::{lock_exclusive, write};
use crate::layout::{cache, checkout};
use crate::machine::requirements::listed;
use crate::process::{capture, exists, run};

/// Go compiler flags that disable optimization, for programs that are mostly idle. Builds with the
/// same flags share compiled dependencies.
pub(crate) const UNOPTIMIZED: &str = "-gcflags=all=-N -l -dwarf=false";

/// A program, and the Debian package that provides it.
pub type Need = (&'static str, &'static str);

/// Installs the Debian packages of any missing programs.
///
/// # Errors
/// A program is missing, and root or `apt-get` is unavailable or the installation fails.
pub fn ensure(needs: &[Need]) -> Result<()> {
    let absent = needs.iter().filter(|(program, _)| !exists(program));
    let packages: BTreeSet<&str> = absent.map(|(_, package)| *package).collect();
    if packages.is_empty() {
        return Ok(());
    }
    let packages: Vec<&str> = packages.into_iter().collect();
    let names = packages.join(", ");
    if !exists("apt-get") || !nix::unistd::geteuid().is_root() {
        bail!("packages are missing, and installing them needs root and apt-get: install {names}");
    }
    let _lock = lock_exclusive(Path::new("/run/backlot/packages.lock"))?;
    eprintln!("installing {names}");
    let mut installed = install(&packages);
    // The first attempt fails if the package lists are missing or outdated. Retry with delays,
    // because `apt-get update` does not wait for its lock.
    for pause in [0, 10, 30] {
        if installed.is_ok() {
            break;
        }
        std::thread::sleep(Duration::from_secs(pause));
        installed = run("apt-get", ["-q", "update"]).and_then(|_| install(&packages));
    }
    installed.with_context(|| format!("cannot install {names}"))
}

/// Installs the missing packages that `dev/prerequisites.txt` lists for `cluster` or `images`.
///
/// # Errors
/// See [`ensure`].
pub fn ensure_for(purpose: &str) -> Result<()> {
    ensure(&listed(purpose))
}

/// Returns the path of the program `name` from the conda-forge package of the same name.
///
/// # Errors
/// The package is not cached and cannot be installed.
pub fn from_conda_forge(name: &str, version: &str) -> Result<PathBuf> {
    Ok(conda_environment(name, version)?.join(name))
}

/// Builds a Go program without optimization unless it is cached, and returns its path. The program's
/// name is the last part of `package`.
///
/// # Errors
/// Go is missing or the build fails.
pub fn from_go(package: &str, version: &str) -> Result<PathBuf> {
    let name = package.rsplit('/').next().unwrap_or(package);
    let folder = cache()?.join(format!("tools/{name}-{version}"));
    // Two tests that need the program would otherwise both compile it.
    let _lock = lock_exclusive(&folder.with_file_name(format!("{name}.lock")))?;
    if !folder.join(name).exists() {
        let mut go = Command::new("go");
        go.env("GOBIN", &folder).env("CGO_ENABLED", "0");
        go.args(["install", UNOPTIMIZED, &format!("{package}@{version}")]);
        capture(&mut go)?;
    }
    Ok(folder.join(name))
}

/// Installs a conda-forge package into the cache if needed, and returns its `bin` directory.
///
/// # Errors
/// The cache is unavailable, or micromamba is missing or fails.
pub fn conda_environment(package: &str, version: &str) -> Result<PathBuf> {
    let folder = cache()?.join(format!("tools/{package}-{version}"));
    install_once(&folder, || {
        let mut micromamba = Command::new("micromamba");
        micromamba.args([
            "create",
            "-qy",
            "--override-channels",
            "-c",
            "conda-forge",
            "-p",
        ]);
        capture(micromamba.arg(&folder).arg(format!("{package}=={version}"))).map(drop)
    })
    .with_context(|| format!("install {package} {version} from conda-forge with micromamba"))?;
    Ok(folder.join("bin"))
}

/// Runs `install` unless it has completed for this folder. Conda environments contain their own
/// path and cannot be renamed into place, so a marker file records completion.
fn install_once(folder: &Path, install: impl FnOnce() -> Result<()>) -> Result<()> {
    let marker = folder.join(".installed");
    if marker.exists() {
        return Ok(());
    }
    // One lock for all environments, because they share micromamba's package cache.
    let _lock = lock_exclusive(&folder.with_file_name("conda.lock"))?;
    if marker.exists() {
        return Ok(());
    }
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("remove {}", folder.display()))?;
    }
    install()?;
    write(&marker, "")
}

fn install(packages: &[&str]) -> Result<()> {
    run(checkout().join("dev/install-packages"), packages).map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn an_interrupted_install_is_repeated_once_by_concurrent_callers() {
        let tools = tempfile::tempdir().unwrap();
        let folder = tools.path().join("tool-1.0");
        let program = folder.join("bin/tool");
        let interrupted = || {
            write(&program, "truncated")?;
            bail!("interrupted")
        };
        install_once(&folder, interrupted).unwrap_err();

        let installs = AtomicU32::new(0);
        let install = || {
            assert!(!program.exists());
            installs.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(50));
            write(&program, "complete")
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    install_once(&folder, install).unwrap();
                    assert_eq!(fs::read_to_string(&program).unwrap(), "complete");
                });
            }
        });
        assert_eq!(installs.into_inner(), 1);
    }
}
