//! Updates the endpoint slices of databases that have a leader. Every operator replica does this,
//! so routing does not depend on the operator's leader election. `backlot_core::network::routes`
//! prevents stale writes: a slice never reverts to an earlier leader epoch or data history.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use backlot_core::class::RecordedImages;
use backlot_core::health::{Conditions as _, Source};
use backlot_core::lifecycle::validate;
use backlot_core::network::routes;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use backlot_standard::manifest::Leadership;

use crate::agent_client::agents::Agents;
use crate::controllers::database::apply::ApplyError;
use crate::controllers::database::apply::Writer;
use crate::controllers::database::reconcile::ReconcileError;
use crate::runtime::context::Operator;
use crate::runtime::status;

/// Requeue interval, to detect drift that no watch reported.
const RESYNC_INTERVAL: Duration = Duration::from_mins(10);

/// Retry delay while it is unknown whether a rejected EndpointSlice write would now succeed.
const RECHECK_DELAY: Duration = Duration::from_secs(5);

/// How long the operator delays removing a member from an EndpointSlice, so that the removal and
/// the new leader are published together. See [`routes::can_wait_for_leader`].
const LEADER_WAIT: Duration = Duration::from_millis(1500);
/// Poll interval while an EndpointSlice update waits for a new leader ([`LEADER_WAIT`]). Reconciles
/// triggered by members' reports are rate-limited and could arrive too late.
const LEADER_POLL: Duration = Duration::from_millis(20);

/// The controller that points a Database's EndpointSlices at the right members.
pub struct RouteController<A> {
    operator: Arc<Operator<A>>,
    waiting_since: Mutex<HashMap<Key, Instant>>,
}

impl<A> RouteController<A> {
    /// Creates the controller.
    pub fn new(operator: Arc<Operator<A>>) -> Self {
        Self {
            operator,
            waiting_since: Mutex::default(),
        }
    }
}

impl<A: Agents> Controller for RouteController<A> {
    const NAME: &'static str = "routes";
    const LEADER_ONLY: bool = false;
    type Error = ReconcileError;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, ReconcileError> {
        let operator = &self.operator;
        let waiting = || {
            self.waiting_since
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let since = waiting().remove(key).unwrap_or_else(Instant::now);
        let result = reconcile(operator, key, since.elapsed() < LEADER_WAIT).await;
        if matches!(result, Ok(Some(LEADER_POLL))) {
            waiting().insert(key.clone(), since);
            return Ok(Some(LEADER_POLL));
        }
        // Only the leader writes status. Before members have reported, success proves nothing.
        if epoch > 0
            && let Some(database) = operator.caches.databases.get(key)
        {
            if result.is_err() || operator.agents.has_initial_reports(key) {
                let outcome = match &result {
                    Err(conflict @ ApplyError::NameConflict { .. }) => {
                        WriteOutcome::Rejected(conflict.to_string())
                    }
                    other => WriteOutcome::of(other),
                };
                status::report(&operator.client, &*database, Source::Routes, &outcome)
                    .await
                    .map_err(Box::new)?;
            } else if database
                .find_condition(Source::Routes.condition_type())
                .is_some()
            {
                return Ok(Some(RECHECK_DELAY));
            }
        }
        Ok(result?)
    }
}

/// Updates one Database's EndpointSlices to match its members' reports. With `may_wait`, briefly
/// postpones removing endpoints while no new leader is known. Returns the time until the next
/// reconcile.
///
/// # Errors
///
/// Returns the first failed write. Conflicts and a terminating namespace are not errors.
pub async fn reconcile<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    may_wait: bool,
) -> Result<Option<Duration>, ApplyError> {
    let Some(database) = operator.caches.databases.get(key) else {
        // On a standby replica, no other controller stops the watches.
        operator.agents.forget(key);
        return Ok(None);
    };
    if !operator.caches.has_synced(&key.namespace) {
        // The Database is enqueued again when the pending list arrives.
        return Ok(Some(RESYNC_INTERVAL));
    }
    let in_use = RecordedImages::of(&database, None).images;
    let mut known = in_use.iter().filter_map(|used| operator.caches.image(used));
    let has_leader = known.any(|image| {
        let mut components = image.spec.manifest.components.iter();
        components.any(|component| component.leader == Leadership::One)
    });
    if !has_leader {
        return Ok(None);
    }
    let Some(snapshot) = operator.snapshot(key, 0) else {
        return Ok(None);
    };
    // Routes are updated even if the spec is rejected, because the leader can still change.
    let Some(desired) = validate::routed(&snapshot) else {
        return Ok(Some(RESYNC_INTERVAL));
    };
    if snapshot.objects.services.is_empty() {
        return Ok(Some(RESYNC_INTERVAL));
    }
    let changes = routes::routes(&snapshot, &desired);
    if may_wait && !changes.is_empty() && routes::can_wait_for_leader(&snapshot, &desired) {
        return Ok(Some(LEADER_POLL));
    }
    let writer = Writer::new(operator.client.clone(), operator.platform());
    let mut result = Ok(Some(RESYNC_INTERVAL));
    for write in changes {
        match writer.write(&snapshot.database, &write).await {
            // Another replica wrote first. Its write triggers another reconcile.
            Err(ApplyError::Stale { .. }) | Ok(()) => {}
            Err(error) if error.is_terminating() => return Ok(None),
            // A failure on one slice must not leave the other one outdated.
            Err(error) => result = result.and(Err(error)),
        }
    }
    result
}
