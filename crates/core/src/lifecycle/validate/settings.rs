//! Validates the engine settings in `spec.config` (SPEC.md §8).

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_standard::config::{Apply, RoleOrder, Setting, SettingError};
use backlot_standard::manifest::{Elections, Manifest};
use backlot_standard::result::Role;
use backlot_standard::status::{EnginePhase, MemberStatus};

use super::draft::{ComponentDraft, Draft};
use super::sizes;
use crate::class;
use crate::model::reason::{Activity, Refusal, paused, refuse};
use crate::model::snapshot::Observed;
use crate::planning::desired::DesiredComponent;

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

/// Resets each setting in `components` that cannot be lowered to its current value, and returns
/// those settings. Some engines refuse to start as a follower with a lower value than their leader
/// had. If the agents run elections, every engine starts as a follower, so no member could restart.
pub(super) fn keep_what_cannot_be_lowered(
    draft: &Draft<'_>,
    components: &mut [DesiredComponent],
) -> Vec<(String, Activity)> {
    let statuses = draft.snapshot.agents.values().filter_map(Observed::known);
    let running = statuses.filter(|status| status.engine.phase == EnginePhase::Running);
    let running: Vec<_> = running.collect();
    let leads = |status: &MemberStatus| {
        let role = status.role.as_ref();
        role.is_some_and(|role| role.role == Role::Leader)
    };
    // A value that only followers have applied can be lowered. Without a leader, any member's value
    // may have been the last leader's.
    let has_leader = running.iter().any(|status| leads(status));
    let relevant = running.iter().filter(|status| !has_leader || leads(status));
    let applied: Vec<_> = relevant.map(|status| &status.config.applied).collect();
    keep_as_applied(&draft.image.manifest, &applied, components)
}

/// Resets each setting in `components` that cannot be lowered to its value in `applied`, the
/// settings that members run with. Returns the key and a status message for each reset.
pub(super) fn keep_as_applied(
    manifest: &Manifest,
    applied: &[&BTreeMap<String, String>],
    components: &mut [DesiredComponent],
) -> Vec<(String, Activity)> {
    let mut kept = vec![];
    if manifest.elections != Elections::Agent {
        return kept;
    }
    let settings = manifest.config.iter();
    for (key, setting) in
        settings.filter(|(_, setting)| setting.raise_first_on == Some(RoleOrder::Followers))
    {
        for desired in components.iter_mut() {
            for before in applied.iter().map(|applied| applied.get(key)) {
                let after = desired.config.get(key).map(String::as_str);
                if setting.lowers(before.map(String::as_str), after) != Some(true) {
                    continue;
                }
                let (current, to) = (
                    show(setting, before),
                    show(setting, desired.config.get(key)),
                );
                kept.push((
                    key.clone(),
                    paused(
                        Reason::SettingNotLowered,
                        format!(
                            "setting {key} cannot be lowered from {current} to {to}: followers of \
                             this engine reject a lower value than their leader had, and the \
                             operator does not support lowering it yet"
                        ),
                    ),
                ));
                match before {
                    Some(value) => desired.config.insert(key.clone(), value.clone()),
                    None => desired.config.remove(key),
                };
            }
        }
    }
    kept
}

/// Returns the settings of a component. Immutable settings keep the values saved at bootstrap, so
/// setting one explicitly to its default causes no restart.
fn config(draft: &Draft<'_>, part: &ComponentDraft<'_>) -> BTreeMap<String, String> {
    let mut config = values(part);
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
        config: config(draft, part),
    }
}
