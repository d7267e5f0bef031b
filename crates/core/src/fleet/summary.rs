//! Converts a Database to a summary (an entry) for the hub's list of all Databases.
//!
//! Invariants: an entry is small and free of control characters, regardless of what a tenant or a
//! site writes. An entry is Ready only if the status describes the current spec and the site is
//! reachable.

use std::collections::BTreeSet;

use backlot_api::Reason;
use backlot_api::database::MaintenanceWindow;
use backlot_api::database_quota::Footprint;
use backlot_api::fleet::{FleetDatabase, FleetDatabaseSpec, FleetDatabaseStatus, Health};
use backlot_api::{Database, DatabaseStatus, Scalar, labels};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use serde_json::json;

use crate::lifecycle::stopping;
use crate::model::gates;

/// Maximum number of labels in a Database's fleet summary.
const MAX_KEYS: usize = 64;
/// Maximum number of conditions, and of zones, in a Database's fleet summary.
const MAX_ITEMS: usize = 16;

/// Builds the summary of a Database for fleet listings.
pub fn of(site: &str, database: &Database) -> FleetDatabase {
    let none = DatabaseStatus::default();
    let spec = &database.spec;
    let status = database.status.as_ref().unwrap_or(&none);
    let mut entry = from_metadata(site, &database.metadata);
    entry.spec.class_name = short_text(&spec.class_name);
    entry.spec.class_version = class_version(database).map(short_text);
    // A rollout takes a missing setting as unset, so none may be omitted or renamed. The hub marks
    // a summary that becomes too large as truncated.
    entry.spec.config = (spec.config.iter())
        .map(|(key, value)| (sanitize_line(key), abbreviate(value)))
        .collect();
    entry.spec.maintenance_window =
        spec.changes
            .maintenance_window
            .as_ref()
            .map(|it| MaintenanceWindow {
                schedule: sanitize_line(&it.schedule),
                duration: short_text(&it.duration),
                time_zone: it.time_zone.as_deref().map(sanitize_line),
            });
    let members = status.groups.iter().flat_map(|group| &group.members);
    let zones: BTreeSet<_> = members.filter_map(|it| it.zone.as_deref()).collect();
    let mut footprint = status.footprint.unwrap_or_default();
    if stopping::is_stopped(database) {
        footprint = Footprint {
            storage_bytes: footprint.storage_bytes,
            ..Footprint::default()
        };
    }
    let is_observed = status.observed_generation == database.metadata.generation;
    let summary = status.summary.as_deref().filter(|_| is_observed);
    // A deletion raises the generation, and the operator may remove the Database without a new status.
    let is_deleting = database.metadata.deletion_timestamp.is_some();
    let summary = summary.or(is_deleting.then_some("the Database is being deleted"));
    let backup = status.backup.as_ref();
    entry.status = Some(FleetDatabaseStatus {
        health: if is_observed || is_deleting {
            health(database, status)
        } else {
            Health::Unknown
        },
        summary: sanitize_line(
            summary.unwrap_or("the operator has not observed the current spec yet"),
        ),
        version: status.version.as_deref().map(short_text),
        ready_members: status.ready_members,
        desired_members: status.desired_members,
        zones: zones.into_iter().take(MAX_ITEMS).map(short_text).collect(),
        footprint,
        last_backup_time: backup.and_then(|it| it.last_backup_time.clone()),
        last_verification_time: backup.and_then(|it| it.last_verification_time.clone()),
        link: status
            .link
            .as_ref()
            .map(|it| sanitize_line(&format!("{}: {:?}, with {}", it.name, it.role, it.peer))),
        last_update_time: None,
        truncated: database
            .metadata
            .labels
            .as_ref()
            .is_some_and(|labels| labels.len() > MAX_KEYS),
        conditions: status
            .conditions
            .iter()
            .take(MAX_ITEMS)
            .map(shortened)
            .collect(),
    });
    entry
}

/// Builds the fleet summary for a Database of which only the metadata can be parsed.
pub fn unreadable(site: &str, metadata: &ObjectMeta) -> FleetDatabase {
    let summary = "the hub cannot parse this Database; check whether the site runs a newer Backlot"
        .to_owned();
    FleetDatabase {
        status: Some(FleetDatabaseStatus {
            summary,
            truncated: true,
            ..FleetDatabaseStatus::default()
        }),
        ..from_metadata(site, metadata)
    }
}

fn from_metadata(site: &str, metadata: &ObjectMeta) -> FleetDatabase {
    let database = short_text(metadata.name.as_deref().unwrap_or_default());
    let own = metadata.labels.iter().flatten().take(MAX_KEYS);
    let own = own.map(|(key, value)| (sanitize_line(key), short_text(value)));
    let mark = metadata
        .annotations
        .as_ref()
        .and_then(|it| it.get_key_value(labels::ROLLOUT));
    FleetDatabase {
        metadata: ObjectMeta {
            name: Some(format!("{database}.{site}")),
            namespace: metadata.namespace.as_deref().map(short_text),
            uid: metadata.uid.as_deref().map(short_text),
            generation: metadata.generation,
            creation_timestamp: metadata.creation_timestamp.clone(),
            labels: Some(
                own.chain([(labels::SITE.to_owned(), site.to_owned())])
                    .collect(),
            ),
            annotations: mark.map(|(key, value)| [(key.clone(), sanitize_line(value))].into()),
            ..ObjectMeta::default()
        },
        spec: FleetDatabaseSpec {
            site: site.to_owned(),
            database_name: database,
            ..FleetDatabaseSpec::default()
        },
        status: None,
    }
}

