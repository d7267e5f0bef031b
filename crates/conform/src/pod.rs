//! Translates a pod into a container: volume directories, Secret files and `run` arguments.
//!
//! Invariant: existing volumes are left unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use backlot_api::labels::{MOVER, NAME};
use backlot_testkit::api_server::ApiServer;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use serde_json::Value;

/// Whether this is a mover (backup or restore) pod. The conformance kit runs those in-process,
/// without a container.
pub fn is_mover(pod: &Pod) -> bool {
    pod.labels().get(NAME).is_some_and(|name| name == MOVER)
}

/// Creates a host directory for each of the pod's volumes and returns them by volume name.
///
/// `persistent` has the directories of persistent volumes; all others go under `folder`. `agent` is
/// the path of the agent binary.
///
/// # Errors
///
/// Fails if the pod has no agent volume or a file operation fails.
pub fn make_volumes(
    spec: &Value,
    persistent: &BTreeMap<String, PathBuf>,
    folder: &Path,
    agent: &Path,
) -> Result<BTreeMap<String, PathBuf>> {
    let user = user(spec);
    let mut volumes = BTreeMap::new();
    for volume in spec["volumes"].as_array().into_iter().flatten() {
        let name = volume["name"].as_str().unwrap_or_default().to_owned();
        let directory = persistent
            .get(&name)
            .cloned()
            .unwrap_or_else(|| folder.join(&name));
        if !directory.exists() {
            fs::create_dir_all(&directory)?;
            chown(&directory, Some(0), Some(user))?;
            fs::set_permissions(&directory, fs::Permissions::from_mode(0o2777))?;
        }
        volumes.insert(name, directory);
    }
    // Install the agent binary, as the init container would.
    let installed = volumes
        .get("agent")
        .context("the pod has no volume for the agent")?
        .join("backlot-agent");
    if !installed.exists() {
        fs::copy(agent, &installed).with_context(|| {
            format!(
                "cannot copy the agent binary {} into the pod",
                agent.display()
            )
        })?;
        fs::set_permissions(&installed, fs::Permissions::from_mode(0o755))?;
    }
    Ok(volumes)
}

/// Writes the current content of the pod's Secret volumes.
///
/// # Errors
///
/// Fails if a file cannot be written.
pub fn fill_secrets(
    server: &ApiServer,
    namespace: &str,
    spec: &Value,
    folder: &Path,
) -> Result<()> {
    for volume in spec["volumes"].as_array().into_iter().flatten() {
        let directory = folder.join(volume["name"].as_str().unwrap_or_default());
        let projected = volume["projected"]["sources"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|one| &one["secret"]);
        for source in projected.chain([&volume["secret"]]) {
            let name = source["name"].as_str().or(source["secretName"].as_str());
            let Some(secret) = name.and_then(|name| server.get::<Secret>(namespace, name)) else {
                continue;
            };
            for item in source["items"].as_array().into_iter().flatten() {
                let (key, path) = (
                    item["key"].as_str().unwrap_or_default(),
                    item["path"].as_str(),
                );
                let file = directory.join(path.unwrap_or(key));
                match secret.data.as_ref().and_then(|data| data.get(key)) {
                    Some(value) => write_secret_file(&file, &value.0, user(spec))?,
                    None => drop(fs::remove_file(&file)),
                }
            }
        }
    }
    Ok(())
}

/// Returns the `run` arguments derived from the pod: user, limits, environment, mounts, image and
/// command.
///
/// # Errors
///
/// Fails if the pod's container specifies no command or mounts an undefined volume.
pub fn arguments(
    spec: &Value,
    namespace: &str,
    address: &str,
    volumes: &BTreeMap<String, PathBuf>,
    image: &str,
) -> Result<Vec<String>> {
    let user = user(spec);
    let engine = &spec["containers"][0];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut arguments = vec![format!("--user={user}:{user}")];
    if let Some(memory) = engine["resources"]["limits"]["memory"]
        .as_str()
        .filter(|memory| memory.bytes().all(|byte| byte.is_ascii_digit()))
    {
        arguments.push(format!("--memory={memory}"));
    }
    for variable in engine["env"].as_array().into_iter().flatten() {
        let value = if variable["valueFrom"]["resourceFieldRef"].is_object() {
            text(&engine["resources"]["limits"]["memory"])
        } else if variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.namespace" {
            namespace.to_owned()
        } else if variable["valueFrom"].is_object() {
            address.to_owned()
        } else {
            text(&variable["value"])
        };
        arguments.extend([
            "--env".to_owned(),
            format!("{}={value}", text(&variable["name"])),
        ]);
    }
    for mount in engine["volumeMounts"].as_array().into_iter().flatten() {
        let name = text(&mount["name"]);
        let directory = volumes
            .get(&name)
            .with_context(|| format!("the pod mounts the undefined volume {name}"))?;
        let suffix = if mount["readOnly"] == true { ":ro" } else { "" };
        arguments.extend([
            "--volume".to_owned(),
            format!(
                "{}:{}{suffix}",
                directory.display(),
                text(&mount["mountPath"])
            ),
        ]);
    }
    let command: Vec<String> = engine["command"]
        .as_array()
        .into_iter()
        .flatten()
        .map(text)
        .collect();
    let (program, rest) = command
        .split_first()
        .context("the pod's container specifies no command")?;
    arguments.extend(["--entrypoint".to_owned(), program.clone(), image.to_owned()]);
    arguments.extend(rest.iter().cloned());
    Ok(arguments)
}

fn user(spec: &Value) -> u32 {
    spec["securityContext"]["runAsUser"]
        .as_u64()
        .and_then(|user| u32::try_from(user).ok())
        .unwrap_or(65534)
}

/// Atomically writes a file that the pod's user can read, unless the content is unchanged.
fn write_secret_file(file: &Path, content: &[u8], user: u32) -> Result<()> {
    if fs::read(file).is_ok_and(|present| present == content) {
        return Ok(());
    }
    let folder = file
        .parent()
        .context("the Secret file has no parent directory")?;
    fs::create_dir_all(folder)?;
    let part = folder.join(".part");
    fs::write(&part, content)?;
    chown(&part, Some(user), Some(user))?;
    fs::set_permissions(&part, fs::Permissions::from_mode(0o400))?;
    fs::rename(&part, file).with_context(|| format!("cannot write {}", file.display()))
}
