//! The Database detail page: progress, members, backups and events. The data is read from the site
//! (managed Kubernetes cluster) on every request.

use std::cmp::Reverse;

use axum::Form;
use axum::extract::Path;
use axum::response::Redirect;
use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord};
use backlot_api::fleet::{Address, FleetDatabase};
use backlot_api::{Database, DatabaseBackup, DatabaseStatus, labels};
use backlot_core::fleet::columns::{age, member_ratio, or_dash};
use backlot_core::fleet::summary;
use backlot_core::model::quantity::{format_approximate, format_bytes};
use backlot_kubeio::cache::Key;
use backlot_kubeio::item::Item;
use http::StatusCode;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use maud::{Markup, html};
use serde_json::json;

use super::fields::{FormValues, plain};
use super::layout::{Page, alerts, badge, path, table};
use super::session::Caller;
use crate::failure::Failure;

/// Field manager for writes made through the web UI.
pub(super) const FIELD_MANAGER: &str = "backlot-page";
/// Maximum number of backups, and of events, to show.
const MAX_ROWS: usize = 20;

pub(super) async fn show(caller: Caller, Path(at): Path<Address>) -> Result<Page, Failure> {
    let client = match caller.authorized_client("get", &at).await {
        Err(failure) if failure.code == StatusCode::SERVICE_UNAVAILABLE => {
            let key = Key {
                namespace: at.namespace.clone(),
                name: format!("{}.{}", at.name, at.site),
            };
            let entry = caller.hub.view.databases.get(&key).ok_or(failure)?;
            return Ok(caller.page(
                &at.to_string(),
                &html! { (overview(&entry)) (conditions(&entry)) },
            ));
        }
        client => client?,
    };
    let api = Api::<Database>::namespaced(client.clone(), &at.namespace);
    let (database, backups, history) = tokio::join!(
        api.get(&at.name),
        backups(&client, &at),
        history(&client, &at)
    );
    let database = database?;
    let may_edit = caller.access.require("update", &at).await.is_ok();
    let entry = summary::of(&at.site, &database);
    let status = database.status.unwrap_or_default();
    let show_error = |failure: Failure| alerts([failure.message]);
    let content = html! {
        (overview(&entry))
        @if may_edit { p { a.button href={ (path(&at)) "/edit" } { "Edit" } } }
        (progress(&at, &status, may_edit))
        (members(&status))
        (backups.unwrap_or_else(show_error))
        (conditions(&entry))
        (history.unwrap_or_else(show_error))
    };
    Ok(caller.page(&at.to_string(), &content))
}

pub(super) async fn approve(
    caller: Caller,
    Path(at): Path<Address>,
    Form(values): Form<FormValues>,
) -> Result<Redirect, Failure> {
    let api = Api::<Database>::namespaced(
        caller.authorized_client("update", &at).await?,
        &at.namespace,
    );
    let hash = values.get("hash");
    let user = caller.access.name();
    if api
        .get(&at.name)
        .await?
        .status
        .and_then(|it| it.pending_plan)
        .is_none_or(|it| it.hash != hash)
    {
        return Err(Failure::new(
            StatusCode::CONFLICT,
            "the change to approve is no longer pending; reload the Database page",
        ));
    }
    let patch =
        json!({"metadata": {"annotations": {labels::APPROVED: hash, labels::EDITED_BY: user}}});
    api.patch(
        &at.name,
        &PatchParams::apply(FIELD_MANAGER),
        &Patch::Merge(patch),
    )
    .await?;
    tracing::info!(user, database = %at, hash, "approved");
    Ok(Redirect::to(&path(&at)))
}

fn overview(entry: &FleetDatabase) -> Markup {
    let state = entry.state();
    let now = Timestamp::now();
    let ago = |time: Option<_>| {
        time.map_or("never".to_owned(), |it| {
            format!("{} ago", age(Some(it), now))
        })
    };
    let overview = [
        ("Class", entry.spec.class_name.clone()),
        ("Version", or_dash(state.version.as_ref())),
        (
            "Members ready",
            member_ratio(state.ready_members, state.desired_members),
        ),
        ("Memory", format_approximate(state.footprint.memory_bytes)),
        ("Storage", format_approximate(state.footprint.storage_bytes)),
        ("Link", or_dash(state.link.as_ref())),
        ("Last backup", ago(state.last_backup_time.as_ref())),
        (
            "Verified restore",
            ago(state.last_verification_time.as_ref()),
        ),
    ];
    let health = state.health.to_string();
    html! {
        p role="status" { (badge(&health)) @if state.summary != health { " " (state.summary) } }
        dl { @for (name, value) in overview { div { dt { (name) } dd { (value) } } } }
    }
}

