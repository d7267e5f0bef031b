//! Simulated Kubernetes controllers: volume binding, pod lifecycle and ordered deletion.

use backlot_core::model::pods;
use backlot_core::model::snapshot::{Observed, OperatorFacts};
use backlot_core::planning::plan::Target;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::members::{Agent, Volume};
use super::{World, api};

/// How the storage driver handles volume expansion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// The volume expands while it is in use.
    Online,
    /// The file system grows when the volume is mounted.
    AtMount,
    /// The driver rejects the expansion.
    Refuses,
}

/// Returns the operator's configuration. `epoch` counts the leader elections among the operator's
/// replicas.
pub fn operator(epoch: u64) -> OperatorFacts {
    OperatorFacts {
        epoch,
        namespace: "backlot-system".into(),
        agent_image: "registry.example/agent:1".into(),
        cluster_domain: "cluster.local".into(),
        exposure: from(
            json!({"domain": "db.example", "types": ["LoadBalancer", "NodePort", "PodAddress"], "annotationPrefix": "dns/", "annotations": {"cloud/internal": "true"}}),
        ),
        ..OperatorFacts::default()
    }
}

fn claims_of(pod: &Pod) -> Vec<String> {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes
        .filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.clone()))
        .collect()
}

fn volume_of(claim: &PersistentVolumeClaim) -> Option<String> {
    claim.spec.as_ref()?.volume_name.clone()
}

impl World {
    pub(super) fn operator(&self) -> OperatorFacts {
        OperatorFacts {
            exposure: self.exposure.clone(),
            platform: self.platform.clone(),
            ..operator(self.epoch)
        }
    }

    /// The name of the persistent volume bound to a member's first claim.
    pub fn volume_name(&self, member: &str) -> Option<String> {
        volume_of(self.objects.claim(member)?)
    }

    /// The contents of a member's volume. Panics if the member has none.
    pub fn volume(&mut self, member: &str) -> &mut Volume {
        let name = self.volume_name(member).unwrap();
        self.volumes.get_mut(&name).unwrap()
    }

    pub(super) fn tick_kubernetes(&mut self) {
        let ending: Vec<_> = self
            .objects
            .pods
            .iter()
            .filter(|pod| pod.metadata.deletion_timestamp.is_some())
            .collect();
        for name in ending
            .into_iter()
            .map(ResourceExt::name_any)
            .collect::<Vec<_>>()
        {
            self.remove_pod(&name);
        }
        self.remove_claims();
        self.bind_claims();
        self.grow_volumes();
        self.start_pods();
    }

    /// Resizes a pod in place. The kubelet applies the change only if the node has capacity.
    pub(super) fn resize(&mut self, target: &Target, resources: &Value) {
        let version = self.next().to_string();
        let is_it = |pod: &Pod| pod.resource_version().as_ref() == Some(&target.resource_version);
        for pod in self.objects.pods.iter_mut().filter(|pod| is_it(pod)) {
            assert_eq!(
                pods::revision(pod),
                pods::BETWEEN_REVISIONS,
                "a pod must be marked as between revisions before a resize"
            );
            let mut value = json!(pod);
            value["metadata"]["resourceVersion"] = json!(version);
            value["spec"]["containers"][0]["resources"] = resources.clone();
            if self.has_room {
                value["status"]["containerStatuses"] =
                    json!([{"name": "engine", "resources": resources, "state": {"running": {}}}]);
            }
            *pod = from(value);
        }
    }

    /// The memory limit of a member's container after an in-place resize, in bytes.
    pub(super) fn raised_memory(&self, member: &str) -> Option<u64> {
        let containers = self
            .objects
            .pod(member)?
            .status
            .as_ref()?
            .container_statuses
            .as_ref()?;
        containers[0].resources.as_ref()?.limits.as_ref()?["memory"]
            .0
            .parse()
            .ok()
    }

    /// Removes a pod and its agent but keeps its volume.
    pub fn remove_pod(&mut self, name: &str) {
        self.objects.pods.retain(|pod| pod.name_any() != name);
        self.agents.remove(name);
    }

    /// Simulates losing a member's node and volumes. `answer` is the result of looking up the node.
    pub fn lose_node(&mut self, member: &str, answer: &Observed<()>) {
        let pod = self.objects.pod(member).unwrap();
        let claims = claims_of(pod).into_iter();
        let volumes: Vec<_> = claims
            .filter_map(|claim| self.volume_name(&claim))
            .collect();
        let lost = volumes.into_iter().map(|volume| (volume, answer.clone()));
        self.stranded.extend(lost);
        self.remove_pod(member);
    }

    /// Removes a claim and applies the reclaim policy of its volume.
    pub fn remove_claim(&mut self, name: &str) {
        let claim = self.objects.claim(name).cloned();
        self.objects.claims.retain(|claim| claim.name_any() != name);
        let Some(volume) = claim.as_ref().and_then(volume_of) else {
            return;
        };
        let policy = self.objects.volumes.get(&volume).and_then(|volume| {
            volume
                .spec
                .as_ref()?
                .persistent_volume_reclaim_policy
                .clone()
        });
        if policy.as_deref() == Some("Delete") {
            self.objects.volumes.remove(&volume);
            self.volumes.remove(&volume);
        }
    }

    fn remove_claims(&mut self) {
        let used: Vec<_> = self
            .objects
            .pods
            .iter()
            .flat_map(|pod| claims_of(pod))
            .collect();
        let ending = self
            .objects
            .claims
            .iter()
            .filter(|claim| claim.metadata.deletion_timestamp.is_some());
        let names: Vec<_> = ending
            .map(ResourceExt::name_any)
            .filter(|name| !used.contains(name))
            .collect();
        for name in names {
            self.remove_claim(&name);
        }
    }

