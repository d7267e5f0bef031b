//! `backlot dashboard`: generates a Grafana dashboard from the agent's metrics and the panels in an
//! image's manifest.

use anyhow::Result;
use backlot_standard::manifest::Manifest;
use backlot_standard::metrics::{Panel, Unit};
use kube::Client;
use serde_json::{Value, json};

use crate::explain::Class;

/// Title, metric and unit of the panels that all database types share.
const COMMON_PANELS: [(&str, &str, Unit); 4] = [
    ("Ready", "backlot_engine_ready", Unit::Number),
    ("Writable", "backlot_engine_writable", Unit::Number),
    ("Volume usage", "backlot_volume_used_bytes", Unit::Bytes),
    (
        "Crashes since container start",
        "backlot_engine_crashes_total",
        Unit::Number,
    ),
];

/// Prints the dashboard as JSON.
///
/// # Errors
///
/// Fails if the manifest of the class cannot be fetched.
pub async fn print(client: Client, class: Class) -> Result<()> {
    println!("{:#}", dashboard(&*class.manifest(client).await?));
    Ok(())
}

fn dashboard(manifest: &Manifest) -> Value {
    let common = COMMON_PANELS.map(|(title, metric, unit)| Panel {
        title: title.to_owned(),
        metric: metric.to_owned(),
        rate: false,
        unit,
    });
    let panels = common
        .iter()
        .chain(manifest.metrics.iter().flat_map(|it| &it.panels));
    let engine = &manifest.engine;
    let databases = format!("label_values(backlot_engine_up{{engine=\"{engine}\"}}, database)");
    json!({
        "uid": format!("backlot-{engine:.32}"),
        "title": format!("Backlot: {engine}"),
        "tags": ["backlot"],
        "schemaVersion": 42,
        "time": {"from": "now-6h", "to": "now"},
        "annotations": {"list": []},
        "templating": {"list": [
            {"type": "datasource", "name": "source", "query": "prometheus"},
            {"type": "query", "name": "database", "datasource": source(), "query": databases, "refresh": 2, "sort": 1},
        ]},
        "panels": panels.enumerate().map(panel).collect::<Vec<_>>(),
    })
}

fn source() -> Value {
    json!({"type": "prometheus", "uid": "${source}"})
}

fn panel((index, panel): (usize, &Panel)) -> Value {
    let mut series = format!("{}{{database=\"$database\"}}", panel.metric);
    if panel.rate {
        series = format!("rate({series}[$__rate_interval])");
    }
    // Grafana unit identifiers.
    let unit = match (panel.unit, panel.rate) {
        (Unit::Number, false) => "short",
        (Unit::Number, true) => "ops",
        (Unit::Bytes, false) => "bytes",
        (Unit::Bytes, true) => "binBps",
        (Unit::Seconds, _) => "s",
        (Unit::Milliseconds, _) => "ms",
    };
    let target = json!({"refId": "A", "datasource": source(), "expr": format!("sum by (member) ({series})"), "legendFormat": "{{member}}"});
    json!({
        "id": index + 1,
        "type": "timeseries",
        "title": panel.title,
        "datasource": source(),
        "gridPos": {"x": index % 2 * 12, "y": index / 2 * 8, "w": 12, "h": 8},
        "fieldConfig": {"defaults": {"unit": unit, "min": 0}, "overrides": []},
        "targets": [target],
    })
}
