//! What people are told in `kubectl describe`: steps of a plan, and a changed reason of Ready. An
//! obstacle is told once in a while, because what is tried again and again fails again and again.

use backlot_api::Database;
use backlot_api::Reason;
use backlot_api::database::Disruption;
use backlot_core::model::names;
use backlot_kubeio::cache::Key;
use backlot_kubeio::events::News;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt};

use crate::controllers::database::record::Recorded;
use crate::runtime::context::Operator;

fn condition<'a>(database: &'a Database, kind: &str) -> Option<&'a Condition> {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    conditions.find(|condition| condition.type_ == kind)
}

/// What conditions say of volumes without much room.
fn nearly_full(database: &Database) -> Option<&str> {
    let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
    // Ready also counts members.
    let condition =
        conditions.find(|it| it.reason == Reason::VolumeNearlyFull && it.type_ != "Ready");
    condition.map(|condition| &*condition.message)
}

/// A volume that fills up changes no verdict at first, and is told at each mark.
fn new_mark(before: &Database, database: &Database) -> Option<News> {
    let full = nearly_full(database)?;
    (nearly_full(before) != Some(full)).then(|| news(true, Reason::VolumeNearlyFull, full))
}

/// Events for new warnings from the image, and for the risks of a leader that has lost its role.
fn image_warnings(before: &Database, database: &Database) -> Vec<News> {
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
        .map(|it| news(true, Reason::ImageWarning, &it))
        .collect()
}

fn news(is_warning: bool, reason: Reason, note: &str) -> News {
    News {
        is_warning,
        reason: reason.to_string(),
        note: note.to_owned(),
    }
}

/// Tells what is new since `before`.
pub(crate) async fn tell<A>(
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
            news(
                event.reason == Reason::FinalLogNotArchived,
                event.reason,
                &event.message,
            )
        })
        .collect();
    let was = condition(before, "Ready").map(|ready| (&ready.status, &ready.reason));
    if let Some(ready) = condition(database, "Ready")
        && was != Some((&ready.status, &ready.reason))
        && events.iter().all(|event| ready.reason != event.reason)
        && ready.reason != Reason::VolumeNearlyFull
    {
        let is_degraded = || condition(database, "Degraded").is_some_and(|it| it.status == "True");
        let is_due = || operator.memory(key, |memory| memory.warnings.is_due(&ready.reason));
        let is_warning = ready.status != "True";
        match all.last_mut() {
            // The step that made it ready.
            Some(last) if !is_warning => last.note = format!("{}; {}", last.note, ready.message),
            _ if !is_warning || (is_degraded() && is_due()) => {
                all.push(news(is_warning, Reason::of(ready), &ready.message));
            }
            _ => {}
        }
    }
    let mut warnings = image_warnings(before, database);
    warnings.extend(new_mark(before, database));
    warnings.retain(|it| operator.memory(key, |memory| memory.warnings.is_due(&it.note)));
    all.extend(warnings);
    for news in all {
        let object = database.object_ref(&());
        operator.events.publish(&object, news).await;
    }
}

/// A Database is gone: tells what stays of it.
pub(crate) async fn tell_retained<A>(operator: &Operator<A>, key: &Key) {
    let claims = operator.caches.claims_of(key);
    let claims: Vec<_> = claims.iter().map(|claim| claim.name_any()).collect();
    if claims.is_empty() {
        return;
    }
    let secret = names::cluster_secret(&key.name);
    let note = format!(
        "volumes {} and Secret {secret} stay (deletionPolicy Retain, or Delete only just before). A Database {} of the same \
         class takes them back; to free the space, make it with deletionPolicy Delete and delete it",
        claims.join(", "),
        key.name
    );
    let gone = ObjectReference {
        api_version: Some("backlot.dev/v1beta1".to_owned()),
        kind: Some("Database".to_owned()),
        namespace: Some(key.namespace.clone()),
        name: Some(key.name.clone()),
        ..ObjectReference::default()
    };
    let news = news(false, Reason::VolumesRetained, &note);
    operator.events.publish(&gone, news).await;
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
    fn a_volume_that_fills_up_is_told_once_at_each_mark() {
        let said = |message: &str| -> Database {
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
        let marks = ["", "80 %", "80 %", "90 %", ""];
        let told = marks
            .windows(2)
            .filter_map(|pair| new_mark(&said(pair[0]), &said(pair[1])));
        let told: Vec<_> = told.map(|news| news.note).collect();
        assert_eq!(told, ["80 %", "90 %"]);
    }
}
