//! A mover's pod. It has no account in Kubernetes, and of its store's Secret only the credentials.

use backlot_api::backup_store::{ACCESS_KEY_ID, SECRET_ACCESS_KEY};
use backlot_api::job::{self, Task};
use backlot_api::labels::{JOB, MANAGED_BY, MANAGED_BY_VALUE, MOVER, NAME, STORE};
use kube::ResourceExt as _;
use serde_json::json;

use super::pod::{container_security, pod_security};
use super::{Kind, Object};
use crate::protection::mover::Mover;
use crate::snapshot::OperatorFacts;

/// The user of the operator's image.
const USER: u32 = 65532;

/// The pod. It waits for a Secret with the name of its job.
pub fn mover_pod(mover: &Mover, operator: &OperatorFacts) -> Object {
    let store = &mover.store.spec;
    let mut sources = vec![json!({"secret": {"name": mover.job}})];
    if store.s3.is_some() {
        let items = [ACCESS_KEY_ID, SECRET_ACCESS_KEY].map(|key| json!({"key": key, "path": key}));
        sources.push(json!({"secret": {"name": store.secret, "items": items, "optional": true}}));
    }
    let mut volumes = vec![json!({"name": "job", "projected": {"sources": sources}})];
    let mut mounts = vec![json!({"name": "job", "mountPath": job::DIRECTORY, "readOnly": true})];
    if let Some(claim) = &store.claim {
        volumes.push(json!({"name": "store", "persistentVolumeClaim": {"claimName": claim}}));
        mounts.push(json!({"name": "store", "mountPath": job::CLAIM}));
    }
    let is_archiver = matches!(mover.task, Task::Archive(_));
    let body = json!({
        "metadata": {
            "namespace": operator.namespace,
            "labels": {MANAGED_BY: MANAGED_BY_VALUE, NAME: MOVER, JOB: mover.job, STORE: mover.store.name_any()},
            "annotations": {"sidecar.istio.io/inject": "false", "linkerd.io/inject": "disabled"},
        },
        "spec": {
            "hostname": "mover",
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "restartPolicy": if is_archiver { "Always" } else { "Never" },
            // Whatever it is at, it may be killed.
            "terminationGracePeriodSeconds": 0,
            "securityContext": pod_security(USER),
            "containers": [{
                "name": "mover",
                "image": operator.agent_image,
                "imagePullPolicy": "IfNotPresent",
                "command": ["/backlot-mover"],
                // Threads, and packs in memory with them, are as many as cores.
                "resources": {"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"cpu": "2", "memory": "1Gi"}},
                "securityContext": container_security(),
                "terminationMessagePath": job::OUTCOME,
                "volumeMounts": mounts,
            }],
            "volumes": volumes,
        },
    });
    Object::new(Kind::Pod, &mover.name, body)
}
