//! The engine's own metrics: where they are served, and which of them people look at first (SPEC §3).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where the engine's own metrics are served, in Prometheus' text format, also to `localhost`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Metrics {
    /// Name of the port.
    pub port: String,
    /// HTTP path.
    #[serde(default = "default_path")]
    pub path: String,
    /// What a dashboard shows of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub panels: Vec<Panel>,
}

fn default_path() -> String {
    "/metrics".to_owned()
}

/// One metric over time, summed for each member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Panel {
    /// For people.
    pub title: String,
    /// Name of the metric.
    pub metric: String,
    /// Whether it is a counter, of which the increase per second is shown.
    #[serde(default)]
    pub rate: bool,
    /// What it counts.
    #[serde(default)]
    pub unit: Unit,
}

/// What a metric counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Unit {
    /// Things or events.
    #[default]
    Number,
    /// Bytes.
    Bytes,
    /// Seconds.
    Seconds,
    /// Thousandths of a second.
    Milliseconds,
}