/// Truncates a Database's fleet summary by removing the fields that a tenant can make large.
pub fn truncated(mut entry: FleetDatabase) -> FleetDatabase {
    entry
        .metadata
        .labels
        .iter_mut()
        .for_each(|all| all.retain(|key, _| key == labels::SITE));
    entry.spec.config.clear();
    let message = "this Database's status is truncated to fit the hub's size limits per Database and per namespace. Read the full status at the Database's site";
    entry.status = Some(FleetDatabaseStatus {
        summary: message.to_owned(),
        footprint: entry.state().footprint,
        truncated: true,
        ..FleetDatabaseStatus::default()
    });
    entry
}

/// Returns a copy of a Database's fleet summary that is marked as unreachable since the given time.
pub fn mark_unreachable(entry: &FleetDatabase, since: Timestamp) -> FleetDatabase {
    let cause = "the site is unreachable";
    mark_outdated(
        entry,
        since,
        Health::Unreachable,
        Reason::SiteUnreachable,
        cause,
    )
}

/// Returns a copy of a Database's fleet summary that is marked as outdated, because its operator
/// has been down since the given time.
pub fn mark_operator_down(entry: &FleetDatabase, since: Timestamp) -> FleetDatabase {
    let cause = "the operator is down";
    mark_outdated(entry, since, Health::Unknown, Reason::OperatorDown, cause)
}

fn mark_outdated(
    entry: &FleetDatabase,
    since: Timestamp,
    health: Health,
    reason: Reason,
    cause: &str,
) -> FleetDatabase {
    let mut entry = entry.clone();
    let status = entry.status.get_or_insert_default();
    status.summary = format!(
        "{cause} (since {since:.0}); the last known health was {}",
        status.health
    );
    status.health = health;
    for condition in &mut status.conditions {
        condition.message = format!(
            "the last known status was {}: {}",
            condition.status, condition.message
        );
        (condition.status, condition.reason) = ("Unknown".to_owned(), reason.to_string());
        condition.last_transition_time = Time(since);
    }
    entry
}

/// Returns the Database's desired class version: `spec.version` if set, otherwise the current one.
pub fn class_version(database: &Database) -> Option<&str> {
    let chosen = || database.status.as_ref()?.class_version.as_deref();
    database.spec.version.as_deref().or_else(chosen)
}

/// Converts untrusted text to a single line, truncated after 300 bytes.
pub fn sanitize_line(text: &str) -> String {
    clip(text, 300)
}

/// Formats a setting's value for a Database's fleet summary. Long values and values with control
/// characters are hashed.
pub(super) fn abbreviate(value: &Scalar) -> String {
    let text = value.to_string();
    if short_text(&text) == text {
        text
    } else {
        format!("sha256:{}", gates::hash(&json!(text)))
    }
}

fn short_text(text: &str) -> String {
    clip(text, 64)
}

fn clip(text: &str, bytes: usize) -> String {
    let kept = text[..text.floor_char_boundary(bytes)].replace(char::is_control, " ");
    if text.len() > bytes {
        kept + "…"
    } else {
        kept
    }
}

fn shortened(condition: &Condition) -> Condition {
    Condition {
        type_: short_text(&condition.type_),
        status: short_text(&condition.status),
        reason: short_text(&condition.reason),
        message: sanitize_line(&condition.message),
        last_transition_time: condition.last_transition_time.clone(),
        observed_generation: condition.observed_generation,
    }
}

fn health(database: &Database, status: &DatabaseStatus) -> Health {
    let find = |kind: &str| status.conditions.iter().find(|it| it.type_ == kind);
    let is = |kind| find(kind).is_some_and(|it| it.status == "True");
    let is_new = status.groups.is_empty() || status.groups.iter().any(|it| !it.bootstrapped);

    let awaits_window =
        find("Progressing").is_some_and(|it| it.reason == Reason::WaitingForMaintenanceWindow);
    let verdicts = [
        (
            database.metadata.deletion_timestamp.is_some(),
            Health::Progressing,
        ),
        (stopping::is_stopped(database), Health::Stopped),
        (
            !is("Available") && !is_new && !database.spec.stopped,
            Health::Unavailable,
        ),
        (status.spec_refused, Health::Refused),
        (is("Degraded"), Health::Degraded),
        (database.spec.paused, Health::Paused),
        (
            status.pending_plan.is_some() || awaits_window,
            Health::Waiting,
        ),
        (is("Progressing") || !is("Ready"), Health::Progressing),
    ];
    let first = verdicts
        .into_iter()
        .find_map(|(holds, health)| holds.then_some(health));
    first.unwrap_or(Health::Ready)
}
