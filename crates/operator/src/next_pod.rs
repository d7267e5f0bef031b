//! Finds reasons why a member's next pod would not start although admission accepts it, before the
//! running pod is deleted.

use backlot_core::homes;
use k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, Secret, Taint, Toleration,
};
use kube::api::{Api, ListParams, PostParams};
use kube::{Client, ResourceExt as _};

const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// Why `next` could not replace the pod of the same name, with the remedy. `None` if no reason is known.
pub(crate) async fn blocker(
    client: &Client,
    namespace: &str,
    next: &Pod,
) -> kube::Result<Option<String>> {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let running = pods
        .get_opt(&next.name_any())
        .await?
        .and_then(|pod| pod.spec);
    let (Some(running), Some(spec)) = (&running, &next.spec) else {
        return Ok(None);
    };
    if let Some(reason) = missing_pull_secrets(client, namespace, running, spec).await? {
        return Ok(Some(reason));
    }
    let reason = untolerated_taint(client, namespace, spec).await?;
    // Admission may add the missing toleration, for example from a default of the namespace.
    if reason.is_some()
        && let Some(admitted) = admitted_spec(&pods, next).await
    {
        return untolerated_taint(client, namespace, &admitted).await;
    }
    Ok(reason)
}

/// The spec of `pod` after admission, or `None` if the dry run fails.
async fn admitted_spec(pods: &Api<Pod>, pod: &Pod) -> Option<PodSpec> {
    // A dry run under the name of the running pod returns a conflict instead of the object.
    let mut copy = pod.clone();
    copy.metadata.name = Some(format!("{}.dry-run", pod.name_any()));
    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    pods.create(&dry_run, &copy).await.ok()?.spec
}

/// The next pod has an image that its node may have to pull, and none of its pull Secrets exists.
async fn missing_pull_secrets(
    client: &Client,
    namespace: &str,
    running: &PodSpec,
    next: &PodSpec,
) -> kube::Result<Option<String>> {
    let names: Vec<_> = next
        .image_pull_secrets
        .iter()
        .flatten()
        .map(|it| it.name.as_str())
        .collect();
    if names.is_empty() || images(next).all(|image| images(running).any(|it| it == image)) {
        return Ok(None);
    }
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    for name in &names {
        if secrets.get_metadata_opt(name).await?.is_some() {
            return Ok(None);
        }
    }
    Ok(Some(format!(
        "its next pod has a new image, and namespace {namespace} has no pull Secret {}. Create the Secret",
        names.join(" or ")
    )))
}

fn images(spec: &PodSpec) -> impl Iterator<Item = &String> {
    let containers = spec
        .init_containers
        .iter()
        .flatten()
        .chain(&spec.containers);
    containers.filter_map(|container| container.image.as_ref())
}

/// Every node that can mount one of the pod's local volumes has a taint that the pod does not tolerate.
async fn untolerated_taint(
    client: &Client,
    namespace: &str,
    next: &PodSpec,
) -> kube::Result<Option<String>> {
    let tolerations = || next.tolerations.iter().flatten();
    let blocks = |taint: &&Taint| {
        taint.effect != "PreferNoSchedule" && !tolerations().any(|it| tolerates(it, taint))
    };
    let explain = |node: &Node| {
        let taint = node.spec.as_ref()?.taints.iter().flatten().find(blocks)?;
        if taint.key == CORDON_TAINT {
            return Some(format!(
                "its volume is on node {}, which is cordoned. Uncordon the node",
                node.name_any()
            ));
        }
        Some(format!(
            "its volume is on node {}, and its next pod does not tolerate the taint {}. Remove the \
             taint, or add it to spec.placement.tolerations",
            node.name_any(),
            taint.key
        ))
    };
    for volume in next.volumes.iter().flatten() {
        let Some(claim) = &volume.persistent_volume_claim else {
            continue;
        };
        let nodes = nodes_of_local_volume(client, namespace, &claim.claim_name).await?;
        let reasons: Option<Vec<String>> = nodes.iter().map(explain).collect();
        if let Some(reason) = reasons.and_then(|mut reasons| reasons.pop()) {
            return Ok(Some(reason));
        }
    }
    Ok(None)
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let matches =
        |field: Option<&str>, value: &str| field.is_none_or(|it| it.is_empty() || it == value);
    matches(toleration.key.as_deref(), &taint.key)
        && matches(toleration.effect.as_deref(), &taint.effect)
        && (toleration.operator.as_deref() == Some("Exists")
            || toleration.value.as_deref().unwrap_or_default()
                == taint.value.as_deref().unwrap_or_default())
}

