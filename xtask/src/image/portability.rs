//! Checks that the operator image builds without this project's tooling, and for arm64.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::build::{LOCAL_CA_DIRECTORY, stage_binaries};
use super::engine::Engine;
use super::store::Store;
use super::user_engine::host_binaries;
use super::{base, binaries, packages, process, source};

const RUST_IMAGE: &str = "localhost/backlot/rust-stand-in";
const PLAIN_IMAGE: &str = "localhost/backlot/operator-plain";

/// Replaces the official Rust image, so that the check needs no public registry. Its build context
/// is the local toolchain.
const RUST_CONTAINERFILE: &str = "FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates gcc libc6-dev
COPY bin /usr/local/bin
COPY lib /usr/local/lib
";

/// Builds every stage of the operator's Containerfile and starts each binary in the result.
///
/// # Errors
///
/// Fails if a build step or a built binary fails.
pub fn check_plain_build(store: &Store) -> Result<()> {
    let _lock = store.lock("plain-build")?;
    let engine = Engine::ready(store)?;
    build_rust_stand_in(store, &engine)?;
    let mut build = engine.build_command();
    build.current_dir(store.checkout());
    build.arg(format!("--build-arg=RUST_IMAGE={RUST_IMAGE}"));
    build.arg(format!("--build-arg=PROFILE={}", binaries::profile()));
    build.args([
        "--tag",
        PLAIN_IMAGE,
        "--file=deploy/image/Containerfile",
        ".",
    ]);
    process::run_attached(&mut build)?;
    for binary in source::find(store, "operator")?.binaries {
        let mut run = engine.command(&["run", "--rm", "--network=none"]);
        check_starts(
            &binary,
            run.arg(format!("--entrypoint=/{binary}")).arg(PLAIN_IMAGE),
        )?;
    }
    Ok(())
}

fn build_rust_stand_in(store: &Store, engine: &Engine) -> Result<()> {
    base::ensure(store, engine, base::SUITE)?;
    let mut rustc = Command::new("rustc");
    let toolchain = process::capture(rustc.current_dir(store.checkout()).arg("--print=sysroot"))?;
    let containerfile = tempfile::NamedTempFile::new()?;
    fs::write(&containerfile, RUST_CONTAINERFILE)?;
    let mut build = engine.build_command();
    if Path::new(LOCAL_CA_DIRECTORY).is_dir() {
        build.arg(format!(
            "--volume={LOCAL_CA_DIRECTORY}:{LOCAL_CA_DIRECTORY}:ro"
        ));
    }
    build
        .args(["--tag", RUST_IMAGE, "--file"])
        .arg(containerfile.path());
    process::run_attached(build.arg(toolchain.trim()))
}

/// Runs the Containerfile's compile script for arm64 and starts each binary under qemu-user.
///
/// # Errors
///
/// Fails if a build step or a built binary fails.
pub fn check_arm64(store: &Store) -> Result<()> {
    packages::ensure(&[("qemu-aarch64", "qemu-user")])?;
    let output = tempfile::tempdir()?;
    let mut compile = Command::new(store.checkout().join("deploy/image/compile"));
    compile
        .current_dir(store.checkout())
        .args(["arm64", &binaries::profile()]);
    process::run_attached(compile.arg(output.path()))?;
    for binary in source::find(store, "operator")?.binaries {
        // qemu is given no arm64 libraries, so only a static binary starts.
        let mut qemu = Command::new("qemu-aarch64");
        check_starts(&binary, qemu.arg(output.path().join(&binary)))?;
    }
    Ok(())
}

/// Checks that `binary` starts: with `--version`, it must print its own name to standard output.
/// Errors of a launcher such as qemu go to standard error and do not count.
fn check_starts(binary: &str, command: &mut Command) -> Result<()> {
    let output = command
        .arg("--version")
        .output()
        .with_context(|| format!("cannot start {binary}"))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && printed.starts_with(binary),
        "{binary} does not start: {output:?}"
    );
    println!("{binary} starts: {}", printed.trim());
    Ok(())
}

/// Writes what another container engine needs to build images without a public registry or
/// compiler.
///
/// # Errors
///
/// Fails if a build step or a built binary fails.
pub fn export_inputs(store: &Store, folder: &Path) -> Result<()> {
    let engine = Engine::ready(store)?;
    for suite in base::SUITES {
        base::ensure(store, &engine, suite)?;
    }
    let mut save = engine.command(&["save", "--quiet", "--multi-image-archive", "--output"]);
    save.arg(folder.join("base.tar"));
    process::capture(save.args(base::SUITES.map(base::reference)))?;
    stage_binaries(&host_binaries(&source::find(store, "operator")?)?, folder)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_containerfile_uses_the_pinned_toolchain() {
        let toolchain = include_str!("../../../rust-toolchain.toml");
        let version = toolchain.split('"').nth(1).unwrap();
        let containerfile = include_str!("../../../deploy/image/Containerfile");
        assert!(containerfile.contains(&format!("/rust:{version}-")));
    }
}
