//! Rules of the engine's settings.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_standard::config::{self, Apply, RoleOrder, Setting, SettingError};
use backlot_standard::manifest::{Elections, Manifest};
use backlot_standard::result::Role;
use backlot_standard::status::{EnginePhase, MemberStatus};

use super::draft::{Draft, Part};
use super::sizes;
use crate::class;
use crate::model::reason::{Activity, Refusal, paused, refuse};
use crate::model::snapshot::Observed;
use crate::planning::desired::WantedComponent;

fn values(part: &Part<'_>) -> BTreeMap<String, String> {
    let config = part.config.iter();
    config
        .map(|(key, given)| (key.clone(), given.value.clone()))
        .collect()
}

pub(super) fn are_known_and_valid(draft: &Draft<'_>) -> Vec<Refusal> {
    let manifest = &draft.image.manifest;
    let image = class::image_name(&manifest.engine, &manifest.version, &draft.image.pinned);
    let refusal = |part: &Part<'_>, key: &str, error: &SettingError| {
        let more = match error {
            SettingError::Unknown { nearest: None } => {
                format!(". All settings: kubectl get databaseimage {image} -o yaml")
            }
            SettingError::Unknown { nearest: Some(_) }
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
    let check = |part: &Part<'_>| -> Vec<Refusal> {
        let errors = config::check_all(&draft.image.manifest.config, &values(part));
        errors
            .iter()
            .map(|(key, error)| refusal(part, key, error))
            .collect()
    };
    draft.parts.iter().flat_map(check).collect()
}

/// What was chosen at the founding holds for ever.
pub(super) fn immutable_ones_stay(draft: &Draft<'_>) -> Vec<Refusal> {
    draft
        .founding
        .as_ref()
        .map(|it| immutable_ones_are(draft, &it.immutable))
        .unwrap_or_default()
}

/// The same, given what was chosen, by component.
pub(super) fn immutable_ones_are(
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
            // What is not written stays as it was.
            let Some(is) = part.config.get(*key) else {
                continue;
            };
            let was = chosen.get(*key);
            if !setting.is_same(was.map(String::as_str), Some(&is.value)) {
                let (field, is, was) = (&is.field, &is.value, show(setting, was));
                refusals.push(refuse(
                    Reason::SettingImmutable,
                    format!(
                        "{field}: `{is}` refused: it cannot change after the cluster was founded with \
                         {was}. Set it back"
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

/// Raises settings of `components` that cannot be lowered to what the spec says; says which. Where agents
/// elect, an engine always starts as a follower, and one that refuses less than its leader had could
/// never start again with a lowered value: not even the leader.
pub(super) fn keep_what_cannot_be_lowered(
    draft: &Draft<'_>,
    components: &mut [WantedComponent],
) -> Vec<(String, Activity)> {
    let statuses = draft.snapshot.agents.values().filter_map(Observed::known);
    let running = statuses.filter(|status| status.engine.phase == EnginePhase::Running);
    let running: Vec<_> = running.collect();
    let leads = |status: &MemberStatus| {
        let role = status.role.as_ref();
        role.is_some_and(|role| role.role == Role::Leader)
    };
    // What only followers have can be lowered. Without a leader nobody knows what the last one had.
    let is_led = running.iter().any(|status| leads(status));
    let judged = running.iter().filter(|status| !is_led || leads(status));
    let applied: Vec<_> = judged.map(|status| &status.config.applied).collect();
    keep_as_applied(&draft.image.manifest, &applied, components)
}

/// The same, given the settings that are in force.
pub(super) fn keep_as_applied(
    manifest: &Manifest,
    applied: &[&BTreeMap<String, String>],
    components: &mut [WantedComponent],
) -> Vec<(String, Activity)> {
    let mut kept = vec![];
    if manifest.elections != Elections::Agent {
        return kept;
    }
    let settings = manifest.config.iter();
    for (key, setting) in
        settings.filter(|(_, setting)| setting.raise_first_on == Some(RoleOrder::Followers))
    {
        for wanted in components.iter_mut() {
            for before in applied.iter().map(|applied| applied.get(key)) {
                let after = wanted.config.get(key).map(String::as_str);
                if setting.lowers(before.map(String::as_str), after) != Some(true) {
                    continue;
                }
                let (is, to) = (show(setting, before), show(setting, wanted.config.get(key)));
                kept.push((key.clone(), paused(
                    Reason::SettingNotLowered,
                    format!(
                        "{key} stays {is}, not {to}: followers of this engine refuse less than their \
                         leader had, and this operator cannot lower it yet"
                    ),
)));
                match before {
                    Some(value) => wanted.config.insert(key.clone(), value.clone()),
                    None => wanted.config.remove(key),
                };
            }
        }
    }
    kept
}

/// The settings of a component. Immutable ones are as they were written when the cluster was founded:
/// nobody restarts for a default that is written out.
fn config(draft: &Draft<'_>, part: &Part<'_>) -> BTreeMap<String, String> {
    let mut config = values(part);
    let founding = draft.founding.as_ref();
    if let Some(chosen) = founding.and_then(|it| it.immutable.get(&part.component.name)) {
        let settings = &draft.image.manifest.config;
        let is_immutable = |key: &String| {
            settings
                .get(key)
                .is_some_and(|it| it.apply == Apply::Immutable)
        };
        config.retain(|key, _| !is_immutable(key));
        // What the image does anyway is not told.
        let is_other = |key: &String, value: &str| {
            let setting = settings.get(key);
            setting.is_none_or(|setting| !setting.is_same(Some(value), None))
        };
        let chosen = chosen.iter().filter(|(key, value)| is_other(key, value));
        config.extend(chosen.map(|(key, value)| (key.clone(), value.clone())));
    }
    config
}

/// A component as the spec wants it.
pub(super) fn component(draft: &Draft<'_>, part: &Part<'_>) -> WantedComponent {
    WantedComponent {
        declared: part.component.clone(),
        members: part.members.value,
        memory_bytes: part
            .memory
            .value
            .read
            .unwrap_or(part.component.minimum_memory_bytes),
        cpu_millis: part.cpu.value.read.unwrap_or(0),
        cpu_request_millis: sizes::distinct_cpu_request(part).unwrap_or(0),
        storage_bytes: part.storage.value.read.unwrap_or(0),
        shrinks_volumes: sizes::is_lowered(draft, part),
        config: config(draft, part),
    }
}
