//! The Debian bases that images share, made from packages under the names that Containerfiles use.
//!
//! Invariant: a base changes only with the recipe in this file, so all images of one cache share
//! its layer.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

use super::engine::Engine;
use super::process;
use super::store::Store;

/// The Debian release of the operator and of the test images.
pub const SUITE: &str = "bookworm";
/// The Debian releases that a Containerfile can name.
pub const SUITES: [&str; 2] = [SUITE, "trixie"];
/// Options for `mmdebstrap` that mimic the official Debian slim image: merged `/usr`, no
/// documentation except licenses, no translations and no package lists.
const RECIPE: &[&str] = &[
    "--variant=minbase",
    "--hook-dir=/usr/share/mmdebstrap/hooks/merged-usr",
    "--include=usr-is-merged",
    "--aptopt=Acquire::Languages \"none\"",
    "--aptopt=APT::AutoRemove::SuggestsImportant \"false\"",
    // An interrupted build is discarded, so dpkg need not sync each file.
    "--dpkgopt=force-unsafe-io",
    "--dpkgopt=path-exclude=/usr/share/doc/*",
    "--dpkgopt=path-include=/usr/share/doc/*/copyright",
    "--dpkgopt=path-exclude=/usr/share/info/*",
    "--dpkgopt=path-exclude=/usr/share/lintian/*",
    "--dpkgopt=path-exclude=/usr/share/locale/*",
    "--dpkgopt=path-exclude=/usr/share/man/*",
    // Downloaded packages and apt's own caches are not kept in a layer.
    "--customize-hook=printf '%s\\n' 'APT::Keep-Downloaded-Packages \"false\";' 'Dir::Cache::pkgcache \"\";' \
     'Dir::Cache::srcpkgcache \"\";' 'DPkg::Post-Invoke { \"rm -f /var/cache/apt/archives/*.deb || true\"; };' \
     > \"$1/etc/apt/apt.conf.d/docker-clean\"; rm -f \"$1\"/var/cache/apt/*.bin",
];

/// The name of a base in `FROM`. With registry access, it resolves to the official Debian image.
pub fn tag(suite: &str) -> String {
    format!("debian:{suite}-slim")
}

/// The fully qualified form of [`tag`].
pub fn reference(suite: &str) -> String {
    format!("docker.io/library/{}", tag(suite))
}

/// Returns a hash of a base's recipe, which is part of the content hash of the images built on it.
pub fn key(suite: &str) -> String {
    let mut hash = Sha256::new();
    for word in RECIPE.iter().chain([&suite]) {
        hash.update(word);
        hash.update([0]);
    }
    format!("{:x}", hash.finalize())[..12].to_owned()
}

/// Builds the base image of a Debian release unless the store has it.
///
/// # Errors
///
/// Fails if the base cannot be built, imported or tagged.
pub fn ensure(store: &Store, engine: &Engine, suite: &str) -> Result<()> {
    let name = format!("base-{suite}");
    let _lock = store.lock(&name)?;
    let ours = format!("localhost/backlot/base:{}", key(suite));
    if !engine.has(&ours)? {
        eprintln!("base: making a minimal Debian {suite} from packages (about half a minute)");
        let archive = store.path(format!("{name}.tar"));
        let log = store.subfolder("log")?.join(format!("{name}.log"));
        let mut mmdebstrap = Command::new("mmdebstrap");
        process::logged(mmdebstrap.args(RECIPE).arg(suite).arg(&archive), &log)?;
        let mut import = engine.command_with_policy(&["import", "--quiet", "--change", "CMD bash"]);
        process::capture(import.arg(&archive).arg(&ours))?;
        fs::remove_file(&archive)
            .with_context(|| format!("cannot remove {}", archive.display()))?;
    }
    process::capture(&mut engine.command(&["tag", &ours, &reference(suite)])).map(drop)
}
