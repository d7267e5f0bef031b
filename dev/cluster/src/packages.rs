//! Installs the programs that a command needs, where the machine lacks them.
//!
//! Invariant: a machine that has all the programs is not touched, and `apt-get` is not called on
//! it.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::process::{capture, exists};

/// A program, and the Debian package that brings it.
pub type Need = (&'static str, &'static str);

/// Installs the packages of those programs that are absent.
pub fn ensure(needs: &[Need]) -> Result<()> {
    let absent = needs.iter().filter(|(program, _)| !exists(program));
    let packages: BTreeSet<&str> = absent.map(|(_, package)| *package).collect();
    if packages.is_empty() {
        return Ok(());
    }
    let packages: Vec<&str> = packages.into_iter().collect();
    let names = packages.join(", ");
    if !exists("apt-get") {
        bail!("this machine lacks programs and has no apt-get: install {names}");
    }
    eprintln!("installing {names}");
    let mut installed = install(&packages);
    // Without package lists, or with lists older than the mirror, the first attempt fails; and
    // nothing waits for the lists' lock.
    for pause in [0, 10, 30] {
        if installed.is_ok() {
            break;
        }
        std::thread::sleep(Duration::from_secs(pause));
        installed = capture(apt().arg("update")).and_then(|_| install(&packages));
    }
    installed.with_context(|| format!("cannot install {names}"))
}

/// A program that Debian lacks, from conda-forge's package of that name; it is kept in the cache.
pub fn from_conda_forge(name: &str, version: &str) -> Result<std::path::PathBuf> {
    let folder = crate::layout::cache()?.join(format!("tools/{name}-{version}"));
    let program = folder.join("bin").join(name);
    if !program.exists() {
        let mut micromamba = Command::new("micromamba");
        micromamba.args([
            "create",
            "-qy",
            "-c",
            "conda-forge",
            &format!("{name}={version}"),
            "-p",
        ]);
        capture(micromamba.arg(&folder)).with_context(|| format!("{name} needs micromamba"))?;
    }
    Ok(program)
}

fn install(packages: &[&str]) -> Result<()> {
    let mut install = apt();
    install.args(["install", "--yes", "--no-install-recommends"]);
    capture(install.args(packages)).map(drop)
}

fn apt() -> Command {
    let mut apt = Command::new("apt-get");
    // Another installation on the machine holds the lock for a while: wait for it.
    apt.env("DEBIAN_FRONTEND", "noninteractive")
        .args(["-o", "DPkg::Lock::Timeout=600", "-q"]);
    apt
}
