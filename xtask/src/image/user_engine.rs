//! Builds and pushes images with the user's own podman or docker.
//!
//! Unlike `engine`, this needs no root and installs nothing. It uses the user's image store,
//! registry login and base images.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use super::build::{BUILD_ALL_STAGES, prebuilt_option, stage_binaries};
use super::source::{self, Source};
use super::store::Store;
use super::{binaries, process};

/// A container engine that the user has installed.
#[derive(Clone, Copy, Debug)]
pub enum UserEngine {
    /// Docker with the buildx plugin.
    Docker,
    /// Podman, rootless or not.
    Podman,
}

impl UserEngine {
    /// The engine that `CONTAINER_ENGINE` names, or else the first that works.
    ///
    /// # Errors
    ///
    /// Fails if a required tool is unavailable or its command fails.
    pub fn detect() -> Result<Self> {
        let candidates: &[Self] = match &*env::var("CONTAINER_ENGINE").unwrap_or_default() {
            "" => &[Self::Docker, Self::Podman],
            "docker" => &[Self::Docker],
            "podman" => &[Self::Podman],
            other => bail!("CONTAINER_ENGINE={other} is not supported: use podman or docker"),
        };
        let mut failures = Vec::new();
        for engine in candidates {
            match engine.check() {
                Ok(()) => return Ok(*engine),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        bail!(
            "no container engine works: install and start podman, or docker with buildx\n{}",
            failures.join("\n")
        )
    }

    fn check(self) -> Result<()> {
        if let Self::Docker = self {
            // `docker` may be a wrapper around podman, which lacks this command.
            self.run(&["buildx", "ls"])?;
        }
        self.run(&["info"]).map(drop)
    }

    /// Name of the engine's executable.
    pub fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }

    /// Runs a command of the engine and returns its output.
    ///
    /// # Errors
    ///
    /// Fails if a required tool is unavailable or its command fails.
    pub fn run(self, arguments: &[&str]) -> Result<String> {
        process::run(self.program(), arguments)
    }

    /// Builds the image `name` for this machine and stores it in the engine as `reference`.
    ///
    /// # Errors
    ///
    /// Fails if a required tool is unavailable or its command fails.
    pub fn build_local(self, store: &Store, name: &str, reference: &str) -> Result<()> {
        let options: &[&str] = match self {
            Self::Docker => &["--tag", reference, "--load", "--provenance=false"],
            Self::Podman => &["--tag", reference],
        };
        self.build(store, name, &native_platform(), options)
    }

    /// Builds the image `name` for `platforms`, pushes it as `reference` and returns its digest.
    ///
    /// # Errors
    ///
    /// Fails if a build or push fails.
    pub fn push(
        self,
        store: &Store,
        name: &str,
        platforms: &[String],
        reference: &str,
    ) -> Result<String> {
        let digest = match self {
            Self::Docker => {
                self.build(
                    store,
                    name,
                    &platforms.join(","),
                    &["--push", "--tag", reference],
                )?;
                let manifest = self.run(&[
                    "buildx",
                    "imagetools",
                    "inspect",
                    "--format={{json .Manifest}}",
                    reference,
                ])?;
                let manifest: Value = serde_json::from_str(&manifest)?;
                manifest["digest"].as_str().unwrap_or_default().to_owned()
            }
            Self::Podman => {
                // A base image's tag holds one platform at a time, so such builds must not overlap.
                let _lock = (platforms.len() > 1)
                    .then(|| store.lock("multi-platform"))
                    .transpose()?;
                let repository = name.replace('@', "-");
                let list = format!("localhost/backlot/{repository}:push-{}", std::process::id());
                self.run(&["manifest", "create", &list])?;
                let pushed = platforms
                    .iter()
                    .try_for_each(|platform| {
                        self.build(store, name, platform, &["--manifest", &list])
                    })
                    .and_then(|()| self.run(&["manifest", "inspect", &list]))
                    .and_then(|index| check_platforms(name, &index, platforms))
                    .and_then(|()| self.push_manifest_list(&list, reference));
                let removed = self.run(&["manifest", "rm", &list]);
                pushed.and_then(|digest| removed.map(|_| digest))?
            }
        };
        ensure!(
            digest.starts_with("sha256:"),
            "{} reported no digest for {reference}: upgrade it",
            self.program()
        );
        Ok(digest)
    }

    fn push_manifest_list(self, list: &str, reference: &str) -> Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        let digest_file = format!("--digestfile={}", file.path().display());
        let destination = format!("docker://{reference}");
        self.run(&[
            "manifest",
            "push",
            "--all",
            &digest_file,
            list,
            &destination,
        ])
        .with_context(|| format!("cannot push {reference}: check REGISTRY and `podman login`"))?;
        Ok(fs::read_to_string(file)?.trim().to_owned())
    }

