//! The rest of Kubernetes: claims are bound, pods start and end, deleted things go in the right
//! order.

use backlot_core::model::pods;
use backlot_core::model::snapshot::{Observed, OperatorFacts};
use backlot_core::planning::plan::Target;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::members::{Agent, Volume};
use super::{World, api};

/// What a storage driver does when a claim asks for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// It gives it while the volume is in use.
    Online,
    /// The file system grows when the volume is mounted.
    AtMount,
    /// It says no.
    Refuses,
}

/// The operator's own facts in one epoch.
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

    /// The claim of a member's first volume, when it is bound.
    pub fn volume_name(&self, member: &str) -> Option<String> {
        volume_of(self.objects.claim(member)?)
    }

    /// The volume of a member that has one.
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

    /// The kubelet gives a running pod what it asks for, if it has room.
    pub(super) fn resize(&mut self, target: &Target, resources: &Value) {
        let version = self.next().to_string();
        let is_it = |pod: &Pod| pod.resource_version().as_ref() == Some(&target.resource_version);
        for pod in self.objects.pods.iter_mut().filter(|pod| is_it(pod)) {
            assert_eq!(
                pods::revision(pod),
                pods::BETWEEN_REVISIONS,
                "a pod does not have what it names"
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

    /// The memory that a member's container was given after its start.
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

    /// A pod is lost: its container ends, its volume stays.
    pub fn remove_pod(&mut self, name: &str) {
        self.objects.pods.retain(|pod| pod.name_any() != name);
        self.agents.remove(name);
    }

    /// A member's node is gone, with the member's volumes; what the API server says of it.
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

    /// A claim is deleted together with whatever its volume's policy says.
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
            if volume_of(claim).is_some() {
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

    /// Nothing happens for some minutes.
    pub fn wait(&mut self, minutes: i64) {
        self.now += jiff::SignedDuration::from_mins(minutes);
    }

    /// The storage driver gives what claims ask for, one tick later, or says why not.
    fn grow_volumes(&mut self) {
        for claim in &mut self.objects.claims {
            let mut value = serde_json::to_value(&*claim).unwrap();
            let wanted = value["spec"]["resources"]["requests"].clone();
            let is_new = value["status"]["capacity"].is_null();
            if value["status"]["capacity"] == wanted {
                continue;
            }
            let condition = match self.driver {
                _ if is_new => None,
                Driver::Online => None,
                Driver::AtMount => Some(("FileSystemResizePending", "")),
                Driver::Refuses => Some(("ControllerResizeError", "the pool has 1Gi")),
            };
            match condition {
                None => value["status"] = json!({"capacity": wanted}),
                Some((kind, message)) if value["status"]["conditions"].is_null() => {
                    value["status"]["conditions"] = json!([{"type": kind, "status": "True",
                        "message": message, "lastTransitionTime": self.now.to_string()}]);
                }
                Some(_) => {}
            }
            *claim = from(value);
        }
    }

    /// What a driver left for the next mount is done.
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
                .all(|claim| self.objects.claim(claim).is_some());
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

/// Status of a pod that no node takes.
fn no_node(message: &str) -> Value {
    let why = json!([{"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
        "message": message}]);
    json!({"phase": "Pending", "conditions": why})
}

/// An object from JSON.
pub fn from<K: serde::de::DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}
