//! Routes of databases with a leader, written by every operator replica, so that they do not wait
//! for the operator's own leader. The guard is in `backlot_core::network::routes`: lineage and epoch on the
//! slice, only ever upwards.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use backlot_core::class::Recorded;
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
use crate::controllers::database::reconcile::Failure;
use crate::runtime::context::Operator;
use crate::runtime::status;

/// Pause before routes are looked at again without news, to find drift that no watch told.
const AGAIN: Duration = Duration::from_mins(10);

/// Pause while a reported rejection cannot be checked yet.
const SOON: Duration = Duration::from_secs(5);

/// How long the removal of an endpoint waits for a new leader. See [`routes::can_wait_for_leader`].
const LEADER_WAIT: Duration = Duration::from_millis(1500);
/// Poll interval during that time. Members' reports are rate-limited and could arrive too late.
const LEADER_POLL: Duration = Duration::from_millis(20);

/// The controller of routes.
pub struct Routes<A> {
    operator: Arc<Operator<A>>,
    waiting_since: Mutex<HashMap<Key, Instant>>,
}

impl<A> Routes<A> {
    /// Creates the controller.
    pub fn new(operator: Arc<Operator<A>>) -> Self {
        Self {
            operator,
            waiting_since: Mutex::default(),
        }
    }
}

impl<A: Agents> Controller for Routes<A> {
    const NAME: &'static str = "routes";
    const LEADER_ONLY: bool = false;
    type Error = Failure;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Failure> {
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
            if result.is_err() || operator.agents.is_acquainted(key) {
                let outcome = WriteOutcome::of(&result);
                status::report(&operator.client, &*database, Source::Routes, &outcome)
                    .await
                    .map_err(Box::new)?;
            } else if database
                .find_condition(Source::Routes.condition_type())
                .is_some()
            {
                return Ok(Some(SOON));
            }
        }
        Ok(result?)
    }
}

/// Brings one Database's routes to what its members report. With `may_wait`, it postpones changes that
/// precede a new leader.
pub async fn reconcile<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    may_wait: bool,
) -> Result<Option<Duration>, ApplyError> {
    let Some(database) = operator.caches.databases.get(key) else {
        // Also on a standby, where nobody else does it.
        operator.agents.forget(key);
        return Ok(None);
    };
    if !operator.caches.know(&key.namespace) {
        // The list that is missing touches it.
        return Ok(Some(AGAIN));
    }
    let in_use = Recorded::of(&database, None).images;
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
    // Also with a refused spec: its leader may move all the same.
    let Some(wanted) = validate::routed(&snapshot) else {
        return Ok(Some(AGAIN));
    };
    if snapshot.objects.services.is_empty() {
        return Ok(Some(AGAIN));
    }
    let changes = routes::routes(&snapshot, &wanted);
    if may_wait && !changes.is_empty() && routes::can_wait_for_leader(&snapshot, &wanted) {
        return Ok(Some(LEADER_POLL));
    }
    let writer = Writer::new(operator.client.clone(), operator.platform());
    let mut result = Ok(Some(AGAIN));
    for write in changes {
        match writer.write(&snapshot.database, &write).await {
            // Another replica was quicker; its write comes back as news.
            Err(ApplyError::Stale { .. }) | Ok(()) => {}
            Err(error) if error.is_terminating() => return Ok(None),
            // A failure on one slice must not leave the other one outdated.
            Err(error) => result = result.and(Err(error)),
        }
    }
    result
}
