//! Validates the engine settings in `spec.config` (SPEC.md §8).

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_standard::config::{Apply, Setting, SettingError};

use super::draft::{ComponentDraft, Draft};
use super::sizes;
use crate::class;
use crate::model::reason::{Refusal, refuse};
use crate::planning::desired::DesiredComponent;
use crate::records::staging;

fn values(part: &ComponentDraft<'_>) -> BTreeMap<String, String> {
    let config = part.config.iter();
    config
        .map(|(key, given)| (key.clone(), given.value.clone()))
        .collect()
}

pub(super) fn are_known_and_valid(draft: &Draft<'_>) -> Vec<Refusal> {
    let manifest = &draft.image.manifest;
    let image = class::image_name(&manifest.engine, &manifest.version, &draft.image.pinned);
    let refusal = |part: &ComponentDraft<'_>, key: &str, error: &SettingError| {
        let more = match error {
            SettingError::Unknown { nearest: None } => {
                format!(". To list all settings, run kubectl get databaseimage {image} -o yaml")
            }
            SettingError::Unknown { nearest: Some(_) }
            | SettingError::InvalidKey
            | SettingError::Reserved
            | SettingError::Restricted
            | SettingError::Denied
            | SettingError::NotUserFile
            | SettingError::SecretPlaceholder
            | SettingError::Type { .. }
            | SettingError::Range { .. }
            | SettingError::NotAllowed { .. } => String::new(),
        };
        let field = part
            .config
            .get(key)
            .map_or(key, |given| given.field.as_str());
        refuse(Reason::InvalidSetting, format!("{field}: {error}{more}"))
    };
    let (schema, policy) = (manifest.schema(), &draft.image.settings_policy);
    let check = |part: &ComponentDraft<'_>| -> Vec<Refusal> {
        let errors = part.config.iter().filter_map(|(key, given)| {
            let error = schema.check(key, &given.value, policy).err()?;
            Some(refusal(part, key, &error))
        });
        errors.collect()
    };
    draft.parts.iter().flat_map(check).collect()
}

pub(super) fn proxies_have_only_their_own(draft: &Draft<'_>) -> Vec<Refusal> {
    let proxies = draft.parts.iter().filter(|it| it.component.proxy.is_some());
    let refusals = proxies.flat_map(|part| {
        let others = (part.config.iter()).filter(|(key, _)| !part.component.is_proxy_setting(key));
        others.map(|(_, given)| {
            let (field, name) = (&given.field, &part.component.name);
            let message = format!("{field}: this component has only settings named {name}.*");
            refuse(Reason::InvalidSetting, message)
        })
    });
    refusals.collect()
}

/// Rejects changes to settings that are immutable after the cluster is bootstrapped.
pub(super) fn immutable_are_unchanged(draft: &Draft<'_>) -> Vec<Refusal> {
    draft
        .bootstrap
        .as_ref()
        .map(|it| check_immutable(draft, &it.immutable))
        .unwrap_or_default()
}

/// Refuses immutable settings that differ from `chosen`, which holds the original values by
/// component.
pub(super) fn check_immutable(
    draft: &Draft<'_>,
    chosen: &BTreeMap<String, BTreeMap<String, String>>,
) -> Vec<Refusal> {
    let settings = draft.image.manifest.config.iter();
    let immutable: Vec<_> = settings
        .filter(|(_, setting)| setting.apply == Apply::Immutable)
        .collect();
    let mut refusals = vec![];
    for part in &draft.parts {
        let Some(chosen) = chosen.get(&part.component.name) else {
            continue;
        };
        for (key, setting) in &immutable {
            // An omitted setting keeps its original value.
            let Some(current) = part.config.get(*key) else {
                continue;
            };
            let original = chosen.get(*key);
            if !setting.is_same(original.map(String::as_str), Some(&current.value)) {
                let (field, current, original) =
                    (&current.field, &current.value, show(setting, original));
                refusals.push(refuse(
                    Reason::SettingImmutable,
                    format!(
                        "{field}: `{current}` refused: this setting cannot change after the cluster was \
                         bootstrapped with {original}. Revert the change"
                    ),
                ));
            }
        }
    }
    refusals
}

fn show(setting: &Setting, value: Option<&String>) -> String {
    let default = setting
        .default
        .as_ref()
        .map(|value| format!(" {value}"))
        .unwrap_or_default();
    value.map_or_else(
        || format!("the default{default}"),
        |value| format!("`{value}`"),
    )
}

/// Returns the settings of a component. Immutable settings keep the values saved at bootstrap, so
/// setting one explicitly to its default causes no restart.
fn config(draft: &Draft<'_>, part: &ComponentDraft<'_>) -> BTreeMap<String, String> {
    let mut config = values(part);
    if part.component.proxy.is_some() {
        return config;
    }
    let manifest = &draft.image.manifest;
    config.retain(|key, _| {
        !manifest
            .components
            .iter()
            .any(|it| it.is_proxy_setting(key))
    });
    config.extend(staging::source_settings(draft.snapshot, manifest));
    let bootstrap = draft.bootstrap.as_ref();
    if let Some(chosen) = bootstrap.and_then(|it| it.immutable.get(&part.component.name)) {
        let settings = &draft.image.manifest.config;
        let is_immutable = |key: &String| {
            settings
                .get(key)
                .is_some_and(|it| it.apply == Apply::Immutable)
        };
        config.retain(|key, _| !is_immutable(key));
        // Omit values that equal the image's default.
        let is_other = |key: &String, value: &str| {
            let setting = settings.get(key);
            setting.is_none_or(|setting| !setting.is_same(Some(value), None))
        };
        // The record is not validated, so it must not supply pass-through settings.
        let passes_through = draft.image.manifest.pass_through.is_some();
        let chosen = chosen
            .iter()
            .filter(|(key, value)| is_other(key, value) && (is_immutable(key) || !passes_through));
        config.extend(chosen.map(|(key, value)| (key.clone(), value.clone())));
    }
    config
}

/// Builds the desired state of a component.
pub(super) fn component(draft: &Draft<'_>, part: &ComponentDraft<'_>) -> DesiredComponent {
    let name = &part.component.name;
    let storage_class = draft.spec.storage_class_of(name);
    DesiredComponent {
        declared: part.component.clone(),
        members: part.members.value,
        memory_bytes: part
            .memory
            .value
            .parsed
            .unwrap_or(part.component.minimum_memory_bytes),
        cpu_millis: part.cpu.value.parsed.unwrap_or(0),
        cpu_request_millis: sizes::distinct_cpu_request(part).unwrap_or(0),
        storage_bytes: part.storage.value.parsed.unwrap_or(0),
        shrinks_volumes: sizes::is_lowered(draft, part),
        storage_class: storage_class.filter(|_| !part.component.stateless).cloned(),
        placement: draft.spec.placement_of(name),
        config: config(draft, part),
    }
}
