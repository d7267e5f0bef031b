//! Replication links between sites, drawn with their direction and lag.

use backlot_api::link::{DatabaseLink, Side};
use backlot_core::fleet::columns::or_dash;
use backlot_kubeio::item::Item;
use http::StatusCode;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use maud::{Markup, html};

use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::layout::{Page, badge, live};
use crate::problems::{Subject, remedy};

pub(crate) async fn show(caller: Caller) -> Result<Page, Failure> {
    let mut all = list(&caller).await?;
    all.sort_by_key(|it| severity(it).unwrap_or("None") != "Critical");
    all.sort_by_key(|it| severity(it).is_none());
    let content = html! {
        @if all.is_empty() { p { "There are no DatabaseLinks." } }
        @for it in &all { (card(&caller, it)) }
    };
    Ok(caller.page("Links", &live(5, &content)))
}

/// Renders the links that need attention, if the user may list links.
pub(super) async fn problems(caller: &Caller) -> Result<Vec<Markup>, Failure> {
    if !caller.is_hub() {
        return Ok(vec![]);
    }
    let all = match list(caller).await {
        Err(failure) if failure.code == StatusCode::FORBIDDEN => vec![],
        listed => listed?,
    };
    let unhealthy = all.iter().filter(|it| severity(it).is_some());
    Ok(unhealthy.map(|it| card(caller, it)).collect())
}

async fn list(caller: &Caller) -> Result<Vec<DatabaseLink>, Failure> {
    let api = Api::<Item<DatabaseLink>>::all(caller.user.client.clone());
    let all = api.list(&ListParams::default()).await?;
    Ok(all.into_iter().filter_map(|it| it.0.ok()).collect())
}

fn severity(link: &DatabaseLink) -> Option<&'static str> {
    match &link.status {
        Some(it) if it.is("SplitBrainRisk") => Some("Critical"),
        Some(it) if it.is("Ready") => None,
        _ => Some("Warning"),
    }
}

fn card(caller: &Caller, link: &DatabaseLink) -> Markup {
    let status = link.status.clone().unwrap_or_default();
    let sides = match &*status.writer {
        "Target" => [Side::Target, Side::Source],
        _ => Side::BOTH,
    };
    let is_two_way = status.writer == "Both";
    let roles = if is_two_way {
        ["Peer", "Peer"]
    } else {
        ["Writer", "Mirror"]
    };
    let ends =
        [0, 1].map(|it| html! { (caller.link(link.spec.at(sides[it]))) small { (roles[it]) } });
    let cause = if status.is("SplitBrainRisk") {
        "SplitBrainRisk"
    } else {
        "Ready"
    };
    let cause = status.condition(cause);
    html! {
        section.problem data-severity=[severity(link)] {
            h2 { (badge(severity(link).unwrap_or("Ready"))) " Link " (link.name_any()) }
            (diagram(&ends, is_two_way, &or_dash(status.lag.as_ref())))
            p { (cause.map_or("The hub has not processed this link yet.", |it| &it.message)) }
            @if let Some(remedy) = severity(link).and(cause).and_then(|it| remedy(Subject::Link, &it.reason)) { p { (remedy) } }
        }
    }
}

/// Draws replication from the first of `ends` to the second.
pub(super) fn diagram(ends: &[Markup; 2], is_two_way: bool, lag: &str) -> Markup {
    let direction = if is_two_way {
        "replicates with"
    } else {
        "replicates to"
    };
    html! {
        .link {
            .card { (ends[0]) }
            .arrow.two-way[is_two_way] { span.unseen { (direction) ", " } "Lag: " (lag) }
            .card { (ends[1]) }
        }
    }
}
