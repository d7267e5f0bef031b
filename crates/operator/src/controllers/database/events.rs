//! Publishes the events of a Database: the steps of a plan, and changes of the Ready condition.
//! Warnings are rate-limited, because a failing step fails again on every retry.

use backlot_api::Database;
use backlot_api::Reason;
use backlot_api::database::Disruption;
use backlot_core::model::names;
use backlot_kubeio::cache::Key;
use backlot_kubeio::events::EventContent;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt};

use crate::controllers::database::record::Recorded;
use crate::runtime::context::Operator;

fn condition<'a>(database: &'a Database, kind: &str) -> Option<&'a Condition> {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    conditions.find(|condition| condition.type_ == kind)
}

/// The message of the condition that reports nearly full volumes.
fn nearly_full(database: &Database) -> Option<&str> {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    // Skip Ready, because its message also changes with the member count.
    let condition =
        conditions.find(|it| it.reason == Reason::VolumeNearlyFull && it.type_ != "Ready");
    condition.map(|condition| &*condition.message)
}

/// Returns a warning event if the Database reports nearly full volumes with a different message
/// than `before`, for example because usage crossed the next threshold.
fn volume_usage_warning(before: &Database, database: &Database) -> Option<EventContent> {
    let full = nearly_full(database)?;
    (nearly_full(before) != Some(full)).then(|| event_content(true, Reason::VolumeNearlyFull, full))
}

/// Returns a Kubernetes event for each new warning from the database image. After a leader change,
/// also repeats the former leader's warnings about the effects of a leader change.
fn image_warnings(before: &Database, database: &Database) -> Vec<EventContent> {
    let (Some(old), Some(new)) = (&before.status, &database.status) else {
        return vec![];
    };
    let added = new.warnings.iter().filter(|it| !old.warnings.contains(it));
    let added = added.map(|it| format!("{} ({}): {}", it.member, it.verb, it.message));
    let former_leader = old.leader.as_ref().filter(|_| old.leader != new.leader);
    let triggered = old.warnings.iter().filter(|it| {
        it.applies_to == Some(Disruption::LeaderChange) && former_leader == Some(&it.member)
    });
    let triggered =
        triggered.map(|it| format!("{} is no longer the leader: {}", it.member, it.message));
    let notes = added.chain(triggered);
    notes
        .map(|it| event_content(true, Reason::ImageWarning, &it))
        .collect()
}

fn event_content(is_warning: bool, reason: Reason, note: &str) -> EventContent {
    EventContent {
        is_warning,
        reason: reason.to_string(),
        note: note.to_owned(),
    }
}

/// Publishes Kubernetes events for the changes between the Database's previous state `before` and
/// its current state.
pub(crate) async fn publish_changes<A>(
    operator: &Operator<A>,
    key: &Key,
    before: &Database,
    recorded: &Recorded,
) {
    let (database, events) = (recorded.database(), &recorded.plan().events);
    if before.status == database.status {
        return;
    }
    let mut all: Vec<_> = events
        .iter()
        .map(|event| {
            event_content(
                matches!(
                    event.reason,
                    Reason::FinalLogNotArchived | Reason::UnreplicatedData
                ),
                event.reason,
                &event.message,
            )
        })
        .collect();
    let previous = condition(before, "Ready").map(|ready| (&ready.status, &ready.reason));
    if let Some(ready) = condition(database, "Ready")
        && previous != Some((&ready.status, &ready.reason))
        && events.iter().all(|event| ready.reason != event.reason)
        && ready.reason != Reason::VolumeNearlyFull
    {
        let is_degraded = || condition(database, "Degraded").is_some_and(|it| it.status == "True");
        let is_due = || operator.memory(key, |memory| memory.warnings.is_due(&ready.reason));
        let is_warning = ready.status != "True";
        match all.last_mut() {
            // Append the message to the event of the step that made the Database ready.
            Some(last) if !is_warning => last.note = format!("{}; {}", last.note, ready.message),
            _ if !is_warning || (is_degraded() && is_due()) => {
                all.push(event_content(is_warning, Reason::of(ready), &ready.message));
            }
            _ => {}
        }
    }
    let mut warnings = image_warnings(before, database);
    warnings.extend(volume_usage_warning(before, database));
    warnings.retain(|it| operator.memory(key, |memory| memory.image_warnings.is_due(&it.note)));
    all.extend(warnings);
    for event_content in all {
        let object = database.object_ref(&());
        operator.events.publish(&object, event_content).await;
    }
}

/// Publishes an event that lists the volumes and the Secret retained from a deleted Database.
pub(crate) async fn publish_retained<A>(operator: &Operator<A>, key: &Key) {
    let claims = operator.caches.claims_of(key);
    let claims: Vec<_> = claims.iter().map(|claim| claim.name_any()).collect();
    if claims.is_empty() {
        return;
    }
    let secret = names::cluster_secret(&key.name);
    let note = format!(
        "volumes {} and Secret {secret} are retained (deletionPolicy was Retain, or was set to \
         Delete too late). A new Database {} of the same class reuses them. To permanently \
         delete the data, create that Database with deletionPolicy Delete, then delete the \
         Database",
        claims.join(", "),
        key.name
    );
    let deleted = ObjectReference {
        api_version: Some("backlot.dev/v1beta1".to_owned()),
        kind: Some("Database".to_owned()),
        namespace: Some(key.namespace.clone()),
        name: Some(key.name.clone()),
        ..ObjectReference::default()
    };
    let event_content = event_content(false, Reason::VolumesRetained, &note);
    operator.events.publish(&deleted, event_content).await;
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_image_warning_is_published_when_it_appears_and_when_it_takes_effect() {
        let risk = json!({"member": "db-0", "verb": "health", "message": "slot a is lost", "appliesTo": "LeaderChange"});
        let history = [
            json!({"leader": "db-0"}),
            json!({"leader": "db-0", "warnings": [risk]}),
            json!({"leader": "db-0", "warnings": [risk]}),
            json!({"leader": "db-1"}),
        ]
        .map(|status| json!({"metadata": {}, "spec": {"className": "acme"}, "status": status}))
        .map(|database| serde_json::from_value::<Database>(database).unwrap());
        let events = history
            .windows(2)
            .flat_map(|it| image_warnings(&it[0], &it[1]));
        assert_eq!(
            events.map(|it| it.note).collect::<Vec<_>>(),
            [
                "db-0 (health): slot a is lost",
                "db-0 is no longer the leader: slot a is lost"
            ]
        );
    }

    #[test]
    fn volume_usage_is_reported_once_per_threshold() {
        let with_message = |message: &str| -> Database {
            let condition = json!({"type": "Progressing", "status": "False", "reason": Reason::VolumeNearlyFull, "message": message,
                "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let conditions = if message.is_empty() {
                json!([])
            } else {
                json!([condition])
            };
            serde_json::from_value(
                json!({"metadata": {"name": "orders"}, "spec": {"className": "acme"},
                "status": {"conditions": conditions}}),
            )
            .unwrap()
        };
        let thresholds = ["", "80 %", "80 %", "90 %", ""];
        let published = thresholds.windows(2).filter_map(|pair| {
            volume_usage_warning(&with_message(pair[0]), &with_message(pair[1]))
        });
        let published: Vec<_> = published.map(|event_content| event_content.note).collect();
        assert_eq!(published, ["80 %", "90 %"]);
    }
}
