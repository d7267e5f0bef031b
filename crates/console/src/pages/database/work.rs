//! Work in progress on a Database: spec changes, restores, imports and operations.

use backlot_api::progress::Progress;
use backlot_api::{DatabaseOperation, Reason};
use backlot_client::restores;
use backlot_core::fleet::columns::age;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use maud::{Markup, html};

use crate::caller::Caller;
use crate::changes;
use crate::failure::Failure;
use crate::html::layout::{named_table, path, unavailable};
use crate::loaded_database::LoadedDatabase;

/// Number of finished operations to show.
const MAX_FINISHED: usize = 5;

pub(super) async fn show(caller: &Caller, loaded: &LoadedDatabase) -> Markup {
    let status = &loaded.status;
    let condition = |kind| status.conditions.iter().find(|it| it.type_ == kind);
    let progressing = condition("Progressing").filter(|it| it.reason != Reason::Settled);
    let members = status.ready_members.zip(status.desired_members);
    let restore = condition("Restored").filter(|it| it.status != "True");
    let restore_progress = status.backup.as_ref().and_then(|it| it.restore_progress);
    let all_operations = loaded.operations().await;
    let is_restore = |it: &DatabaseOperation| it.spec.restore.is_some() && !it.is_over();
    let mut in_place_progress = None;
    if all_operations.iter().flatten().any(is_restore) {
        in_place_progress = Box::pin(restores::in_place_progress(
            &loaded.client,
            &loaded.database,
        ))
        .await;
    }
    html! {
        @if let Some(plan) = &status.pending_plan {
            section.plan {
                h2 { "Pending plan" }
                ul { @for it in &plan.changes { li { (it) } } }
                @for it in &plan.blockers { p { strong { "Blocked: " } (it) } }
                (changes::buttons(caller, loaded, changes::FOR_PENDING_PLANS).await)
            }
        } @else if let Some(progressing) = progressing {
            h2 { "Progress" }
            p { (progressing.message) }
            @if let Some((ready, desired)) = members {
                progress aria-label="Members ready" value=(ready) max=(desired) {}
            }
        }
        @if let Some(restore) = restore {
            h2 { "Restore" }
            p { (restore.message) }
            (bar("Restore", restore_progress))
        }
        @if let Some(import) = status.import.as_ref().filter(|it| !it.phase.is_open()) {
            section.plan {
                h2 { "Import" }
                p { (import.message) }
                (bar("Import", import.progress))
                @for it in &import.blockers { p { strong { "Blocked: " } (it) } }
                @for it in &import.warnings { p { "Warning: " (it) } }
                (changes::buttons(caller, loaded, changes::FOR_IMPORTS).await)
            }
        }
        (operations(loaded, all_operations))
        (bar("Restore in place", in_place_progress))
    }
}

/// Renders a progress bar if the total is known. The accompanying message has the numbers.
pub(super) fn bar(label: &str, progress: Option<Progress>) -> Markup {
    let known = progress.and_then(|it| Some((it.done_bytes, it.total_bytes?)));
    html! { @if let Some((done, total)) = known { progress aria-label=(label) value=(done) max=(total) {} } }
}

/// Returns the state and message of a DatabaseOperation or DatabaseBackup.
pub(super) fn outcome(conditions: &[Condition]) -> (&'static str, &str) {
    let find = |kind| conditions.iter().find(|it| it.type_ == kind);
    match (find("Failed"), find("Complete")) {
        (Some(it), _) if it.status == "True" => ("Failed", &it.message),
        (_, Some(it)) if it.status == "True" => ("Complete", &it.message),
        (_, Some(it)) => ("In progress", &it.message),
        (_, None) => ("Pending", ""),
    }
}

fn operations(loaded: &LoadedDatabase, all: Result<Vec<DatabaseOperation>, Failure>) -> Markup {
    let all = match all {
        Ok(all) if all.is_empty() => return html! {},
        Ok(all) => all,
        Err(failure) => return unavailable("Operations", &failure),
    };
    let (finished, open): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.is_over());
    let rows = open
        .into_iter()
        .chain(finished.into_iter().take(MAX_FINISHED))
        .map(|it| {
            let (state, message) = outcome(it.status.as_ref().map_or(&[], |it| &it.conditions));
            let can_cancel = !it.is_over() && !it.spec.cancel && it.spec.restore.is_none();
            let cancel = format!("{}/cancel?operation={}", path(&loaded.at), it.name_any());
            let cells = [
                html! { (state) },
                html! { (age(it.creation_timestamp().as_ref(), Timestamp::now())) },
                html! { (message) @if can_cancel { " " a href=(cancel) { "Cancel" } } },
            ];
            (it.name_any(), cells)
        });
    named_table(
        "Operations",
        "Operation",
        &["State", "Age", "Message"],
        rows,
    )
}
