//! The list of all Databases, with filters.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::Query;
use backlot_api::fleet::FleetDatabase;
use backlot_core::fleet::columns;
use backlot_core::fleet::query::{Filter, Version};
use jiff::Timestamp;
use maud::{Markup, html};

use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::{Field, FieldKind, FormValues};
use crate::html::layout::{Page, alerts, live, named_table};
use crate::problems;

const PAGE_SIZE: usize = 100;
const FLAGS: [(&str, &str, Filter); 4] = [
    ("not-ready", "Not ready", Filter::NotReady),
    ("behind", "Outdated version", Filter::Behind),
    ("unverified", "No verified backup", Filter::Unverified),
    ("one-zone", "In one zone", Filter::OneZone),
];

pub(crate) async fn show(
    caller: Caller,
    Query(mut values): Query<FormValues>,
) -> Result<Page, Failure> {
    let (filters, now) = (filters(&values)?, Timestamp::now());
    let page = values.0.remove("page").and_then(|it| it.parse().ok());
    let inventory = caller.scope.inventory().await?;
    let (health, problem) = (values.given("health"), values.given("problem"));
    let has_problem = |it, id: &String| problems::of(it).iter().any(|it| it.id() == *id);
    let mut found: Vec<_> = (inventory.databases.iter())
        .filter(|it| filters.iter().all(|filter| filter.matches(it, now)))
        .filter(|it| {
            health
                .iter()
                .all(|health| it.state().health.to_string() == *health)
        })
        .filter(|it| problem.iter().all(|id| has_problem(it, id)))
        .collect();
    found.sort_by_cached_key(|it| (it.state().health, it.address()));
    let pages = found.len().div_ceil(PAGE_SIZE).max(1);
    let page = page.unwrap_or(1_usize).clamp(1, pages);
    let rows = found.iter().skip((page - 1) * PAGE_SIZE).take(PAGE_SIZE);
    let rows = rows.map(|it| (caller.link(&it.address()), columns::database(it, now)));
    let caption = format!("{} of {} databases", found.len(), inventory.databases.len());
    let list = html! {
        (alerts(&inventory.warnings))
        .fleet { (named_table(&caption, "Database", &columns::DATABASE, rows)) }
        @if pages > 1 {
            form.row aria-label="Pages" {
                (values.hidden())
                button name="page" value=(page - 1) disabled[page == 1] { "Previous" }
                span { "Page " (page) " of " (pages) }
                button name="page" value=(page + 1) disabled[page == pages] { "Next" }
            }
        }
    };
    let content = html! { (filter_form(&caller, &inventory.databases, &values)) (live(10, &list)) };
    Ok(caller.page("Databases", &content))
}

fn filters(values: &FormValues) -> Result<Vec<Filter>, Failure> {
    let below = values
        .given("below")
        .map(|it| it.parse::<Version>())
        .transpose()
        .map_err(|error| Failure::bad_request(error.to_string()))?;
    let named = [
        values.given("name").map(Filter::Name),
        values.given("site").map(Filter::Site),
        values.given("namespace").map(Filter::Namespace),
        values.given("class").map(Filter::Class),
        below.map(Filter::Below),
    ];
    let flags = FLAGS.map(|(name, _, filter)| values.given(name).and(Some(filter)));
    Ok(named.into_iter().chain(flags).flatten().collect())
}

fn filter_form(caller: &Caller, all: &[Arc<FleetDatabase>], values: &FormValues) -> Markup {
    let choice = |of: fn(&FleetDatabase) -> String| {
        let values: BTreeSet<_> = all.iter().map(|it| of(it)).collect();
        FieldKind::Choice(values.into_iter().collect())
    };
    let fields = [
        ("name", "Name", FieldKind::Text),
        ("site", "Site", choice(|it| it.spec.site.clone())),
        (
            "namespace",
            "Namespace",
            choice(|it| it.address().namespace),
        ),
        ("class", "Class", choice(|it| it.spec.class_name.clone())),
        (
            "health",
            "Health",
            choice(|it| it.state().health.to_string()),
        ),
        ("below", "Version below", FieldKind::Text),
    ];
    let fields = fields
        .into_iter()
        .filter(|it| it.0 != "site" || caller.is_hub());
    let problem = values
        .given("problem")
        .map(|it| ("problem", "Problem", FieldKind::Choice(vec![it])));
    let flags = FLAGS.map(|(name, label, _)| (name, label, FieldKind::Flag));
    html! {
        form.row role="search" {
            @for (name, label, kind) in fields.chain(problem).chain(flags) {
                (Field::new(name, label, kind, "").show(values))
            }
            button { "Filter" }
        }
    }
}
