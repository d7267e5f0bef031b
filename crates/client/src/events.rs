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
    let select = |fields: String| ListParams::default().fields(&fields);
    let own = select(format!(
        "involvedObject.kind=Database,involvedObject.name={}",
        database.name_any()
    ));
    let warnings = select("type=Warning,involvedObject.kind!=Database".to_owned());
    let mut events = api.list(&own).await?.items;
    events.extend(api.list(&warnings).await?.into_iter().filter(|event| {
        let object = &event.involved_object;
        let is_claim = object.kind.as_deref() == Some("PersistentVolumeClaim");
        let name = object.name.as_deref().unwrap_or_default();
        members
            .iter()
            .any(|it| is_named_after(name, &it.name, is_claim))
    }));
    events.sort_by_key(time);
    Ok(events)
}

/// Whether `name` is that of `member` or, for a claim, `MEMBER-VOLUME`. A number in place of the
/// volume's name belongs to a member of another Database.
fn is_named_after(name: &str, member: &str, is_claim: bool) -> bool {
    let volume = name
        .strip_prefix(member)
        .and_then(|it| it.strip_prefix('-'));
    let is_volume = |it: &str| it.split('-').all(|part| part.parse::<u32>().is_err());
    name == member || is_claim && volume.is_some_and(is_volume)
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

#[cfg(test)]
mod tests {
    #[test]
    fn all_claims_of_a_member_are_recognized_and_no_others() {
        let is_own = |name| super::is_named_after(name, "orders-1", true);
        assert!(is_own("orders-1") && is_own("orders-1-log"));
        assert!(!is_own("orders-10") && !is_own("orders-1-0") && !is_own("orders-1-eu-0-log"));
    }
}