    fn build(self, store: &Store, name: &str, platforms: &str, options: &[&str]) -> Result<()> {
        let source = source::find(store, name)?;
        let mut build = Command::new(self.program());
        match self {
            Self::Docker => build.arg("buildx"),
            // Podman 4.3 keeps all users' cache mounts in one folder below TMPDIR. After a build as
            // root, such as that of `make demo`, other users could not write to it.
            Self::Podman => build.env("TMPDIR", store.subfolder("podman")?),
        };
        build.args(["build", "--platform", platforms]).args(options);
        build.args(source.build_options());
        let fixture = source.version.as_ref().filter(|it| it.fixture);
        if let Some(vendor) = fixture.and_then(|it| it.vendor_image.as_ref()) {
            build.arg(format!("--build-arg=ENGINE_IMAGE={vendor}"));
        } else if let (Self::Podman, Some(_)) = (self, &source.version) {
            build.arg(BUILD_ALL_STAGES);
        }
        build
            .arg("--file")
            .arg(source.folder.join(source.containerfile()));
        let staged = tempfile::tempdir()?;
        if source.binaries.is_empty() {
            source.stage(staged.path())?;
            build.arg(staged.path());
        } else if cfg!(target_os = "linux") && platforms == native_platform() {
            stage_binaries(&host_binaries(&source)?, staged.path())?;
            build.arg(prebuilt_option(staged.path())).arg(staged.path());
        } else {
            build.arg(format!("--build-arg=PROFILE={}", binaries::profile()));
            if let Self::Podman = self {
                // Podman 4.3 does not predefine it for FROM.
                build.arg(format!("--build-arg=BUILDPLATFORM={}", native_platform()));
            }
            build.arg(store.checkout());
        }
        let log = store
            .subfolder("log")?
            .join(format!("{name}-{}.log", self.program()));
        eprintln!("{name}: building for {platforms} (log: {})", log.display());
        process::logged(&mut build, &log).with_context(|| format!("cannot build the image {name}"))
    }
}

/// Fails unless an image index has every platform. Podman 4.3 can silently reuse a cached image of
/// another architecture.
fn check_platforms(name: &str, index: &str, platforms: &[String]) -> Result<()> {
    let index: Value = serde_json::from_str(index)?;
    for platform in platforms {
        let architecture = platform.split('/').nth(1);
        let mut images = index["manifests"].as_array().into_iter().flatten();
        ensure!(
            images.any(|image| image["platform"]["architecture"].as_str() == architecture),
            "podman did not build {name} for {platform}: check that its base image supports that platform, or upgrade podman"
        );
    }
    Ok(())
}

/// The binaries of an image: those in the folder `BACKLOT_BINARIES`, or else compiled on this
/// machine.
///
/// # Errors
///
/// Fails if a required tool is unavailable or its command fails.
pub fn host_binaries(source: &Source) -> Result<Vec<PathBuf>> {
    let Some(folder) = env::var_os("BACKLOT_BINARIES") else {
        return binaries::build(&source.binaries);
    };
    Ok(source
        .binaries
        .iter()
        .map(|name| Path::new(&folder).join(name))
        .collect())
}

/// The platform of containers that this machine runs without emulation.
pub fn native_platform() -> String {
    let architecture = match env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!("linux/{architecture}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_lacks_a_platform_is_rejected() {
        let index = r#"{"manifests": [{"platform": {"architecture": "arm64", "os": "linux"}}]}"#;
        let platforms = ["linux/arm64", "linux/amd64"].map(str::to_owned);
        assert!(check_platforms("acme", index, &platforms[..1]).is_ok());
        assert!(check_platforms("acme", index, &platforms).is_err());
    }
}
