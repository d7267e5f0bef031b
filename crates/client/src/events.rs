//! The Kubernetes events that concern a Database.

use backlot_api::Database;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

/// Column headers for [`row`].
pub const COLUMNS: [&str; 5] = ["Time", "Type", "Object", "Reason", "Message"];

/// Lists the events of a Database and the warnings about its members' pods and claims, oldest
/// first.
///
/// # Errors
///
/// Fails if the API request fails.
pub async fn list(client: &Client, database: &Database) -> kube::Result<Vec<Event>> {
    let groups = database.status.iter().flat_map(|it| &it.groups);
    let members: Vec<_> = groups.flat_map(|it| &it.members).collect();
    let api = Api::<Event>::namespaced(client.clone(), &database.namespace().unwrap_or_default());
    let mut events = api.list(&ListParams::default()).await?.items;
    events.retain(|event| {
        let object = &event.involved_object;
        if object.kind.as_deref() == Some("Database") {
            return object.name == database.metadata.name;
        }
        event.type_.as_deref() == Some("Warning")
            && members
                .iter()
                .any(|it| Some(&it.name) == object.name.as_ref())
    });
    events.sort_by_key(time);
    Ok(events)
}

/// Returns the table cells of an event.
pub fn row(event: &Event) -> [String; 5] {
    [
        time(event).map(|it| format!("{it:.0}")),
        event.type_.clone(),
        event.involved_object.name.clone(),
        event.reason.clone(),
        event.message.clone(),
    ]
    .map(Option::unwrap_or_default)
}

fn time(event: &Event) -> Option<Timestamp> {
    let last = event.last_timestamp.as_ref().map(|it| it.0);
    last.or(event.event_time.as_ref().map(|it| it.0))
}
