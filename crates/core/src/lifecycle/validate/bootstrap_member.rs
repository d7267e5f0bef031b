//! Determines which component bootstraps an engine cluster, and ensures that this never changes
//! (SPEC.md §9.11).

use backlot_api::Reason;

use super::draft::Draft;
use crate::model::reason::{Refusal, refuse};
use crate::planning::desired::root;

/// Whether the component bootstraps its cluster, given the desired member counts.
pub(super) fn bootstraps(draft: &Draft<'_>, name: &str) -> bool {
    root(&draft.image.manifest, name, |other| draft.has(other)) == name
}

/// Refuses a spec that would change which component bootstraps the cluster and which ones join it.
/// The first accepted spec fixes these roles.
pub(super) fn is_unchanged(draft: &Draft<'_>) -> Vec<Refusal> {
    let manifest = &draft.image.manifest;
    let bound = manifest.bound_component();
    let desired = root(manifest, bound, |name| draft.has(name));
    let Some(original_component) =
        original_component(draft).filter(|original_component| *original_component != desired)
    else {
        return vec![];
    };
    let (name, instead) = if draft.has(original_component) {
        (desired, "0")
    } else {
        (original_component, "at least 1")
    };
    let part = draft.parts.iter().find(|part| part.component.name == name);
    let members = part.map_or(0, |part| part.members.value);
    vec![refuse(
        Reason::InvalidMemberCount,
        format!(
            "spec.components[{name}].members: {members} refused: component {name} cannot be added \
             to or removed from an existing Database. Use {instead}"
        ),
    )]
}

/// Returns the component that bootstrapped the cluster, from persisted state or else from the last
/// accepted spec.
fn original_component<'a>(draft: &'a Draft<'_>) -> Option<&'a str> {
    let manifest = &draft.image.manifest;
    let bound = manifest.bound_component();
    let status = draft.snapshot.database.status.as_ref();
    let stored = status.into_iter().flat_map(|status| &status.groups);
    let stored = stored
        .filter(|group| group.bootstrap_member.is_some())
        .map(|group| &group.component);
    let recorded = draft.bootstrap.iter().flat_map(|record| &record.groups);
    let recorded = recorded
        .filter(|group| group.bootstrap_member.is_some())
        .map(|group| &group.component);
    let mut bootstrap_components = stored.chain(recorded);
    let is_chained = |name: &&String| manifest.chain(bound).any(|known| known == *name);
    let accepted = || {
        let spec = status?.accepted_spec.as_ref()?;
        Some(root(manifest, bound, |name| {
            let given = spec.component(name).and_then(|part| part.members);
            let default = || Some(manifest.component(name)?.members.default);
            given.or_else(default).is_some_and(|members| members > 0)
        }))
    };
    bootstrap_components
        .find(is_chained)
        .map(String::as_str)
        .or_else(accepted)
}
