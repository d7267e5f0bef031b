//! The overview of a Database: its problems, work in progress, members and conditions.

use axum::extract::Path;
use backlot_api::fleet::{Address, FleetDatabase};
use backlot_core::fleet::columns::{age, member_ratio, or_dash};
use backlot_core::model::quantity::format_approximate;
use http::StatusCode;
use jiff::Timestamp;
use maud::{Markup, html};

use super::frame::{frame, health};
use super::{topology, work};
use crate::backend::Purpose;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::layout::{Page, ago, badge, facts, live, table};
use crate::loaded_database::LoadedDatabase;
use crate::problems;

pub(crate) async fn show(caller: Caller, Path(at): Path<Address>) -> Result<Page, Failure> {
    let loaded = match LoadedDatabase::load(&caller, Purpose::View, at.clone()).await {
        Err(failure) if failure.code == StatusCode::SERVICE_UNAVAILABLE => {
            let known = caller.scope.last_known(&at).await?.ok_or(failure)?;
            let content = html! { (health(&known)) (key_facts(&known)) (conditions(&known)) };
            return Ok(caller.page(&caller.name_of(&at), &live(5, &content)));
        }
        loaded => loaded?,
    };
    let (work, members, link) = tokio::join!(
        work::show(&caller, &loaded),
        topology::members(&caller, &loaded),
        topology::link(&caller, &loaded),
    );
    let warnings = loaded.status.warnings.iter();
    let content = html! {
        @for problem in problems::of(&loaded.summary) {
            section.problem data-severity=(problem.kind.severity()) {
                h2 { (badge(problem.kind.severity())) " " (problem.kind.title()) }
                p { (problem.message) }
                p { (problem.remedy()) }
            }
        }
        @for it in warnings { p.note { "Warning from " (it.member) ": " (it.message) } }
        (key_facts(&loaded.summary))
        (work)
        (members)
        (link)
        (conditions(&loaded.summary))
    };
    Ok(frame(&caller, &loaded, "Overview", &content, &html! {}).await)
}

fn key_facts(database: &FleetDatabase) -> Markup {
    let state = database.state();
    facts([
        ("Class", database.spec.class_name.clone()),
        ("Version", or_dash(state.version.as_ref())),
        (
            "Members ready",
            member_ratio(state.ready_members, state.desired_members),
        ),
        (
            "Total memory",
            format_approximate(state.footprint.memory_bytes),
        ),
        (
            "Total storage",
            format_approximate(state.footprint.storage_bytes),
        ),
        ("Last backup", ago(state.last_backup_time.as_ref())),
        (
            "Verified restore",
            ago(state.last_verification_time.as_ref()),
        ),
    ])
}

fn conditions(database: &FleetDatabase) -> Markup {
    let now = Timestamp::now();
    let rows = database.state().conditions.iter().map(|it| {
        [
            it.type_.clone(),
            it.status.clone(),
            age(Some(&it.last_transition_time), now),
            it.reason.clone(),
            it.message.clone(),
        ]
    });
    table(
        "Conditions",
        ["Condition", "Status", "Since", "Reason", "Message"],
        rows,
    )
}
