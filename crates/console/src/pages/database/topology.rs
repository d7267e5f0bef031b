//! The members of a Database by zone, and its replication link.

use std::collections::BTreeMap;

use backlot_api::link::LocalDatabaseLink;
use backlot_client::members::{self, Member, Query};
use backlot_core::fleet::columns::or_dash;
use backlot_core::model::pods::startup_problem;
use backlot_core::model::quantity::{format_approximate, format_bytes};
use backlot_standard::link::{LinkRole, Topology};
use kube::Api;
use maud::{Markup, html};

use crate::caller::Caller;
use crate::html::layout::{badge, path, unavailable};
use crate::loaded_database::LoadedDatabase;
use crate::pages::links;

pub(super) async fn members(caller: &Caller, loaded: &LoadedDatabase) -> Markup {
    let inspected = loaded.inspect(caller, Query::Status).await;
    let failure = inspected.as_ref().err().cloned();
    let (pods, inspections) = inspected.unwrap_or_default();
    let mut zones = BTreeMap::<_, Vec<_>>::new();
    for member in members::of(&loaded.database, &pods, &inspections) {
        zones
            .entry(member.record.zone.clone())
            .or_default()
            .push(member);
    }
    html! {
        section aria-label="Members" {
            h2 { "Members" }
            @if zones.is_empty() { p { "None." } }
            .zones {
                @for (zone, members) in &zones {
                    .zone {
                        h3 { (zone.as_ref().map_or("No zone".to_owned(), |it| format!("Zone {it}"))) }
                        @for it in members { (card(loaded, it, failure.is_none())) }
                    }
                }
            }
            @if let Some(failure) = &failure {
                (unavailable("The health of each member", failure))
            } @else if inspections.is_empty() && pods.iter().any(|it| startup_problem(it).is_none()) {
                p.note { "No member reported its lag and usage. Reading them requires the permission pods/exec." }
            }
        }
    }
}

fn card(loaded: &LoadedDatabase, member: &Member<'_>, knows_pods: bool) -> Markup {
    let (name, revision) = (&member.record.name, member.revision());
    let health = match member.pod {
        _ if !knows_pods => None,
        None => Some("No pod"),
        Some(_) if member.is_ready() => Some("Ready"),
        Some(_) => Some("Not ready"),
    };
    let blocked = member.inspection.and_then(|it| it.status.blocked.as_ref());
    let problem = blocked
        .map(|it| it.message.clone())
        .or(member.pod.and_then(startup_problem));
    let limit = revision.map(|it| format_bytes(it.memory_bytes));
    let used = member.inspection.and_then(|it| it.memory_bytes);
    let memory =
        used.map(|it| format!("{} of {}", format_approximate(it), or_dash(limit.as_ref())));
    let change = member.group.changes.iter().find(|it| it.member == *name);
    let has_components = loaded.status.groups.len() > 1;
    let details = [
        (
            "Component",
            has_components.then(|| member.group.component.clone()),
        ),
        (
            "Lag",
            member
                .lag()
                .map(|it| format!("{it} (in the engine's unit)")),
        ),
        ("Version", revision.map(|it| it.version.clone())),
        (
            "CPU",
            member
                .inspection
                .and_then(|it| it.cpu_millis)
                .map(|it| format!("{it}m")),
        ),
        ("Memory", memory.or(limit)),
        (
            "Volume",
            member.volume_percent().map(|it| format!("{it} % used")),
        ),
        ("Node", member.node().map(str::to_owned)),
        ("Change", change.map(|it| format!("{:?}", it.kind))),
    ];
    html! {
        .card role="group" aria-label=(name) {
            p {
                a href={ (path(&loaded.at)) "/logs?member=" (name) } title="Logs" { (name) }
                " " (badge(member.role())) " " @if let Some(health) = health { (badge(health)) }
            }
            @if let Some(problem) = problem { p { (problem) } }
            dl { @for (name, value) in details { @if let Some(value) = value { dt { (name) } dd { (value) } } } }
        }
    }
}

pub(super) async fn link(caller: &Caller, loaded: &LoadedDatabase) -> Markup {
    let Some(linked) = &loaded.status.link else {
        return html! {};
    };
    let api = Api::<LocalDatabaseLink>::namespaced(loaded.client.clone(), &loaded.at.namespace);
    let local = match api.get(&loaded.at.name).await {
        Ok(local) => local,
        Err(error) => return unavailable(&format!("The link {}", linked.name), &error.into()),
    };
    let is_two_way = local.spec.topology == Topology::Peer;
    let lag = local.status.and_then(|it| it.lag);
    let lag = lag.map_or("not measured at this site".to_owned(), |it| it.to_string());
    let own =
        html! { strong { (caller.name_of(&loaded.at)) } small { (format!("{:?}", linked.role)) } };
    let peer =
        html! { @if caller.is_hub() { (caller.link(&linked.peer)) } @else { (linked.peer) } };
    let receives = matches!(linked.role, LinkRole::Mirror | LinkRole::Seeding);
    let ends = if receives { [peer, own] } else { [own, peer] };
    html! { h2 { "Link " (linked.name) } (links::diagram(&ends, is_two_way, &lag)) }
}