fn progress(at: &Address, status: &DatabaseStatus, may_approve: bool) -> Markup {
    let progressing = status
        .conditions
        .iter()
        .find(|it| it.type_ == "Progressing" && it.reason != Reason::Settled);
    html! {
        h2 { "Progress" }
        p { (progressing.map_or("No changes are in progress.", |it| &it.message)) }
        @if let Some(plan) = &status.pending_plan {
            form.plan method="post" action={ (path(at)) "/approve" } {
                ul { @for it in &plan.changes { li { (it) } } }
                @for it in &plan.blockers { p { strong { "Blocked: " } (it) } }
                @for it in &plan.warnings { p { "Warning: " (it) } }
                p { "Point of no return: " (plan.point_of_no_return.as_deref().unwrap_or("none")) "." }
                @if may_approve { button.primary name="hash" value=(plan.hash) { "Approve" } }
            }
        }
    }
}

fn members(status: &DatabaseStatus) -> Markup {
    let row = |group: &GroupStatus, member: &MemberRecord| {
        let revision = group
            .revisions
            .iter()
            .find(|it| it.number == member.revision);
        let change = group.changes.iter().find(|it| it.member == member.name);
        let is_leader = status.leader.as_ref() == Some(&member.name);
        [
            member.name.clone(),
            group.component.clone(),
            if is_leader {
                "leader".to_owned()
            } else {
                plain(&json!(member.state))
            },
            or_dash(revision.map(|it| &it.version)),
            or_dash(revision.map(|it| format_bytes(it.memory_bytes))),
            or_dash(member.zone.as_ref()),
            or_dash(change.map(|it| format!("{:?}", it.kind))),
        ]
    };
    let rows = status
        .groups
        .iter()
        .flat_map(|group| group.members.iter().map(|it| row(group, it)));
    table(
        "Members",
        [
            "Member",
            "Component",
            "Role",
            "Version",
            "Memory",
            "Zone",
            "Change",
        ],
        rows,
    )
}

fn conditions(entry: &FleetDatabase) -> Markup {
    let now = Timestamp::now();
    let rows = entry.state().conditions.iter().map(|it| {
        [
            it.type_.clone(),
            it.status.clone(),
            age(Some(&it.last_transition_time), now),
            format!("{}: {}", it.reason, it.message),
        ]
    });
    table(
        "Conditions",
        ["Condition", "Status", "Since", "Message"],
        rows,
    )
}

async fn backups(client: &Client, at: &Address) -> Result<Markup, Failure> {
    let all = Api::<Item<DatabaseBackup>>::namespaced(client.clone(), &at.namespace)
        .list(&ListParams::default())
        .await?;
    let mut matching: Vec<_> = all
        .into_iter()
        .filter_map(|it| it.0.ok())
        .filter(|it| it.spec.database_name == at.name)
        .collect();
    matching.sort_by_key(|it| Reverse(it.creation_timestamp()));
    let rows = matching.iter().take(MAX_ROWS).map(|backup| {
        let status = backup.status.clone().unwrap_or_default();
        let condition_text = |kind: &str| {
            or_dash(
                status
                    .conditions
                    .iter()
                    .find(|it| it.type_ == kind)
                    .map(|it| format!("{}: {}", it.status, it.message)),
            )
        };

        [
            backup.name_any(),
            age(backup.creation_timestamp().as_ref(), Timestamp::now()),
            condition_text("Complete"),
            condition_text("Verified"),
        ]
    });
    Ok(table(
        "Backups",
        ["Backup", "Age", "Complete", "Verified"],
        rows,
    ))
}

async fn history(client: &Client, at: &Address) -> Result<Markup, Failure> {
    let matching = ListParams::default().fields(&format!(
        "involvedObject.kind=Database,involvedObject.name={}",
        at.name
    ));
    let mut events = Api::<Event>::namespaced(client.clone(), &at.namespace)
        .list(&matching)
        .await?
        .items;
    events.sort_by_key(|it| Reverse(it.event_time.clone()));
    let rows = events.into_iter().take(MAX_ROWS).map(|it| {
        [
            it.event_time.map(|it| format!("{:.0}", it.0)),
            it.type_,
            it.reason,
            it.message,
        ]
        .map(or_dash)
    });
    Ok(table(
        "History",
        ["Time", "Type", "Reason", "Message"],
        rows,
    ))
}
