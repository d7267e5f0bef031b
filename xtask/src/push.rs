//! `make push`: publishes the operator image, the database images and the chart to an OCI registry.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::exists;
use clap::Args;

use crate::chart::{self, Images};
use crate::image::{Store, UserEngine, find_source, native_platform};
use crate::install::Types;

/// Lists the artifacts of the last push by digest, one per line. Relative to the checkout.
pub const PUBLISHED: &str = "target/push/published.txt";

/// Arguments of `push`.
#[derive(Args, Debug)]
pub struct Arguments {
    /// Registry host and path, such as registry.example.com/backlot.
    #[arg(long, env = "REGISTRY", value_parser = parse_registry)]
    registry: String,
    /// Platforms of the images: linux/amd64, linux/arm64, or both with a comma.
    #[arg(long, env = "PLATFORMS", value_delimiter = ',', default_values_t = [native_platform()])]
    platforms: Vec<String>,
    /// Version of the chart, and tag of the images.
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    version: String,
    #[command(flatten)]
    types: Types,
}

/// Validates a registry prefix such as `registry.example.com/backlot`. The host is required,
/// because a container engine would otherwise push to Docker Hub.
///
/// # Errors
///
/// Fails if `text` is not a lowercase host and path without a scheme.
pub fn parse_registry(text: &str) -> Result<String> {
    let host = text.split('/').next().unwrap_or_default();
    let is_allowed =
        |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-:/[]".contains(c);
    ensure!(
        (host.contains(['.', ':']) || host == "localhost")
            && !text.contains("//")
            && text.chars().all(is_allowed),
        "REGISTRY must be a lowercase host and path without a scheme, such as registry.example.com/backlot"
    );
    Ok(text.trim_end_matches('/').to_owned())
}

/// Publishes the images first, so that a published chart never refers to a missing image.
///
/// # Errors
///
/// Fails if a build or push fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    let Arguments {
        registry,
        platforms,
        version,
        types,
    } = arguments;
    ensure!(
        exists("helm"),
        "helm is not installed: see docs/install.md#prerequisites"
    );
    crate::dist::default_to_release_profile();
    let (store, engine) = (Store::open()?, UserEngine::detect()?);
    let mut names = vec![];
    for class in types.names()? {
        let source = find_source(&store, &class)?;
        // Fail before the first build if the name is not a database image.
        let default = &source.class_version()?.version;
        let older = source.versions()?.into_iter();
        let older = older.filter(|row| row.version != *default);
        names.extend(older.map(|row| format!("{class}@{}", row.version)));
        names.push(class);
    }
    let images = Images::deliver(&names, |name| {
        let (repository, tag) = match name.split_once('@') {
            Some((class, line)) => (class, format!("{version}-{line}")),
            None => (name, version.clone()),
        };
        let reference = format!("{registry}/{repository}:{tag}");
        let digest = engine.push(&store, name, platforms, &reference)?;
        Ok(format!("{registry}/{repository}@{digest}"))
    })?;

    let record = store.checkout().join(PUBLISHED);
    let folder = record.with_file_name("");
    fs::create_dir_all(&folder)?;
    let archive = chart::package(&store, &images, version, &folder)?;
    let output = Command::new("helm")
        .arg("push")
        .arg(archive)
        .arg(format!("oci://{registry}/charts"))
        .output()?;
    // Helm versions differ in the stream to which they print the digest.
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.success(),
        "cannot push the chart to {registry}: check `helm registry login`\n{printed}"
    );
    let digest = printed
        .lines()
        .find_map(|line| line.strip_prefix("Digest: "));
    let digest = digest.with_context(|| format!("helm push reported no digest: {printed}"))?;

    let mut published = vec![
        format!("{registry}/charts/backlot@{digest}"),
        images.operator,
    ];
    published.extend(images.classes.into_iter().map(|(_, image)| image));
    let published = published.join("\n") + "\n";
    fs::write(record, &published)?;
    println!(
        "Published:\n{published}\nInstall it (for a registry with a login, see docs/install.md):"
    );
    println!(
        "  helm install backlot oci://{registry}/charts/backlot --version {version} --namespace backlot-system --create-namespace"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_needs_a_host_and_no_scheme() {
        for invalid in ["", "team/backlot", "https://a.example", "a.example/Team"] {
            assert!(parse_registry(invalid).is_err(), "{invalid}");
        }
        assert_eq!(parse_registry("host:5000/a/").unwrap(), "host:5000/a");
    }
}
