//! Persists a plan before it is applied. A plan becomes [`Recorded`] when its decisions are written
//! to the Database's status, and only a recorded plan can be applied. If the operator crashes in
//! between, its successor finds the decision in the status.

use backlot_api::Database;
use backlot_core::planning::plan::Plan;
use backlot_kubeio::cache::Key;
use kube::Client;
use kube::api::{Api, PostParams};

use crate::runtime::caches::is_equal_for_planning;

/// A plan whose decisions are saved in the Database's status, so that it is safe to apply.
pub(crate) struct Recorded {
    plan: Plan,
    database: Database,
}

impl Recorded {
    /// Returns the plan, whose decisions are already saved in the Database's status.
    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The Database as stored after the status write.
    pub(crate) fn database(&self) -> &Database {
        &self.database
    }
}

/// Whether the status write can be deferred: no field that planning reads has changed, and no
/// condition other than Degraded has changed its status.
pub(crate) fn can_wait(stored: &Database, decided: &Database) -> bool {
    let states = |database: &Database| -> Vec<_> {
        let status = database.status.iter();
        let conditions = status.flat_map(|status| &status.conditions);
        let relevant = conditions.filter(|condition| condition.type_ != "Degraded");
        relevant
            .map(|condition| (condition.type_.clone(), condition.status.clone()))
            .collect()
    };
    is_equal_for_planning(stored, decided) && states(stored) == states(decided)
}

/// Writes the status of `decided` if it differs from `stored`. Fails with a conflict if the
/// Database has changed since it was read.
pub(crate) async fn record(
    client: &Client,
    stored: &Database,
    decided: &Database,
    plan: Plan,
) -> Result<Recorded, Box<kube::Error>> {
    if stored.status == decided.status {
        let database = stored.clone();
        return Ok(Recorded { plan, database });
    }
    let key = Key::of(decided);
    let api: Api<Database> = Api::namespaced(client.clone(), &key.namespace);
    let database = api
        .replace_status(&key.name, &PostParams::default(), decided)
        .await?;
    Ok(Recorded { plan, database })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_informational_changes_can_be_deferred() {
        let database = |parts: Value| -> Database {
            let mut status = json!({"observedGeneration": 1, "summary": "x", "readyMembers": 1});
            let parts = parts.as_object().unwrap().clone();
            status.as_object_mut().unwrap().extend(parts);
            let (metadata, spec) = (json!({"name": "orders"}), json!({"className": "acme"}));
            let kind = ("backlot.dev/v1beta1", "Database");
            let database = json!({"apiVersion": kind.0, "kind": kind.1, "metadata": metadata, "spec": spec, "status": status});
            serde_json::from_value(database).unwrap()
        };
        let condition = |kind: &str, status: &str, message: &str| {
            let time = "2026-01-01T00:00:00Z";
            json!([{"type": kind, "status": status, "reason": "R", "message": message, "lastTransitionTime": time}])
        };
        for (before, after, expected) in [
            (json!({}), json!({"summary": "y", "readyMembers": 2}), true),
            (json!({}), json!({"observedGeneration": 2}), false),
            (
                json!({"conditions": condition("Ready", "False", "a")}),
                json!({"conditions": condition("Ready", "False", "b")}),
                true,
            ),
            (
                json!({"conditions": condition("Ready", "False", "a")}),
                json!({"conditions": condition("Ready", "True", "a")}),
                false,
            ),
            (
                json!({"conditions": condition("Degraded", "False", "a")}),
                json!({"conditions": condition("Degraded", "True", "a")}),
                true,
            ),
        ] {
            assert_eq!(
                can_wait(&database(before), &database(after.clone())),
                expected,
                "{after}"
            );
        }
    }
}
