//! Reads the operator's count of Kubernetes API requests.

use std::collections::BTreeMap;

use anyhow::Result;
use backlot_e2e::kubectl::Kubectl;

/// Label selector of the operator's pods.
pub const OPERATOR: &str = "app.kubernetes.io/name=backlot-operator";

/// Counts the requests of all operator replicas by method. Watches are counted separately.
///
/// # Errors
///
/// Fails if the metrics of a replica cannot be read.
pub fn requests(operator: &Kubectl) -> Result<BTreeMap<String, u64>> {
    let pods = operator.list("pods", OPERATOR)?;
    let mut counts = BTreeMap::new();
    for pod in pods {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let path = format!("/api/v1/namespaces/backlot-system/pods/{name}:8080/proxy/metrics");
        for line in operator
            .run(&["get", "--raw", &path])?
            .lines()
            .filter(|line| line.starts_with("backlot_api_requests_total{"))
        {
            let method = line
                .split("method=\"")
                .nth(1)
                .and_then(|rest| rest.split('"').next())
                .unwrap_or_default();
            let key = if line.contains("watch=\"true\"") {
                "WATCH"
            } else {
                method
            };
            let count: u64 = line
                .rsplit(' ')
                .next()
                .and_then(|count| count.parse().ok())
                .unwrap_or_default();
            *counts.entry(key.to_owned()).or_insert(0) += count;
        }
    }
    Ok(counts)
}

/// Returns the increase in the request count for the HTTP `method` from `before` to `after`. The
/// result is too low if an operator replica restarted in between, which resets its counters.
pub fn gained(after: &BTreeMap<String, u64>, before: &BTreeMap<String, u64>, method: &str) -> u64 {
    after
        .get(method)
        .unwrap_or(&0)
        .saturating_sub(*before.get(method).unwrap_or(&0))
}
