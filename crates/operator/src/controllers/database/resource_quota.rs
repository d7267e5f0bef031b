//! Checks, without IO, whether a replacement pod fits into a `ResourceQuota`.

use std::collections::BTreeMap;

use backlot_core::model::quantity::millis;
use serde_json::Value;

/// Whether a pod that a `ResourceQuota` rejected would fit after the existing pod with `spec` is
/// deleted. `refusal` is the API server's message, such as `exceeded quota: team, requested:
/// pods=1, used: pods=3, limited: pods=3`.
pub(crate) fn has_room_in_place_of(spec: &Value, refusal: &str) -> bool {
    let amounts = |from: &str, to: &str| -> Option<BTreeMap<String, u64>> {
        let (_, rest) = refusal.split_once(from)?;
        let list = rest.split(to).next()?;
        let pairs = list.split(',').map(|pair| {
            let (resource, amount) = pair.trim().split_once('=')?;
            Some((resource.to_owned(), millis(&amount.into())?))
        });
        pairs.collect()
    };
    let all = || {
        let requested = amounts("requested: ", ", used: ")?;
        let used = amounts("used: ", ", limited: ")?;
        let limited = amounts("limited: ", ", requested: ")?;
        let fits = |(resource, required): (&String, &u64)| {
            let others = used.get(resource)?.saturating_sub(share(spec, resource));
            Some(others + required <= *limited.get(resource)?)
        };
        let fits: Option<Vec<bool>> = requested.iter().map(fits).collect();
        Some(fits?.into_iter().all(|fits| fits))
    };
    all().unwrap_or(false)
}

/// A lower bound for a pod's usage of a quota resource, in thousandths of its unit.
fn share(spec: &Value, resource: &str) -> u64 {
    let (kind, name) = match resource.split_once('.') {
        _ if matches!(resource, "pods" | "count/pods") => return 1000,
        Some((kind @ ("limits" | "requests"), name)) => (kind, name),
        _ => ("requests", resource),
    };
    let containers = spec["containers"].as_array().into_iter().flatten();
    let amounts = containers.filter_map(|it| millis(&it["resources"][kind][name].as_str()?.into()));
    amounts.sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_usage_of_the_replaced_pod_counts_as_free() {
        let spec = json!({"containers": [{"resources": {
            "limits": {"memory": "1Gi"},
            "requests": {"memory": "1Gi", "cpu": "500m"},
        }}]});
        let refusal = |required: &str| {
            format!(
                "pods \"db-0\" is forbidden: exceeded quota: team, requested: limits.memory={required},pods=1, used: \
                 limits.memory=3Gi,pods=3, limited: limits.memory=5Gi,pods=3"
            )
        };
        assert!(has_room_in_place_of(&spec, &refusal("3Gi")));
        assert!(!has_room_in_place_of(&spec, &refusal("4Gi")));
        assert!(!has_room_in_place_of(
            &spec,
            "exceeded quota, in other words"
        ));
        assert_eq!(share(&spec, "cpu"), 500);
    }
}
