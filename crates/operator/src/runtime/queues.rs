//! The work queue of each controller, and the priority of Databases.

use std::sync::Arc;

use backlot_api::Database;
use backlot_api::link::LocalDatabaseLink;
use backlot_core::health::Conditions as _;
use backlot_kubeio::cache::{Cache, Key};
use backlot_kubeio::controller::HUNG_AFTER;
use backlot_kubeio::queue::{Priority, Queue};
use backlot_standard::request::MemberState;
use jiff::{SignedDuration, Timestamp};

use crate::runtime::caches::Caches;

/// Time after a change of a replication link's state during which member reports bypass rate
/// limiting.
const LINK_DECISION_WINDOW: SignedDuration = SignedDuration::from_secs(30);

/// Time for which a serving Database stays urgent after a change has begun. Longer changes are
/// limited by their members, not by the queue.
const URGENT_CHANGE_WINDOW: SignedDuration = SignedDuration::from_secs(30);

/// The work queues of all controllers.
#[derive(Clone)]
pub struct Queues {
    pub(crate) databases: Arc<Queue>,
    pub(crate) classes: Arc<Queue>,
    pub(crate) routes: Arc<Queue>,
    pub(crate) operations: Arc<Queue>,
    pub(crate) accounts: Arc<Queue>,
    pub(crate) database_objects: Arc<Queue>,
    pub(crate) links: Arc<Queue>,
    pub(crate) backups: Arc<Queue>,
    pub(crate) stores: Arc<Queue>,
    pub(crate) quotas: Arc<Queue>,
    pub(crate) namespaces: Arc<Queue>,
    local_links: Arc<Cache<LocalDatabaseLink>>,
}

impl Queues {
    /// Creates empty queues. Priorities are computed from `caches`.
    pub fn new(caches: &Caches) -> Self {
        let databases = Arc::clone(&caches.databases);
        let priority = move |key: &Key| priority(databases.get(key).as_deref());
        Self {
            databases: Arc::new(Queue::new(priority)),
            classes: Arc::new(Queue::new(|_| Priority::Urgent)),
            routes: Arc::new(Queue::new(|_| Priority::Urgent)),
            operations: Arc::new(Queue::new(|_| Priority::Urgent)),
            accounts: Arc::new(Queue::new(|_| Priority::Urgent)),
            database_objects: Arc::new(Queue::new(|_| Priority::Urgent)),
            links: Arc::new(Queue::new(|_| Priority::Urgent)),
            backups: Arc::new(Queue::new(|_| Priority::Urgent)),
            local_links: Arc::clone(&caches.local_links),
            quotas: Arc::new(Queue::new(|_| Priority::Urgent)),
            stores: Arc::new(Queue::new(|_| Priority::Urgent)),
            namespaces: Arc::new(Queue::new(|_| Priority::Urgent)),
        }
    }

    /// Returns the object of a reconcile that its timeout has failed to cancel, if there is one.
    pub(crate) fn hung_reconcile(&self) -> Option<Key> {
        // Without `..`, so that a new queue cannot be forgotten.
        let Self {
            databases,
            classes,
            routes,
            operations,
            accounts,
            database_objects,
            links,
            backups,
            stores,
            quotas,
            namespaces,
            local_links: _,
        } = self;
        [
            databases,
            classes,
            routes,
            operations,
            accounts,
            database_objects,
            links,
            backups,
            stores,
            quotas,
            namespaces,
        ]
        .into_iter()
        .find_map(|queue| queue.running_longer_than(HUNG_AFTER))
    }

    pub(crate) fn touch(&self, key: &Key) {
        self.databases.enqueue(key);
        self.routes.enqueue(key);
        self.accounts.enqueue(key);
    }

