//! The resources that Databases reserve, now and by month.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use axum::extract::Query;
use backlot_api::fleet::FleetUsage;
use backlot_core::fleet::{columns, usage};
use jiff::Timestamp;
use kube::ResourceExt as _;
use maud::html;

use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::FormValues;
use crate::html::layout::{Page, alerts, named_table, table};

pub(crate) async fn show(
    caller: Caller,
    Query(values): Query<FormValues>,
) -> Result<Page, Failure> {
    let (inventory, all) = (
        caller.scope.inventory().await?,
        caller.scope.usages().await?,
    );
    let now = Timestamp::now();
    let known: BTreeSet<_> = all.iter().map(|it| Reverse(&it.spec.month)).collect();
    let shown = values.given("month").map_or_else(
        || vec![usage::last_month(now), usage::month(now)],
        |it| vec![it],
    );
    let footprints = columns::footprints(inventory.databases.iter().map(|it| &**it));
    let row = |it: &FleetUsage| {
        let namespace = it.namespace().unwrap_or_default();
        (format!("{}/{namespace}", it.spec.site), columns::usage(it))
    };
    let content = html! {
        (alerts(&inventory.warnings))
        (table("Currently reserved resources", columns::FOOTPRINT, footprints))
        @for month in shown {
            @let rows = all.iter().filter(|it| it.spec.month == month).map(|it| row(it));
            (named_table(&format!("Resources reserved in {month}"), "Site and namespace", &columns::USAGE, rows))
        }
        p.counts { @for Reverse(month) in known { a href={ "/usage?month=" (month) } { (month) } } }
    };
    Ok(caller.page("Usage", &content))
}