    fn bind_claims(&mut self) {
        for index in 0..self.objects.claims.len() {
            let claim = &self.objects.claims[index];
            if volume_of(claim).is_some() || !can_be_provisioned(claim) {
                continue;
            }
            let uid = claim.uid().unwrap();
            let name = format!("pv-{uid}");
            let version = self.next().to_string();
            let meta = json!({"name": name, "uid": name, "resourceVersion": version});
            let volume: PersistentVolume = from(json!({"metadata": meta, "spec": {
                "persistentVolumeReclaimPolicy": "Delete",
                "claimRef": {"uid": uid},
            }}));
            self.objects.volumes.insert(name.clone(), volume.into());
            self.volumes.insert(name.clone(), Volume::default());
            let mut value = serde_json::to_value(&self.objects.claims[index]).unwrap();
            api::merge(
                &mut value,
                &json!({"spec": {"volumeName": name}, "metadata": {"resourceVersion": version}}),
            );
            self.objects.claims[index] = from(value);
        }
    }

    /// Advances the clock without running the simulation.
    pub fn wait(&mut self, minutes: i64) {
        self.now += jiff::SignedDuration::from_mins(minutes);
    }

    /// Expands volumes to their requested size, or sets a condition that explains why not.
    fn grow_volumes(&mut self) {
        for claim in &mut self.objects.claims {
            let mut value = serde_json::to_value(&*claim).unwrap();
            let desired = value["spec"]["resources"]["requests"].clone();
            let is_new = value["status"]["capacity"].is_null();
            if value["status"]["capacity"] == desired || volume_of(claim).is_none() {
                continue;
            }
            let condition = match self.driver {
                _ if is_new => None,
                Driver::Online => None,
                Driver::AtMount => Some(("FileSystemResizePending", "")),
                Driver::Refuses => Some(("ControllerResizeError", "the pool has 1Gi")),
            };
            match condition {
                None => value["status"] = json!({"capacity": desired}),
                Some((kind, message)) if value["status"]["conditions"].is_null() => {
                    value["status"]["conditions"] = json!([{"type": kind, "status": "True",
                        "message": message, "lastTransitionTime": self.now.to_string()}]);
                }
                Some(_) => {}
            }
            *claim = from(value);
        }
    }

    /// Completes the file system expansions that were waiting for a mount.
    fn mount(&mut self, claims: &[String]) {
        for claim in &mut self.objects.claims {
            if self.driver == Driver::AtMount && claims.contains(&claim.name_any()) {
                let mut value = serde_json::to_value(&*claim).unwrap();
                value["status"] = json!({"capacity": value["spec"]["resources"]["requests"]});
                *claim = from(value);
            }
        }
    }

    fn start_pods(&mut self) {
        for index in 0..self.objects.pods.len() {
            let pod = &self.objects.pods[index];
            let name = pod.name_any();
            if self.agents.contains_key(&name) || pod.metadata.deletion_timestamp.is_some() {
                continue;
            }
            let mut value = serde_json::to_value(pod).unwrap();
            let mut volumes = claims_of(pod)
                .into_iter()
                .filter_map(|claim| self.volume_name(&claim));
            if volumes.any(|volume| self.stranded.contains_key(&volume)) {
                value["status"] = no_node("1 node has no match for the volume's node affinity");
                self.objects.pods[index] = from(value);
                continue;
            }
            if self.unschedulable.contains(&name) {
                value["status"] = no_node("0/3 nodes are available");
                self.objects.pods[index] = from(value);
                continue;
            }
            let secret = self
                .objects
                .secret
                .as_ref()
                .and_then(|secret| secret.data.as_ref());
            let has_keys = secret.is_some_and(|data| data.contains_key(&format!("{name}.crt")));
            let has_claims = claims_of(pod)
                .iter()
                .all(|claim| self.volume_name(claim).is_some());
            if !has_keys || !has_claims {
                continue;
            }
            let claims = claims_of(pod);
            self.mount(&claims);
            let node = name.bytes().last().unwrap_or_default() % 3;
            let number = self.next();
            let address = format!("10.0.{}.{}", number / 250, number % 250);
            self.agents
                .insert(name, Agent::new(number, address.clone()));
            value["status"] = json!({"phase": "Running", "podIP": address});
            value["spec"]["nodeName"] = json!(format!("node-{node}"));
            value["metadata"]["resourceVersion"] = json!(number.to_string());
            self.objects.pods[index] = from(value);
        }
    }
}

/// The simulated driver has no class `missing`, and provides between 100 MiB and 100 TiB.
fn can_be_provisioned(claim: &PersistentVolumeClaim) -> bool {
    let spec = &json!(claim)["spec"];
    let size = spec["resources"]["requests"]["storage"].as_str().unwrap();
    let bytes = backlot_core::model::quantity::bytes(&size.into()).unwrap();
    !matches!(spec["storageClassName"].as_str(), Some("missing" | ""))
        && (100 << 20..=100 << 40).contains(&bytes)
}

/// The status of an unschedulable pod.
fn no_node(message: &str) -> Value {
    let why = json!([{"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
        "message": message}]);
    json!({"phase": "Pending", "conditions": why})
}

/// Deserializes a Kubernetes object from JSON.
pub fn from<K: serde::de::DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}
