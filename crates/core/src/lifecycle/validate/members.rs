//! Validates the name, components, member counts and durability.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::upgrade::Conversion;
use backlot_standard::manifest::{DurabilityLevel, Elections};
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use kube::ResourceExt;

use super::bootstrap_member;
use super::draft::{self, ComponentDraft, Draft};
use crate::model::names;
use crate::model::reason::{Refusal, refuse};

pub(super) fn name_fits(draft: &Draft<'_>) -> Vec<Refusal> {
    let length = draft.snapshot.database.name_any().len();
    let is_too_long = length > names::MAX_DATABASE_NAME_LENGTH;
    let refusal = || {
        refuse(
            Reason::NameTooLong,
            format!(
                "metadata.name: the name has {length} characters; at most 32 are allowed. Create the \
                 Database under a shorter name"
            ),
        )
    };
    is_too_long.then(refusal).into_iter().collect()
}

pub(super) fn components_are_known(draft: &Draft<'_>) -> Vec<Refusal> {
    let manifest = &draft.image.manifest;
    let known: Vec<_> = manifest
        .components
        .iter()
        .map(|known| known.name.as_str())
        .collect();
    let components = draft.spec.components.iter().map(|it| &it.name);
    components
        .filter(|component| !known.contains(&component.as_str()))
        .map(|component| {
            refuse(
                Reason::ComponentNotFound,
                format!(
                    "spec.components[{component}]: {} has no such component. Use one of: {}",
                    manifest.engine,
                    known.join(", ")
                ),
            )
        })
        .collect()
}

pub(super) fn numbers_are_allowed(draft: &Draft<'_>) -> Vec<Refusal> {
    let engine = &draft.image.manifest.engine;
    draft
        .parts
        .iter()
        .filter_map(|part| number_is_allowed(engine, part))
        .collect()
}

fn number_is_allowed(engine: &str, part: &ComponentDraft<'_>) -> Option<Refusal> {
    let (count, members, field) = (
        part.component.members,
        part.members.value,
        &part.members.field,
    );
    let (min, max) = (count.min, count.max);
    let message = if members < min || members > max {
        format!(
            "{field}: {members} refused: {engine} supports {min} to {max} members. Use a number \
             in that range"
        )
    } else if count.odd && members.is_multiple_of(2) && members > 0 {
        let fewer = members - 1;
        let more = if members < max {
            format!(" or {}", members + 1)
        } else {
            String::new()
        };
        format!(
            "{field}: {members} refused: {engine} needs an odd number for its quorum; {members} \
             members tolerate no more failures than {fewer}. Use {fewer}{more}"
        )
    } else {
        return None;
    };
    Some(refuse(Reason::InvalidMemberCount, message))
}

/// Refuses more members than a setting with `minimumAboveMembers` allows (SPEC.md §8).
///
/// New members join before existing ones restart. When a component grows, its running engines must
/// therefore already use a sufficient value.
pub(super) fn settings_have_room(draft: &Draft<'_>) -> Vec<Refusal> {
    let mut refusals = vec![];
    for part in draft.parts.iter().filter(|it| it.component.proxy.is_none()) {
        let (members, field) = (part.members.value, &part.members.field);
        for (key, setting) in &draft.image.manifest.config {
            let Some(margin) = setting.minimum_above_members else {
                continue;
            };
            let needed = i64::from(members) + i64::from(margin);
            let is_too_low = |value: Option<&String>| {
                let value = setting.effective_value(value.map(String::as_str));
                value.is_some_and(|it| it.parse().is_ok_and(|it: i64| it < needed))
            };
            let remedy = if is_too_low(part.config.get(key).map(|it| &it.value)) {
                "Raise it in spec.config, or use fewer members"
            } else if settings_before_growth(draft, part).any(|it| is_too_low(it.get(key))) {
                "Raise it without adding members, and add them after the rolling update"
            } else {
                continue;
            };
            let message =
                format!("{field}: {members} refused: {key} must be at least {needed}. {remedy}");
            refusals.push(refuse(Reason::InvalidMemberCount, message));
        }
    }
    refusals
}

