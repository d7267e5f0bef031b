//! Reports Services that do not deliver the clients' traffic to healthy members.
//!
//! Invariant: `Ready` has the reason `ForeignEndpoints` or `LeaderNotRouted` only if the Database
//! is ready in every other way. Backups and restores reach members directly, and rely on this.

use backlot_api::Reason;
use backlot_api::database::DatabaseStatus;

use super::verdict::{Verdict, outage, verdict};
use crate::model::names;
use crate::model::snapshot::Snapshot;
use crate::network::routes;
use crate::planning::desired::Desired;
use crate::planning::plan::Plan;

/// Revises the conditions and the summary for a foreign EndpointSlice or a missing route.
pub(super) fn record(
    snapshot: &Snapshot,
    desired: &Desired,
    plan: &Plan,
    status: &mut DatabaseStatus,
    verdicts: &mut [Verdict],
) {
    let [ready, _, degraded, available, ..] = verdicts else {
        return;
    };
    let mut withdraw_ready = |reason, message: &str| {
        if ready.is_true {
            status.summary = Some(format!("{reason}: {message}"));
            *ready = verdict("Ready", false, reason, message);
        }
    };
    if let Some(message) = plan.foreign_endpoints.as_ref().filter(|_| !desired.stopped) {
        withdraw_ready(Reason::ForeignEndpoints, message);
        if degraded.is_true {
            degraded.message = format!("{}; {message}", degraded.message);
        } else {
            *degraded = verdict("Degraded", true, Reason::ForeignEndpoints, message);
        }
    }
    if available.reason == Reason::LeaderWritable
        && let Some(leader) = &status.leader
        && !routes::is_routed(snapshot, desired, leader)
    {
        let service = names::service(&desired.name);
        let message = format!("Service {service} does not route to leader {leader}");
        withdraw_ready(Reason::LeaderNotRouted, &message);
        *available = verdict("Available", false, Reason::LeaderNotRouted, message);
        if let Some(outage) = outage(snapshot, plan, available).filter(|_| !degraded.is_true) {
            *degraded = outage;
        }
    }
}
