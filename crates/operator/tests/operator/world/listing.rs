//! A point-in-time listing that fills the operator's caches, so that tests control when changes
//! become visible.

use std::fmt::Debug;

use backlot_api::{Database, DatabaseClass, DatabaseImage, DatabaseQuota, labels};
use backlot_kubeio::cache::Cache;
use backlot_operator::runtime::caches::Caches;
use backlot_testkit::api_server::ApiServer;
use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;

/// Everything that the operator watches, at one moment.
#[derive(Clone)]
pub struct Listing {
    pub databases: Vec<Database>,
    classes: Vec<DatabaseClass>,
    pub pods: Vec<Pod>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub volumes: Vec<PersistentVolume>,
    pub secrets: Vec<Secret>,
    pub services: Vec<Service>,
    pub slices: Vec<EndpointSlice>,
    foreign_slices: Vec<EndpointSlice>,
    pub budgets: Vec<PodDisruptionBudget>,
    pub policies: Vec<NetworkPolicy>,
    quotas: Vec<DatabaseQuota>,
    images: Vec<DatabaseImage>,
    readable_config_maps: Vec<ConfigMap>,
    readable_secrets: Vec<Secret>,
}

/// Objects with the label that the operator's watches select.
fn ours<K: Resource<DynamicType = ()> + DeserializeOwned>(server: &ApiServer) -> Vec<K> {
    labelled(server, labels::MANAGED_BY, "backlot")
}

fn labelled<K>(server: &ApiServer, key: &str, value: &str) -> Vec<K>
where
    K: Resource<DynamicType = ()> + DeserializeOwned,
{
    let has_label = |object: &K| object.labels().get(key).is_some_and(|it| it == value);
    server.list::<K>("").into_iter().filter(has_label).collect()
}

fn foreign_slices(server: &ApiServer) -> Vec<EndpointSlice> {
    let mut slices: Vec<EndpointSlice> = server.list("");
    slices.retain(|it| {
        let has = |key, value| it.labels().get(key).is_some_and(|it| it == value);
        !has(labels::MANAGED_BY, labels::MANAGED_BY_VALUE)
            && !has(
                labels::SLICE_MANAGED_BY,
                labels::KUBERNETES_SLICE_CONTROLLER,
            )
    });
    slices
}

/// Replaces the content of a cache, as a relist does.
pub fn fill<K: Resource + Clone + PartialEq + Debug>(cache: &Cache<K>, objects: &[K]) {
    cache.apply_event("", Event::Init);
    for object in objects {
        cache.apply_event("", Event::InitApply(object.clone()));
    }
    cache.apply_event("", Event::InitDone);
}

impl Listing {
    pub fn of(server: &ApiServer) -> Self {
        Self {
            databases: server.list(""),
            classes: server.list(""),
            pods: ours(server),
            claims: ours(server),
            volumes: server.list(""),
            secrets: ours(server),
            services: ours(server),
            slices: ours(server),
            foreign_slices: foreign_slices(server),
            budgets: ours(server),
            policies: ours(server),
            quotas: server.list(""),
            images: server.list(""),
            readable_config_maps: labelled(server, labels::READABLE, "true"),
            readable_secrets: labelled(server, labels::READABLE, "true"),
        }
    }

    pub fn fill(&self, caches: &Caches) {
        fill(&caches.databases, &self.databases);
        fill(&caches.classes, &self.classes);
        fill(&caches.pods, &self.pods);
        fill(&caches.claims, &self.claims);
        fill(&caches.volumes, &self.volumes);
        fill(&caches.secrets, &self.secrets);
        fill(&caches.services, &self.services);
        fill(&caches.slices, &self.slices);
        fill(&caches.foreign_slices, &self.foreign_slices);
        fill(&caches.budgets, &self.budgets);
        fill(&caches.policies, &self.policies);
        fill(&caches.quotas, &self.quotas);
        fill(&caches.images, &self.images);
        fill(&caches.readable_config_maps, &self.readable_config_maps);
        fill(&caches.readable_secrets, &self.readable_secrets);
    }
}
