//! The start page: what needs attention across all Databases, worst first, with its remedy.

use std::collections::BTreeMap;

use backlot_api::fleet::{Address, Health};
use backlot_core::fleet::columns;
use jiff::Timestamp;
use kube::ResourceExt as _;
use maud::{Markup, html};

use super::links;
use crate::backend::Inventory;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::layout::{Page, alerts, badge, live, named_table};
use crate::problems::{self, Problem};

/// Number of Databases that are listed for each problem.
const MAX_EXAMPLES: usize = 5;

pub(crate) async fn show(caller: Caller) -> Result<Page, Failure> {
    let (inventory, links) = tokio::join!(caller.scope.inventory(), links::problems(&caller));
    let mut inventory = inventory?;
    let links = links.unwrap_or_else(|failure| {
        let warning = format!("The state of the links is unknown: {}", failure.message);
        inventory.warnings.push(warning);
        vec![]
    });
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for database in &inventory.databases {
        for problem in problems::of(database) {
            let group = groups.entry((problem.kind, problem.reason.clone()));
            group.or_default().push((database.address(), problem));
        }
    }
    let (critical, other): (Vec<_>, Vec<_>) = groups
        .values()
        .partition(|it| it[0].1.kind.severity() == "Critical");
    let now = Timestamp::now();
    let sites = inventory
        .sites
        .iter()
        .map(|it| (it.name_any(), columns::site(it, now)));
    let content = html! {
        (alerts(&inventory.warnings))
        (counts(&inventory))
        @for it in critical { (group(&caller, it)) }
        @for it in &links { (it) }
        @for it in other { (group(&caller, it)) }
        @if inventory.databases.is_empty() {
            p { "There are no databases that you have permission to list. " a href="/new" { "Create a database" } "." }
        } @else if groups.is_empty() && links.is_empty() && inventory.warnings.is_empty() {
            p { "Nothing needs attention." }
        }
        @if !inventory.sites.is_empty() { (named_table("Sites", "Site", &columns::SITE, sites)) }
    };
    Ok(caller.page("Attention", &live(10, &content)))
}

fn counts(inventory: &Inventory) -> Markup {
    let mut counts = BTreeMap::<Health, usize>::new();
    for database in &inventory.databases {
        *counts.entry(database.state().health).or_default() += 1;
    }
    html! {
        p.tiles {
            a href="/databases" { strong { (inventory.databases.len()) } " in total" }
            @for (health, count) in counts {
                a href={ "/databases?health=" (health) } { strong { (count) } " " (badge(health.to_string())) }
            }
        }
    }
}

/// Renders the Databases that have the same problem. `all` is not empty.
fn group(caller: &Caller, all: &[(Address, Problem)]) -> Markup {
    let (_, first) = &all[0];
    let severity = first.kind.severity();
    html! {
        section.problem data-severity=(severity) {
            h2 { (badge(severity)) " " (first.kind.title()) " " small { (first.reason) } }
            p { (first.remedy()) }
            ul {
                @for (at, problem) in all.iter().take(MAX_EXAMPLES) {
                    li { (caller.link(at)) " " span { (problem.message) } }
                }
            }
            @if all.len() > MAX_EXAMPLES {
                a href={ "/databases?problem=" (first.id()) } { "Show all " (all.len()) " databases" }
            }
        }
    }
}
