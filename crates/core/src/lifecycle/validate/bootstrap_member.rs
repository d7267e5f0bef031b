//! Components of one engine's cluster: which of them founds it, and that this is settled once (SPEC
//! §9.11).

use backlot_api::Reason;

use super::draft::Draft;
use crate::model::reason::{Refusal, refuse};
use crate::planning::desired::root;

/// Whether a component founds, by the members that are wanted.
pub(super) fn founds(draft: &Draft<'_>, name: &str) -> bool {
    root(&draft.image.manifest, name, |other| draft.has(other)) == name
}

/// Which component founds is settled with the first spec that was accepted: members that founded
/// cannot become such that join, nor the other way round.
pub(super) fn stays(draft: &Draft<'_>) -> Vec<Refusal> {
    let manifest = &draft.image.manifest;
    let bound = manifest.bound_component();
    let wanted = root(manifest, bound, |name| draft.has(name));
    let Some(settled) = settled(draft).filter(|settled| *settled != wanted) else {
        return vec![];
    };
    let (name, instead) = if draft.has(settled) {
        (wanted, "0")
    } else {
        (settled, "at least 1")
    };
    let part = draft.parts.iter().find(|part| part.component.name == name);
    let members = part.map_or(0, |part| part.members.value);
    vec![refuse(
        Reason::InvalidMemberCount,
        format!(
            "spec.components[{name}].members: {members} refused: whether a cluster has {name} is \
             settled when it is created. Use {instead}"
        ),
    )]
}

/// The founding component, as recorded or else by the spec that was accepted.
fn settled<'a>(draft: &'a Draft<'_>) -> Option<&'a str> {
    let manifest = &draft.image.manifest;
    let bound = manifest.bound_component();
    let status = draft.snapshot.database.status.as_ref();
    let stored = status.into_iter().flat_map(|status| &status.groups);
    let stored = stored
        .filter(|group| group.bootstrap_member.is_some())
        .map(|group| &group.component);
    let recorded = draft.founding.iter().flat_map(|record| &record.groups);
    let recorded = recorded
        .filter(|group| group.founder.is_some())
        .map(|group| &group.component);
    let mut founders = stored.chain(recorded);
    let is_chained = |name: &&String| manifest.chain(bound).any(|known| known == *name);
    let accepted = || {
        let spec = status?.accepted_spec.as_ref()?;
        Some(root(manifest, bound, |name| {
            let given = spec.component(name).and_then(|part| part.members);
            let default = || Some(manifest.component(name)?.members.default);
            given.or_else(default).is_some_and(|members| members > 0)
        }))
    };
    founders
        .find(is_chained)
        .map(String::as_str)
        .or_else(accepted)
}