    /// Enqueues a Database after a member report. Rate-limited, because members can report at any
    /// rate.
    pub(crate) fn enqueue_for_member_report(&self, key: &Key) {
        self.databases.enqueue_rate_limited(key);
        self.routes.enqueue_rate_limited(key);
        self.accounts.enqueue_rate_limited(key);
        self.backups.enqueue_rate_limited(key);
        let Some(local_link) = self.local_links.get(key) else {
            return;
        };
        // Writes are paused until the report reaches the hub and the clients' route is updated.
        if Timestamp::now()
            .duration_since(local_link.spec.decision.start_time.0)
            .abs()
            < LINK_DECISION_WINDOW
        {
            self.links.enqueue(key);
            self.routes.enqueue(key);
        } else {
            self.links.enqueue_rate_limited(key);
        }
    }
}

/// Whether the operator has seen the Database before, but not its current spec.
pub(crate) fn is_edited(database: &Database) -> bool {
    let status = database.status.as_ref();
    let observed = status.and_then(|status| status.observed_generation);
    observed.is_some_and(|it| it >= 0) && observed != database.metadata.generation
}

/// Whether a change began within [`URGENT_CHANGE_WINDOW`] and is still in progress.
fn has_new_change(database: &Database) -> bool {
    database.find_condition("Progressing").is_some_and(|it| {
        let age = Timestamp::now().duration_since(it.last_transition_time.0);
        it.status == "True" && age < URGENT_CHANGE_WINDOW
    })
}

/// Returns a Database's queue priority. Edited Databases come first, because a user is waiting.
/// Serving Databases come next, then those being created, then those not yet started. In a large
/// batch, the first ones thus finish early.
fn priority(database: Option<&Database>) -> Priority {
    let Some(database) = database else {
        return Priority::Normal;
    };
    let status = database.status.as_ref();
    let groups = status.map_or(&[][..], |status| &status.groups);
    let is_bootstrapped = groups.iter().any(|group| group.bootstrapped);
    let mut members = groups.iter().flat_map(|group| &group.members);
    let serves = is_bootstrapped && members.all(|member| member.state == MemberState::Joined);
    if is_edited(database) || serves && has_new_change(database) {
        Priority::Urgent
    } else if serves {
        Priority::Serving
    } else if groups.is_empty() {
        Priority::Low
    } else {
        Priority::Normal
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn database(generation: i64, status: &serde_json::Value) -> Database {
        let spec = json!({"className": "acme"});
        let metadata = json!({"name": "orders", "generation": generation});
        serde_json::from_value(json!({
            "apiVersion": "backlot.dev/v1beta1", "kind": "Database",
            "metadata": metadata, "spec": spec, "status": status,
        }))
        .unwrap()
    }

    #[test]
    fn edited_and_serving_databases_precede_new_ones() {
        let group = |bootstrapped, state| {
            let member = json!({"name": "orders-0", "ordinal": 0, "state": state});
            json!([{"component": "data", "shard": 0, "bootstrapped": bootstrapped, "epoch": 0, "members": [member]}])
        };
        assert_eq!(priority(Some(&database(1, &json!({})))), Priority::Low);
        let begun = json!({"observedGeneration": 1, "groups": group(false, "New")});
        assert_eq!(priority(Some(&database(1, &begun))), Priority::Normal);
        let bootstrapped = json!({"observedGeneration": 1, "groups": group(true, "Joining")});
        assert_eq!(
            priority(Some(&database(1, &bootstrapped))),
            Priority::Normal
        );
        assert_eq!(
            priority(Some(&database(2, &bootstrapped))),
            Priority::Urgent
        );
        let serving = json!({"observedGeneration": 1, "groups": group(true, "Joined")});
        assert_eq!(priority(Some(&database(1, &serving))), Priority::Serving);
        assert_eq!(priority(Some(&database(2, &serving))), Priority::Urgent);
        for (seconds, expected) in [(1, Priority::Urgent), (60, Priority::Serving)] {
            let mut changing = serving.clone();
            changing["conditions"] = json!([{
                "type": "Progressing", "status": "True", "reason": "Applying", "message": "",
                "lastTransitionTime": Timestamp::now() - SignedDuration::from_secs(seconds),
            }]);
            assert_eq!(priority(Some(&database(1, &changing))), expected);
        }
    }
}
