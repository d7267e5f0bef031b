//! The Services of proxy components, such as a connection pooler (ADR 65).
//!
//! After a blue/green upgrade, the old cluster's proxies still have the clients' connections. They
//! get new connections until a new proxy is ready, and are deleted after [`DRAIN_PERIOD`].

use backlot_api::labels::COMPONENT;
use backlot_api::protection::InPlace;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use crate::model::snapshot::{Snapshot, belongs_to, label, named};
use crate::model::{names, pods};
use crate::planning::build::{self, Kind, Object};
use crate::planning::desired::Desired;
use crate::planning::plan::{Target, Write};
use crate::records::origin;

/// Many client pools replace their connections within 30 minutes.
const DRAIN_PERIOD: SignedDuration = SignedDuration::from_mins(35);

/// Builds the Service of each proxy component that has members. Unless `is_open`, it selects no pod.
pub(crate) fn services(snapshot: &Snapshot, desired: &Desired, is_open: bool) -> Vec<Object> {
    let previous = upgrade(snapshot).map(|it| &it.replaces);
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

fn upgrade(snapshot: &Snapshot) -> Option<&InPlace> {
    origin::in_place(&snapshot.database).filter(|it| it.upgrade)
}

/// Returns until when `pod` is kept, if it is a proxy from before a blue/green upgrade.
pub(crate) fn drains_until(snapshot: &Snapshot, pod: &Pod) -> Option<Timestamp> {
    let (switch, database) = (upgrade(snapshot)?, &snapshot.database);
    let image = snapshot
        .images
        .get(database.status.as_ref()?.image.as_ref()?)?;
    let is_kept = image
        .manifest
        .component(label(pod, COMPONENT)?)?
        .proxy
        .is_some()
        && belongs_to(pod, &switch.replaces)
        && !database.spec.stopped
        && database.metadata.deletion_timestamp.is_none();
    Some(switch.start_time.as_ref()?.0 + DRAIN_PERIOD).filter(|end| is_kept && snapshot.now < *end)
}

/// The UID of the cluster before a blue/green upgrade, while any of its proxies is kept.
pub(crate) fn draining_cluster(snapshot: &Snapshot) -> Option<&str> {
    let mut all = snapshot.objects.pods.iter();
    let previous = &upgrade(snapshot)?.replaces;
    all.any(|pod| drains_until(snapshot, pod).is_some())
        .then_some(previous)
}
