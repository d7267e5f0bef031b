//! The form fields of a Database's spec. They are generated from the image manifest.

use backlot_api::database::Resources;
use backlot_api::{DatabaseClass, Scalar};
use backlot_core::model::quantity::{format_bytes, millis};
use backlot_standard::config::{Apply, Setting, SettingType};
use backlot_standard::manifest::Manifest;
use serde::Deserialize as _;
use serde_json::Value;

use crate::html::fields::{Field, FieldKind, plain};

const CPU_LIMIT: &str = "/spec/resources/limits/cpu";
const MEMORY_LIMIT: &str = "/spec/resources/limits/memory";

pub fn version(class: &DatabaseClass) -> Field {
    let versions = class.spec.versions.iter().map(|it| it.version.clone());
    Field::new(
        "/spec/version",
        "Version",
        FieldKind::Choice(versions.collect()),
        "",
    )
}

/// Returns fields for the settings that the image declares, and for the other keys that are `set`.
pub fn settings<'a>(manifest: &Manifest, set: impl Iterator<Item = &'a String>) -> Vec<Field> {
    let undeclared = set.filter(|key| !manifest.config.contains_key(*key));
    let hint = "Passed to the engine as written. May require a restart.";
    let declared = manifest.config.iter().map(|(key, it)| setting(key, it));
    declared
        .chain(undeclared.map(|key| setting_field(key, FieldKind::Text, hint)))
        .collect()
}

/// Adjusts the requests in `patch` to its edited limits, because the form has no fields for them.
pub fn sync_requests(patch: &mut Value, current: &Resources) {
    sync_memory_request(patch, current);
    lower_cpu_request(patch, current);
}

fn lower_cpu_request(patch: &mut Value, current: &Resources) {
    let Some(limit) = patch.pointer(CPU_LIMIT).cloned() else {
        return;
    };
    let limit_millis = Scalar::deserialize(&limit).ok().and_then(|it| millis(&it));
    let request_millis = current.requests.cpu.as_ref().and_then(millis);
    if limit_millis.is_some() && limit_millis < request_millis {
        patch["spec"]["resources"]["requests"]["cpu"] = limit;
    }
}

/// Moves or copies an edited memory limit in `patch` to the memory request, if the Database has a
/// request. The limit is kept only if the Database already has one.
fn sync_memory_request(patch: &mut Value, current: &Resources) {
    if current.requests.memory.is_some()
        && let Some(limit) = patch.pointer_mut(MEMORY_LIMIT)
    {
        let memory = if current.limits.memory.is_some() {
            limit.clone()
        } else {
            limit.take()
        };
        patch["spec"]["resources"]["requests"]["memory"] = memory;
    }
}

pub fn sizes(manifest: &Manifest) -> Vec<Field> {
    let main = manifest
        .components
        .iter()
        .find(|it| it.name == manifest.bound_component());
    let members = main.map(|it| format!("Default: {}", it.members.default));
    let memory = main.map(|it| {
        format!(
            "Memory limit per member; at least {}",
            format_bytes(it.minimum_memory_bytes)
        )
    });
    vec![
        Field::new(
            "/spec/members",
            "Members",
            FieldKind::Number,
            &members.unwrap_or_default(),
        ),
        Field::new(
            MEMORY_LIMIT,
            "Memory",
            FieldKind::Quantity,
            &memory.unwrap_or_default(),
        ),
        Field::new(
            CPU_LIMIT,
            "CPU",
            FieldKind::Quantity,
            "CPU limit per member, e.g. 500m",
        ),
        Field::new(
            "/spec/storage/size",
            "Storage",
            FieldKind::Quantity,
            "Size of each volume, e.g. 20Gi",
        ),
    ]
}

fn setting(key: &str, setting: &Setting) -> Field {
    let kind = match setting.kind {
        SettingType::Boolean => FieldKind::Choice(vec!["true".to_owned(), "false".to_owned()]),
        _ if setting.allowed.is_empty() => FieldKind::Text,
        _ => FieldKind::Choice(setting.allowed.clone()),
    };
    let applied = match setting.apply {
        Apply::Live => "Applied without a restart.",
        Apply::Restart => "Requires a restart.",
        Apply::Immutable => "Cannot be changed later.",
    };
    let default = setting
        .default
        .as_ref()
        .map(|it| format!(" Default: {}.", plain(it)))
        .unwrap_or_default();
    let hint = format!(
        "{}.{default} {applied}",
        setting.description.trim_end_matches('.')
    );
    setting_field(key, kind, &hint)
}

fn setting_field(key: &str, kind: FieldKind, hint: &str) -> Field {
    let pointer = format!("/spec/config/{}", key.replace('~', "~0").replace('/', "~1"));
    Field::new(&pointer, key, kind, hint)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cpu_limit_lowers_only_a_request_that_exceeds_it() {
        let current = serde_json::from_value(json!({"requests": {"cpu": "250m"}})).unwrap();
        for (limit, expected) in [
            (json!("100m"), Some("100m")),
            (json!("1"), None),
            (Value::Null, None),
        ] {
            let mut patch = json!({"spec": {"resources": {"limits": {"cpu": limit}}}});
            sync_requests(&mut patch, &current);
            assert_eq!(
                patch["spec"]["resources"]["requests"]["cpu"].as_str(),
                expected
            );
        }
    }

    #[test]
    fn a_memory_edit_updates_the_fields_that_are_set() {
        let old = json!({"memory": "1Gi"});
        for (current, expected) in [
            (json!({}), [None, Some("2Gi")]),
            (json!({"requests": old}), [Some("2Gi"), None]),
            (json!({"requests": old, "limits": old}), [Some("2Gi"); 2]),
        ] {
            let mut patch = json!({"spec": {"resources": {"limits": {"memory": "2Gi"}}}});
            sync_memory_request(&mut patch, &serde_json::from_value(current).unwrap());
            let resources = &patch["spec"]["resources"];
            let memory = ["requests", "limits"].map(|key| resources[key]["memory"].as_str());
            assert_eq!(memory, expected);
        }
    }
}
