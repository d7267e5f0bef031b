//! A queue for each controller, and who goes first.

use std::sync::Arc;

use backlot_api::Database;
use backlot_api::link::LocalDatabaseLink;
use backlot_kubeio::cache::{Cache, Key};
use backlot_kubeio::queue::{Queue, Rank};
use backlot_standard::request::MemberState;
use jiff::{SignedDuration, Timestamp};

use crate::runtime::caches::Caches;

/// For so long after a decision about their link, members are heard at once.
const DECISION: SignedDuration = SignedDuration::from_secs(30);

/// The queues that news go to.
#[derive(Clone)]
pub struct Queues {
    pub(crate) databases: Arc<Queue>,
    pub(crate) classes: Arc<Queue>,
    pub(crate) routes: Arc<Queue>,
    pub(crate) operations: Arc<Queue>,
    pub(crate) accounts: Arc<Queue>,
    pub(crate) declared: Arc<Queue>,
    pub(crate) links: Arc<Queue>,
    pub(crate) protection: Arc<Queue>,
    pub(crate) stores: Arc<Queue>,
    pub(crate) quotas: Arc<Queue>,
    halves: Arc<Cache<LocalDatabaseLink>>,
}

impl Queues {
    /// Queues of what is in `caches`.
    pub fn new(caches: &Caches) -> Self {
        let databases = Arc::clone(&caches.databases);
        let rank = move |key: &Key| rank(databases.get(key).as_deref());
        Self {
            databases: Arc::new(Queue::new(rank)),
            classes: Arc::new(Queue::new(|_| Rank::Urgent)),
            routes: Arc::new(Queue::new(|_| Rank::Urgent)),
            operations: Arc::new(Queue::new(|_| Rank::Urgent)),
            accounts: Arc::new(Queue::new(|_| Rank::Urgent)),
            declared: Arc::new(Queue::new(|_| Rank::Urgent)),
            links: Arc::new(Queue::new(|_| Rank::Urgent)),
            protection: Arc::new(Queue::new(|_| Rank::Urgent)),
            halves: Arc::clone(&caches.link_halves),
            quotas: Arc::new(Queue::new(|_| Rank::Urgent)),
            stores: Arc::new(Queue::new(|_| Rank::Urgent)),
        }
    }

    pub(crate) fn touch(&self, key: &Key) {
        self.databases.touch(key);
        self.routes.touch(key);
        self.accounts.touch(key);
    }

    /// A member reports something: it may do so as often as it likes.
    pub(crate) fn hear(&self, key: &Key) {
        self.databases.touch_paced(key);
        self.routes.touch_paced(key);
        self.accounts.touch_paced(key);
        let Some(half) = self.halves.get(key) else {
            return;
        };
        // Writes stand still until the hub hears it, and clients until their route is written.
        if Timestamp::now()
            .duration_since(half.spec.decision.start_time.0)
            .abs()
            < DECISION
        {
            self.links.touch(key);
            self.routes.touch(key);
        } else {
            self.links.touch_paced(key);
        }
    }
}

/// Edits go first: somebody waits. Then databases that serve, and those that were begun, so that of
/// many that are made at the same time the first are soon finished.
fn rank(database: Option<&Database>) -> Rank {
    let Some(database) = database else {
        return Rank::Usual;
    };
    let status = database.status.as_ref();
    let judged = status.and_then(|status| status.observed_generation);
    let groups = status.map_or(&[][..], |status| &status.groups);
    let is_founded = groups.iter().any(|group| group.bootstrapped);
    let mut members = groups.iter().flat_map(|group| &group.members);
    let serves = is_founded && members.all(|member| member.state == MemberState::Joined);
    let is_edited = judged.is_some_and(|it| it >= 0) && judged != database.metadata.generation;
    if is_edited {
        Rank::Urgent
    } else if serves {
        Rank::Serving
    } else if groups.is_empty() {
        Rank::Patient
    } else {
        Rank::Usual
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
    fn who_serves_or_was_edited_goes_before_who_is_made() {
        let group = |founded, state| {
            let member = json!({"name": "orders-0", "ordinal": 0, "state": state});
            json!([{"component": "data", "shard": 0, "bootstrapped": founded, "epoch": 0, "members": [member]}])
        };
        assert_eq!(rank(Some(&database(1, &json!({})))), Rank::Patient);
        let begun = json!({"observedGeneration": 1, "groups": group(false, "New")});
        assert_eq!(rank(Some(&database(1, &begun))), Rank::Usual);
        let founded = json!({"observedGeneration": 1, "groups": group(true, "Joining")});
        assert_eq!(rank(Some(&database(1, &founded))), Rank::Usual);
        assert_eq!(rank(Some(&database(2, &founded))), Rank::Urgent);
        let serving = json!({"observedGeneration": 1, "groups": group(true, "Joined")});
        assert_eq!(rank(Some(&database(1, &serving))), Rank::Serving);
        assert_eq!(rank(Some(&database(2, &serving))), Rank::Urgent);
    }
}
