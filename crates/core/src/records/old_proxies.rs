//! The proxies that outlive a blue/green upgrade, because they have the clients' connections.

use backlot_api::labels::COMPONENT;
use backlot_api::protection::InPlace;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use crate::model::snapshot::{Snapshot, belongs_to, label};
use crate::records::origin;

/// Many client pools replace their connections within 30 minutes.
const DRAIN_PERIOD: SignedDuration = SignedDuration::from_mins(35);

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
