//! A BackupStore on a claim, for one namespace.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use crate::fleet::SYSTEM;
use crate::kubectl::Kubectl;

/// Creates a store that is named after the namespace, and returns its name.
///
/// # Errors
///
/// Fails if a kubectl command fails or times out.
pub fn create(kubectl: &Kubectl) -> Result<String> {
    create_with_size(kubectl, "1Gi")
}

/// Like [`create`], on a claim of this size.
///
/// # Errors
///
/// Fails if a kubectl command fails or times out.
pub fn create_with_size(kubectl: &Kubectl, size: &str) -> Result<String> {
    let name = kubectl.namespace.clone();
    let metadata = json!({"name": name, "namespace": SYSTEM});
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    let namespaces = json!({"matchLabels": {"kubernetes.io/metadata.name": name}});
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim},
        {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"password": "not for production"}},
        {"apiVersion": "backlot.dev/v1beta1", "kind": "BackupStore", "metadata": {"name": name},
         "spec": {"claimName": name, "secretRef": {"name": name}, "namespaceSelector": namespaces, "volumeSnapshotClassNames": ["local"]}},
    ]});
    of_operator(kubectl).apply(&objects.to_string())?;
    Ok(name)
}

/// Like [`create`], and waits until the store is Ready.
///
/// # Errors
///
/// Fails if a kubectl command fails or times out.
pub fn make(kubectl: &Kubectl) -> Result<String> {
    let name = create(kubectl)?;
    kubectl.run(&[
        "wait",
        "backupstore",
        &name,
        "--for=condition=Ready",
        "--timeout=2m",
    ])?;
    Ok(name)
}

/// Deletes the store and its backups.
///
/// # Errors
///
/// Fails if a kubectl command fails or times out.
pub fn remove(kubectl: &Kubectl) -> Result<()> {
    let delete = [
        "delete",
        "backupstore,secret,pvc",
        &kubectl.namespace,
        "--ignore-not-found",
    ];
    of_operator(kubectl).run(&delete).map(drop)
}

fn of_operator(kubectl: &Kubectl) -> Kubectl {
    let mut other = kubectl.clone();
    SYSTEM.clone_into(&mut other.namespace);
    other
}

/// Returns a whole-second timestamp that separates earlier writes from later ones. Sleeps for three
/// seconds.
pub fn moment() -> String {
    sleep(Duration::from_secs(2));
    let now = jiff::Timestamp::now().strftime("%FT%TZ").to_string();
    sleep(Duration::from_secs(1));
    now
}