/// Name of the volume that a claim is bound to.
pub(crate) async fn bound_volume(
    client: &Client,
    namespace: &str,
    claim: &str,
) -> kube::Result<Option<String>> {
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    Ok(claims
        .get_opt(claim)
        .await?
        .and_then(|it| it.spec?.volume_name))
}

/// The nodes that can mount a claim's volume. Empty unless it is a local volume.
async fn nodes_of_local_volume(
    client: &Client,
    namespace: &str,
    claim: &str,
) -> kube::Result<Vec<Node>> {
    let Some(name) = bound_volume(client, namespace, claim).await? else {
        return Ok(vec![]);
    };
    let volume = Api::<PersistentVolume>::all(client.clone())
        .get_opt(&name)
        .await?;
    let mut nodes = vec![];
    for selector in volume
        .as_ref()
        .and_then(homes::selectors)
        .unwrap_or_default()
    {
        let selected = ListParams::default().labels(&selector);
        nodes.extend(Api::<Node>::all(client.clone()).list(&selected).await?);
    }
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use backlot_testkit::api_server::ApiServer;
    use serde_json::{Value, json};

    use super::*;

    async fn reason(server: &ApiServer, pod: &Value) -> String {
        let pod = serde_json::from_value(pod.clone()).unwrap();
        blocker(&server.client(), "shop", &pod)
            .await
            .unwrap()
            .unwrap_or_default()
    }

    #[tokio::test]
    async fn a_missing_pull_secret_or_a_new_taint_blocks_the_replacement() {
        let server = ApiServer::new();
        server.create_namespace("shop");
        let metadata = json!({"name": "it", "namespace": "shop"});
        let mut pod = json!({"metadata": metadata, "spec": {
            "containers": [{"name": "engine", "image": "old"}], "imagePullSecrets": [{"name": "it"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "it"}}],
            // The tolerations of the running pod must not count for its successor.
            "tolerations": [{"operator": "Exists"}],
        }});
        server.plant::<Pod>(pod.clone());
        assert_eq!(reason(&server, &pod).await, "");
        pod["spec"]["containers"][0]["image"] = json!("new");
        assert!(reason(&server, &pod).await.contains("no pull Secret it"));
        server.plant::<Secret>(json!({"metadata": metadata}));
        assert_eq!(reason(&server, &pod).await, "");

        let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]});
        let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}});
        server.plant::<PersistentVolume>(
            json!({"metadata": {"name": "disk"}, "spec": {"nodeAffinity": affinity}}),
        );
        server.plant::<PersistentVolumeClaim>(
            json!({"metadata": metadata, "spec": {"volumeName": "disk"}}),
        );
        server.plant::<Node>(json!({
            "metadata": {"name": "a", "labels": {"kubernetes.io/hostname": "a"}},
            "spec": {"taints": [{"key": "pool", "value": "data", "effect": "NoSchedule"}]},
        }));
        for (tolerations, is_blocked) in [
            (json!([]), true),
            (json!([{"key": "pool", "value": "web"}]), true),
            (json!([{"key": "pool", "value": "data"}]), false),
            (json!([{"operator": "Exists"}]), false),
        ] {
            pod["spec"]["tolerations"] = tolerations;
            assert_eq!(
                reason(&server, &pod).await.contains("taint pool"),
                is_blocked,
                "{pod}"
            );
        }
    }
}
