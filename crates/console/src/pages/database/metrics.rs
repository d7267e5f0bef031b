//! Graphs of a Database's resource usage and of its engine's key metrics.
//!
//! `charts.js` draws the JSON from [`data`]. Prometheus provides whole series. Without it, the
//! agents report one sample per request, and the browser collects them.

use axum::Json;
use axum::extract::{Path, Query};
use backlot_api::fleet::Address;
use backlot_client::class::Class;
use backlot_client::members;
use backlot_standard::metrics::{Panel, Unit};
use backlot_standard::status::Inspection;
use futures::future::try_join_all;
use jiff::Timestamp;
use maud::html;
use serde::Serialize;

use super::frame::frame;
use crate::backend::Purpose;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::FormValues;
use crate::html::layout::Page;
use crate::loaded_database::LoadedDatabase;
use crate::prometheus::Series;

const CPU: &str = "backlot_member_cpu_seconds_total";
const MEMORY: &str = "backlot_member_memory_working_set_bytes";
const VOLUME: &str = "backlot_volume_used_bytes";
/// Name and length in seconds of the selectable periods. The first is the default.
const PERIODS: [(&str, i64); 4] = [
    ("1h", 3600),
    ("6h", 21_600),
    ("24h", 86_400),
    ("7d", 604_800),
];

pub(crate) async fn show(
    caller: Caller,
    Path(at): Path<Address>,
    Query(values): Query<FormValues>,
) -> Result<Page, Failure> {
    let loaded = LoadedDatabase::load(&caller, Purpose::View, at).await?;
    let (current, _) = period(&values);
    let charts = html! {
        link rel="stylesheet" href="/assets/uplot.css";
        script defer src="/assets/uplot.js" {}
        script defer src="/assets/charts.js" {}
        @if caller.console.prometheus.is_some() {
            nav.tabs aria-label="Period" {
                @for (name, _) in PERIODS {
                    a href={ "?period=" (name) } aria-current=[(name == current).then_some("true")] { (name) }
                }
            }
        }
        p #source .note role="status" { "Graphs require JavaScript. The overview shows the current usage." }
        #charts {}
    };
    Ok(frame(&caller, &loaded, "Metrics", &html! {}, &charts).await)
}

/// The response of [`data`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Graphs {
    /// Whether each series has only the current sample, and counters are not yet rates.
    is_live: bool,
    /// Where the data comes from, or why there is none.
    note: String,
    charts: Vec<Chart>,
}

#[derive(Serialize)]
struct Chart {
    #[serde(flatten)]
    panel: Panel,
    series: Series,
}

pub(crate) async fn data(
    caller: Caller,
    Path(at): Path<Address>,
    Query(values): Query<FormValues>,
) -> Result<Json<Graphs>, Failure> {
    let loaded = LoadedDatabase::load(&caller, Purpose::View, at).await?;
    let panels = panels(&loaded).await;
    let (period, seconds) = period(&values);
    let mut obstacle = "No Prometheus server is configured.".to_owned();
    if let Some(prometheus) = &caller.console.prometheus {
        let queries = panels
            .iter()
            .map(|it| prometheus.series(&loaded.at, it, seconds));
        obstacle = match try_join_all(queries).await {
            Ok(all) if all.iter().any(|it| !it.is_empty()) => {
                let charts = panels.into_iter().zip(all);
                return Ok(Json(Graphs {
                    is_live: false,
                    note: format!("The last {period}, from Prometheus."),
                    charts: charts
                        .map(|(panel, series)| Chart { panel, series })
                        .collect(),
                }));
            }
            Ok(_) => "Prometheus has no data about this database.".to_owned(),
            Err(failure) => format!("Prometheus cannot be queried: {}.", failure.message),
        };
    }
    Ok(Json(live(&caller, &loaded, panels, &obstacle).await))
}

async fn live(
    caller: &Caller,
    loaded: &LoadedDatabase,
    panels: Vec<Panel>,
    obstacle: &str,
) -> Graphs {
    let inspected = loaded.inspect(caller, members::Query::Metrics).await;
    let (_, inspections) = inspected.unwrap_or_default();
    let now = Timestamp::now().as_second();
    let chart = |mut panel: Panel| {
        // The agent measures CPU usage as a rate.
        panel.rate &= panel.metric != CPU;
        let samples = inspections.iter().filter_map(|(member, it)| {
            Some((member.clone(), vec![(now, sample(it, &panel.metric)?)]))
        });
        let series = samples.collect();
        Chart { panel, series }
    };
    let state = if inspections.is_empty() {
        "No member reported live values. Reading them requires the permission pods/exec."
    } else {
        "These are live values since you opened this page."
    };
    Graphs {
        is_live: true,
        note: format!("{obstacle} {state}"),
        charts: panels.into_iter().map(chart).collect(),
    }
}

#[expect(clippy::cast_precision_loss, reason = "the values are only drawn")]
fn sample(inspection: &Inspection, metric: &str) -> Option<f64> {
    match metric {
        CPU => inspection.cpu_millis.map(|it| it as f64 / 1000.0),
        MEMORY => inspection.memory_bytes.map(|it| it as f64),
        VOLUME => Some(inspection.used_bytes as f64),
        _ => inspection.engine_metrics.get(metric).copied(),
    }
}

/// Each panel is a Prometheus query, and the manifest may come from a compromised site.
const MAX_ENGINE_PANELS: usize = 32;

async fn panels(loaded: &LoadedDatabase) -> Vec<Panel> {
    let common = [
        ("CPU cores", CPU, Unit::Number),
        ("Memory usage", MEMORY, Unit::Bytes),
        ("Disk usage", VOLUME, Unit::Bytes),
    ];
    let common = common.map(|(title, metric, unit)| Panel {
        title: title.to_owned(),
        metric: metric.to_owned(),
        rate: metric == CPU,
        unit,
    });
    // The common graphs are still useful if the class is broken.
    let class = Class::of(&loaded.client, &loaded.database).await.ok();
    let metrics = class.and_then(|it| it.manifest.metrics.clone());
    let declared = metrics.into_iter().flat_map(|it| it.panels);
    let of_engine = declared.take(MAX_ENGINE_PANELS).map(|mut it| {
        it.title += if it.rate { " per second" } else { "" };
        it
    });
    common.into_iter().chain(of_engine).collect()
}

fn period(values: &FormValues) -> (&'static str, i64) {
    let selected = PERIODS
        .into_iter()
        .find(|(name, _)| *name == values.get("period"));
    selected.unwrap_or(PERIODS[0])
}
