//! The engine's metrics endpoint and dashboard panels (SPEC.md §3).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The engine's metrics endpoint. It uses the Prometheus text format and must also be reachable on
/// `localhost`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Metrics {
    /// Name of the port.
    pub port: String,
    /// HTTP path.
    #[serde(default = "default_path")]
    pub path: String,
    /// The panels to show on a dashboard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub panels: Vec<Panel>,
}

fn default_path() -> String {
    "/metrics".to_owned()
}

/// A dashboard panel that graphs one metric, summed per member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Panel {
    /// Title of the panel.
    pub title: String,
    /// Name of the metric.
    pub metric: String,
    /// Whether the metric is a counter, shown as a per-second rate.
    #[serde(default)]
    pub rate: bool,
    /// The unit of the metric.
    #[serde(default)]
    pub unit: Unit,
}

/// The unit of a metric.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Unit {
    /// A count of items or events.
    #[default]
    Number,
    /// Bytes.
    Bytes,
    /// Seconds.
    Seconds,
    /// Milliseconds.
    Milliseconds,
}
