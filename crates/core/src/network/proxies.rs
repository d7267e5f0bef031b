//! The Services of proxy components, such as a connection pooler (ADR 65).
//!
//! After a blue/green upgrade, the old cluster's proxies still have the clients' connections. They
//! get new connections until a new proxy is ready.

use backlot_api::labels::COMPONENT;

use crate::model::snapshot::{Snapshot, belongs_to, label, named};
use crate::model::{names, pods};
use crate::planning::build::{self, Kind, Object};
use crate::planning::desired::Desired;
use crate::planning::plan::{Target, Write};
use crate::records::old_proxies;

/// Builds the Service of each proxy component that has members. Unless `is_open`, it selects no pod.
pub(crate) fn services(snapshot: &Snapshot, desired: &Desired, is_open: bool) -> Vec<Object> {
    let previous = old_proxies::draining_cluster(snapshot);
    let services = desired.proxies().map(|proxy| {
        let serves = |cluster_uid: &str| {
            snapshot.objects.pods.iter().any(|pod| {
                belongs_to(pod, cluster_uid)
                    && label(pod, COMPONENT) == Some(&proxy.name)
                    && pods::is_ready(pod)
            })
        };
        let previous = previous.filter(|it| serves(it) && !serves(&desired.cluster_uid));
        let selected = previous.unwrap_or(&desired.cluster_uid);
        build::proxy_service(desired, &proxy.name, is_open.then_some(selected))
    });
    services.collect()
}

/// Deletes the Services of proxy components without members.
pub(crate) fn obsolete_services(snapshot: &Snapshot, desired: &Desired) -> Vec<Write> {
    let unused =
        (desired.components.iter()).filter(|it| it.members == 0 && it.declared.proxy.is_some());
    unused
        .map(|it| names::proxy_service(&desired.name, &it.declared.name))
        .filter_map(|name| named(&snapshot.objects.services, &name))
        .filter(|service| service.metadata.deletion_timestamp.is_none())
        .map(|service| Write::Delete {
            target: Target::of(Kind::Service, service),
            why: "the component has no members",
        })
        .collect()
}
