//! `make dist`: the static binaries `backlot` and `backlot-image`, SBOMs of both and of the
//! operator image, and checksums.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result};
use backlot_dev_cluster::process::capture;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::image::{Store, build_binaries, find_source};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Selects Cargo's release profile for later builds, unless `BACKLOT_PROFILE` is set.
pub fn default_to_release_profile() {
    if std::env::var_os("BACKLOT_PROFILE").is_none() {
        crate::image::use_release_profile();
    }
}

/// Builds the release artifacts into `target/dist`.
///
/// # Errors
///
/// Fails if a build fails or a file cannot be written.
pub fn run() -> Result<()> {
    default_to_release_profile();
    let store = Store::open()?;
    let agent = build_binaries(&["backlot-agent".to_owned()], |_| ())?;
    let program = build_binaries(&["backlot", "backlot-image"].map(str::to_owned), |cargo| {
        // See crates/image-tool/src/agent.rs.
        cargo.args(["--features", "backlot-image-tool/agent-inside"]);
        cargo.env("BACKLOT_AGENT_FILE", &agent[0]);
    })?;
    let folder = store.checkout().join("target/dist");
    // Files and signatures of an earlier build must not be released with this one.
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let name = format!("backlot-{VERSION}-linux-{}", std::env::consts::ARCH);
    let parts = format!("{name}.cdx.json");
    fs::copy(&program[0], folder.join(&name))?;
    let image_parts = format!("backlot-operator-{VERSION}.cdx.json");
    let tool = format!("backlot-image-{VERSION}-linux-{}", std::env::consts::ARCH);
    fs::copy(&program[1], folder.join(&tool))?;
    let tool_parts = format!("{tool}.cdx.json");
    let tool_packages = ["backlot-image-tool", "backlot-agent"].map(str::to_owned);
    let cli_packages = ["backlot-cli".to_owned()];
    let image_packages = find_source(&store, "operator")?.binaries;
    for (file, bill) in [
        (
            &tool_parts,
            bill_of_materials("application", "backlot-image", &tool_packages)?,
        ),
        (
            &parts,
            bill_of_materials("application", "backlot", &cli_packages)?,
        ),
        (
            &image_parts,
            bill_of_materials("container", "backlot-operator", &image_packages)?,
        ),
    ] {
        fs::write(folder.join(file), format!("{bill:#}\n"))?;
    }
    let sum = |file: &str| -> Result<String> {
        let digest = Sha256::digest(fs::read(folder.join(file))?);
        Ok(format!("{digest:x}  {file}\n"))
    };
    let archive = format!("{name}.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "-czf"])
        .arg(folder.join(&archive));
    capture(
        tar.arg("-C")
            .arg(&folder)
            .arg(&name)
            .arg("-C")
            .arg(store.checkout())
            .arg("LICENSE"),
    )?;
    let plugin = krew_manifest(&name, &sum(&archive)?[..64]);
    fs::write(
        folder.join("backlot.yaml"),
        serde_json::to_string_pretty(&plugin)?,
    )?;
    let files = [
        &name,
        &parts,
        &tool,
        &tool_parts,
        &image_parts,
        &archive,
        "backlot.yaml",
    ];
    let sums = files.into_iter().map(sum).collect::<Result<String>>()?;
    fs::write(folder.join("SHA256SUMS"), &sums)?;
    print!("{}\n{sums}", folder.display());
    Ok(())
}

/// Returns the Krew manifest for the archive of the binary `name`.
fn krew_manifest(name: &str, sha256: &str) -> Value {
    let home = env!("CARGO_PKG_REPOSITORY");
    let arch = if std::env::consts::ARCH == "aarch64" {
        "arm64"
    } else {
        "amd64"
    };
    json!({
        "apiVersion": "krew.googlecontainertools.github.com/v1alpha2", "kind": "Plugin", "metadata": {"name": "backlot"},
        "spec": {
            "version": format!("v{VERSION}"),
            "homepage": home,
            "shortDescription": "Manage databases that Backlot runs",
            "description": "The command line of Backlot, one operator for all your databases.",
            "platforms": [{
                "selector": {"matchLabels": {"os": "linux", "arch": arch}},
                "uri": format!("{home}/releases/download/v{VERSION}/{name}.tar.gz"),
                "sha256": sha256,
                "bin": name,
            }],
        },
    })
}

/// A `CycloneDX` 1.5 SBOM of the packages `roots` and their run-time dependencies.
fn bill_of_materials(kind: &str, name: &str, roots: &[String]) -> Result<Value> {
    let mut cargo = crate::cargo::cargo();
    cargo.args([
        "metadata",
        "--format-version",
        "1",
        "--locked",
        "--filter-platform=x86_64-unknown-linux-gnu",
        "--filter-platform=aarch64-unknown-linux-gnu",
    ]);
    let metadata: Value = serde_json::from_str(&capture(&mut cargo)?)?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let packages = list(&metadata["packages"]).into_iter();
    let packages: BTreeMap<String, Value> = packages
        .map(|package| (package["id"].to_string(), package))
        .collect();
    let nodes = list(&metadata["resolve"]["nodes"]).into_iter();
    let nodes: BTreeMap<String, Value> = nodes.map(|node| (node["id"].to_string(), node)).collect();
    let programs = packages.iter();
    let programs = programs.filter(|(_, it)| roots.iter().any(|root| it["name"] == *root));
    let mut waiting: Vec<String> = programs.map(|(id, _)| id.clone()).collect();
    let mut used = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        let node = nodes
            .get(&id)
            .context("cargo metadata has no such package")?;
        // Exclude dev and build dependencies.
        let is_inside = |dependency: &Value| {
            list(&dependency["dep_kinds"])
                .iter()
                .any(|kind| kind["kind"].is_null())
        };
        if used.insert(id) {
            let inside = list(&node["deps"]).into_iter().filter(is_inside);
            waiting.extend(inside.map(|dependency| dependency["pkg"].to_string()));
        }
    }
    let components = used.iter().filter_map(|id| packages.get(id)).map(|package| {
        let (name, version) = (&package["name"], &package["version"]);
        let purl = format!("pkg:cargo/{}@{}", text(name), text(version));
        // Older crates write `MIT/Apache-2.0`.
        let license = text(&package["license"]).replace('/', " OR ");
        json!({"type": "library", "name": name, "version": version, "purl": purl, "licenses": [{"expression": license}]})
    });
    Ok(json!({
        "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
        "metadata": {"component": {"type": kind, "name": name, "version": VERSION}},
        "components": components.collect::<Vec<_>>(),
    }))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operator_sbom_lists_every_binary_and_no_test_dependency() {
        let binaries = find_source(&Store::open().unwrap(), "operator")
            .unwrap()
            .binaries;
        let bill = bill_of_materials("container", "operator", &binaries).unwrap();
        let components = bill["components"].as_array().unwrap();
        let lists = |name: &str| components.iter().any(|it| it["name"] == name);
        assert!(binaries.iter().all(|name| lists(name)));
        assert!(lists("rustls") && !lists("backlot-testkit"));
    }
}