/// Returns the settings of the component's running engines, if the spec adds members to it.
fn settings_before_growth<'a>(
    draft: &Draft<'a>,
    part: &ComponentDraft<'a>,
) -> impl Iterator<Item = &'a BTreeMap<String, String>> {
    let (snapshot, component) = (draft.snapshot, part.component);
    let growing = snapshot.database.status.as_ref().filter(|status| {
        let accepted = status.accepted_spec.as_ref();
        accepted.is_some_and(|it| draft::part(it, component).members.value < part.members.value)
    });
    (growing.into_iter().flat_map(|status| &status.groups))
        .filter(|group| group.component == component.name)
        .flat_map(|group| &group.members)
        .filter_map(|member| snapshot.agents.get(&member.name)?.known())
        .filter(|status| status.engine.phase == EnginePhase::Running)
        .map(|status| &status.config.applied)
}

/// Rejects a leader lease setting unless the agents run the engine's leader elections.
pub(super) fn lease_applies(draft: &Draft<'_>) -> Vec<Refusal> {
    let manifest = &draft.image.manifest;
    let agents_elect =
        manifest.elections == Elections::Agent && draft.image.verbs.contains(&Verb::Fence);
    if agents_elect || draft.spec.failover.lease_seconds.is_none() {
        return vec![];
    }
    let message = format!(
        "spec.failover.leaseSeconds: {} does not use Backlot's leader election. Remove the field",
        manifest.engine
    );
    vec![refuse(Reason::InvalidLease, message)]
}

pub(super) fn durability_is_offered(draft: &Draft<'_>) -> Vec<Refusal> {
    let Some(level) = draft.spec.durability else {
        return vec![];
    };
    let manifest = &draft.image.manifest;
    let mut refusals = vec![];
    if !manifest.durability.iter().any(|claim| claim.level == level) {
        let levels = manifest.durability.iter();
        let known: Vec<_> = levels.map(|claim| format!("{:?}", claim.level)).collect();
        let known = if known.is_empty() {
            "no durability levels; remove the field".to_owned()
        } else {
            known.join(", ")
        };
        refusals.push(refuse(
            Reason::InvalidDurability,
            format!(
                "spec.durability: {level:?} refused: {} offers {known}",
                manifest.engine
            ),
        ));
    }
    if level == DurabilityLevel::Quorum
        && let Some(small) = two_voter_component(draft)
    {
        refusals.push(refuse(
            Reason::InvalidDurability,
            format!(
                "spec.durability: Quorum refused with 2 members of component {}: the loss of either would \
                 stop writes. Use 3 members, or set spec.durability to Async",
                small.component.name
            ),
        ));
    }
    refusals
}

/// Refuses `Async` while the followers do not have the converted data of an offline upgrade yet.
pub(super) fn conversion_keeps_durability(draft: &Draft<'_>) -> Vec<Refusal> {
    let mut groups = (draft.snapshot.database.status.iter()).flat_map(|it| &it.groups);
    let has_old_followers = groups
        .any(|it| it.members.len() > 1 && it.conversion().is_some_and(Conversion::is_in_downtime));
    let message = "spec.durability: Async refused while an upgrade converts the data: a failover \
        would lose all writes since the conversion. Keep Quorum and at least 3 members until the \
        upgrade is complete";
    let is_refused = has_old_followers && durability(draft) == Some(DurabilityLevel::Async);
    Vec::from_iter(is_refused.then(|| refuse(Reason::InvalidDurability, message)))
}

/// Returns the effective durability: the level in the spec, or else the manifest's first level.
/// With two voters the default is `Async` if offered, so that one failure does not stop writes.
pub(super) fn durability(draft: &Draft<'_>) -> Option<DurabilityLevel> {
    let offered = &draft.image.manifest.durability;
    let two_voter_default = || {
        two_voter_component(draft)?;
        let mut levels = offered.iter().map(|claim| claim.level);
        levels.find(|level| *level == DurabilityLevel::Async)
    };
    let first = || Some(offered.first()?.level);
    draft
        .spec
        .durability
        .or_else(two_voter_default)
        .or_else(first)
}

/// Returns a voting component with exactly two members. Components that join another component's
/// cluster do not vote.
fn two_voter_component<'a>(draft: &'a Draft<'_>) -> Option<&'a ComponentDraft<'a>> {
    let bootstraps =
        |part: &&ComponentDraft<'_>| bootstrap_member::bootstraps(draft, &part.component.name);
    draft
        .parts
        .iter()
        .filter(bootstraps)
        .filter(|part| part.component.proxy.is_none())
        .find(|part| part.members.value == 2)
}
