//! The fleet overview page with its filters, and the usage page.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::Query;
use backlot_api::fleet::FleetDatabase;
use backlot_core::fleet::query::{Filter, Version};
use backlot_core::fleet::{columns, usage};
use jiff::Timestamp;
use maud::{Markup, html};

use super::fields::{Field, FormValues, Kind};
use super::layout::{Page, alerts, badge, link, named_table, table};
use super::session::Caller;
use crate::failure::Failure;
use crate::view::Entry as _;

const MAX_ROWS: usize = 2000;
const FLAGS: [(&str, &str, Filter); 4] = [
    ("not-ready", "Not ready", Filter::NotReady),
    ("behind", "Behind", Filter::Behind),
    ("unverified", "No verified backup", Filter::Unverified),
    ("one-zone", "In one zone", Filter::OneZone),
];

pub(super) async fn databases(
    caller: Caller,
    Query(values): Query<FormValues>,
) -> Result<Page, Failure> {
    let filters = filters(&values)?;
    let now = Timestamp::now();
    let (mut all, warnings) = visible_databases(&caller).await?;
    let sites = caller.access.visible(caller.hub.view.sites.all()).await?;
    all.sort_by_cached_key(|it| (it.state().health, it.address()));
    let found: Vec<_> = all
        .iter()
        .filter(|it| filters.iter().all(|filter| filter.matches(it, now)))
        .collect();
    let rows = found
        .iter()
        .take(MAX_ROWS)
        .map(|it| (link(&it.address()), columns::database(it, now)));
    let content = html! {
        (alerts(warnings))
        p.counts {
            @for same in all.chunk_by(|one, next| one.state().health == next.state().health) {
                span { (same.len()) " " (badge(&same[0].state().health.to_string())) }
            }
            @if all.is_empty() { "No databases are visible to you. You need permission to list fleetdatabases and to get their fleetsites." }
            small { "as of " (format!("{now:.0}")) }
        }
        (filter_form(&all, &values))
        @if found.len() > MAX_ROWS { p { "The " (MAX_ROWS) " least healthy databases are shown. Use the filters to find others." } }
        .fleet { (named_table(&format!("{} of {} databases", found.len(), all.len()), "Database", &columns::DATABASE, rows)) }
        @if !sites.is_empty() { (named_table("Sites", "Site", &columns::SITE, sites.iter().map(|it| (it.site(), columns::site(it, now))))) }
    };
    Ok(caller.page("Fleet", &content))
}

pub(super) async fn usage(
    caller: Caller,
    Query(values): Query<FormValues>,
) -> Result<Page, Failure> {
    let ((databases, warnings), now) = (visible_databases(&caller).await?, Timestamp::now());
    let all = caller.access.listable(caller.hub.view.usages.all()).await?;
    let known: BTreeSet<_> = all.iter().map(|it| Reverse(&it.spec.month)).collect();
    let shown = values.given("month").map_or_else(
        || vec![usage::last_month(now), usage::month(now)],
        |it| vec![it],
    );
    let content = html! {
        (alerts(warnings))
        (table("Currently reserved resources", columns::FOOTPRINT, columns::footprints(databases.iter().map(|it| &**it))))
        @for month in shown {
            @let rows = all.iter().filter(|it| it.spec.month == month).map(|it| (format!("{}/{}", it.site(), it.namespace_or_empty()), columns::usage(it)));
            (named_table(&format!("Resources reserved in {month}"), "Site and namespace", &columns::USAGE, rows))
        }
        p.counts { @for Reverse(month) in known { a href={ "/usage?month=" (month) } { (month) } } }
    };
    Ok(caller.page("Usage", &content))
}

/// Returns the Databases that the user may list, and warnings about unreachable sites (managed
/// Kubernetes clusters).
async fn visible_databases(
    caller: &Caller,
) -> Result<(Vec<Arc<FleetDatabase>>, Vec<String>), Failure> {
    let view = &caller.hub.view;
    let access = &caller.access;
    let all = access.listable(view.databases.all()).await?;
    // Usage is persistent, so it reveals which namespaces have Databases at a site that has not
    // connected since the hub started.
    let mut usages = view.usages.all();
    usages.retain(|it| !view.is_connected(it.site()));
    let namespaces = all
        .iter()
        .map(|it| it.namespace_or_empty())
        .chain(usages.iter().map(|it| it.namespace_or_empty()))
        .chain([""])
        .collect();
    let warnings = access.warnings(view, &namespaces).await?;
    Ok((all, warnings))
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

fn filter_form(all: &[Arc<FleetDatabase>], values: &FormValues) -> Markup {
    let choice = |of: fn(&FleetDatabase) -> &str| {
        let values: BTreeSet<_> = all.iter().map(|it| of(it)).collect();
        Kind::Choice(values.into_iter().map(str::to_owned).collect())
    };
    let fields = [
        ("name", "Name", Kind::Text),
        ("site", "Site", choice(|it| it.site())),
        (
            "namespace",
            "Namespace",
            choice(|it| it.namespace_or_empty()),
        ),
        ("class", "Class", choice(|it| &it.spec.class_name)),
        ("below", "Version below", Kind::Text),
    ];
    let flags = FLAGS.map(|(name, label, _)| (name, label, Kind::Flag));
    html! {
        form.row role="search" {
            @for (name, label, kind) in fields.into_iter().chain(flags) { (Field::new(name, label, kind, "").show(values)) }
            button { "Filter" }
        }
    }
}
