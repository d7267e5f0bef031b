//! Checks, without IO, whether a replacement pod fits into a `ResourceQuota`.

use std::collections::BTreeMap;

use backlot_core::model::quantity::millis;
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::ResourceExt as _;
use serde_json::{Value, json};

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

/// Returns why `quota` has no room for a pod with the spec `next` after the one with the spec
/// `present` is deleted. The API server names only the first quota that a pod exceeds.
pub(crate) fn shortage(quota: &ResourceQuota, present: &Value, next: &Value) -> Option<String> {
    let status = quota.status.as_ref().filter(|_| selects(quota, next))?;
    let next = with_injected_sidecars(next, present);
    status.hard.iter().flatten().find_map(|(resource, limit)| {
        let used = millis(&status.used.as_ref()?.get(resource)?.0.as_str().into())?;
        let freed = share(present, resource) * u64::from(selects(quota, present));
        let required = share(&next, resource);
        let total = used.saturating_sub(freed) + required;
        (required > 0 && total > millis(&limit.0.as_str().into())?).then(|| {
            format!(
                "it would exceed {resource}={} of ResourceQuota {}",
                limit.0,
                quota.name_any()
            )
        })
    })
}

/// Whether the scopes of a quota include a member pod, which always has a memory limit and never a
/// deadline. See <https://kubernetes.io/docs/concepts/policy/resource-quotas/#quota-scopes>.
fn selects(quota: &ResourceQuota, pod: &Value) -> bool {
    let Some(spec) = &quota.spec else {
        return true;
    };
    let priority = pod["priorityClassName"].as_str();
    let matches = |scope: &str, operator: &str, values: &[String]| {
        let is_listed = values.iter().any(|it| Some(it.as_str()) == priority);
        match (scope, operator) {
            ("NotTerminating" | "NotBestEffort", _) => true,
            ("PriorityClass", "In") => is_listed,
            ("PriorityClass", "NotIn") => !is_listed,
            ("PriorityClass", "Exists") => priority.is_some(),
            ("PriorityClass", "DoesNotExist") => priority.is_none(),
            _ => false,
        }
    };
    let selector = spec.scope_selector.iter();
    let mut expressions = selector.flat_map(|it| it.match_expressions.iter().flatten());
    let mut scopes = spec.scopes.iter().flatten();
    scopes.all(|it| matches(it, "Exists", &[]))
        && expressions.all(|it| {
            matches(
                &it.scope_name,
                &it.operator,
                it.values.as_deref().unwrap_or_default(),
            )
        })
}

/// Adds the sidecars that admission gave the `present` pod, because its successor will get them too.
fn with_injected_sidecars(next: &Value, present: &Value) -> Value {
    let containers = |spec: &Value| spec["containers"].as_array().cloned().unwrap_or_default();
    let own = containers(next);
    let mut all = containers(present);
    all.retain(|it| own.iter().all(|own| own["name"] != it["name"]));
    all.extend(own);
    json!({"containers": all})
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

    #[test]
    fn every_quota_whose_scopes_select_the_pod_must_have_room() {
        let container =
            |name, memory| json!({"name": name, "resources": {"limits": {"memory": memory}}});
        let present =
            json!({"containers": [container("engine", "400Mi"), container("mesh", "100Mi")]});
        let is_short = |spec: Value, memory| {
            let status = json!({
                "hard": {"limits.memory": "700Mi", "pods": "1", "secrets": "1"},
                "used": {"limits.memory": "500Mi", "pods": "1", "secrets": "9"},
            });
            let quota = serde_json::from_value(json!({"spec": spec, "status": status})).unwrap();
            let next = json!({"containers": [container("engine", memory)]});
            shortage(&quota, &present, &next).is_some()
        };
        assert!(!is_short(json!({}), "600Mi"));
        assert!(is_short(json!({}), "601Mi"));
        assert!(is_short(json!({"scopes": ["NotTerminating"]}), "1Gi"));
        assert!(!is_short(json!({"scopes": ["Terminating"]}), "1Gi"));
        for (operator, expected) in [("In", false), ("NotIn", true)] {
            let expression =
                json!({"scopeName": "PriorityClass", "operator": operator, "values": ["high"]});
            let spec = json!({"scopeSelector": {"matchExpressions": [expression]}});
            assert_eq!(is_short(spec, "1Gi"), expected);
        }
    }
}
