//! Members whose volumes cannot become what the spec says.

use std::fmt;

use backlot_api::database::MemberRecord;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::lifecycle::volumes;
use crate::model::quantity::show_bytes;
use crate::model::snapshot::{Observed, Question};
use crate::model::{names, pods};
use crate::planning::cluster::Group;
use crate::planning::volume_locality;

/// Why a member needs other volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Misplacement {
    /// They are to be smaller: so many bytes.
    Size(u64),
    /// They are to be of this StorageClass.
    Class(String),
    /// No node that is wanted can have them.
    Nodes,
    /// Other nodes are wanted, and it is not known whether those can have them.
    Unsure(Vec<Question>),
}

impl fmt::Display for Misplacement {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Size(bytes) => write!(to, "volumes of {}", show_bytes(*bytes)),
            Self::Class(class) => write!(to, "StorageClass {class}"),
            Self::Nodes => write!(to, "other nodes"),
            Self::Unsure(_) => write!(to, "other nodes, unless they can have its volumes"),
        }
    }
}

pub(super) fn claims<'a>(
    group: &Group<'a>,
    member: &MemberRecord,
) -> Vec<&'a PersistentVolumeClaim> {
    let names = names::claims(&group.wanted.manifest, &member.name).into_values();
    names
        .filter_map(|name| group.snapshot.objects.claim(&name))
        .collect()
}

/// Why a member must be moved; `None` when it can stay where it is.
pub(crate) fn misplacement(group: &Group<'_>, member: &MemberRecord) -> Option<Misplacement> {
    let (claims, size) = (claims(group, member), group.component.storage_bytes);
    let shrinks = (group.record.shrinks_volumes || group.component.shrinks_volumes)
        && group.wanted.growth.is_none();
    // A size that no volume has reached yet is merely taken back.
    let is_larger = |claim: &&PersistentVolumeClaim| {
        volumes::requested(claim).min(volumes::capacity(claim)) > Some(size)
    };
    if shrinks && claims.iter().any(is_larger) {
        return Some(Misplacement::Size(size));
    }
    let specs = claims.iter().filter_map(|claim| claim.spec.as_ref());
    if let Some(class) = &group.wanted.storage_class
        && specs
            .clone()
            .any(|spec| spec.storage_class_name.as_ref() != Some(class))
    {
        return Some(Misplacement::Class(class.clone()));
    }
    out_of_reach(group, member)
}

/// The same for the node selector alone.
pub(super) fn out_of_reach(group: &Group<'_>, member: &MemberRecord) -> Option<Misplacement> {
    let wanted = &group.wanted.placement.node_selector;
    let pod = group.snapshot.objects.pod(&member.name).map(pods::revision);
    let mut had = group
        .revisions
        .iter()
        .filter(|it| it.number == member.revision || Some(it.number) == pod);
    if wanted.is_empty() || had.all(|it| it.placement.node_selector == *wanted) {
        return None;
    }
    let claims = claims(group, member);
    let (mut questions, mut is_sure) = (vec![], true);
    for volume in claims
        .iter()
        .filter_map(|claim| claim.spec.as_ref()?.volume_name.clone())
    {
        match group.snapshot.answers.reaches.get(&volume) {
            Some(Observed::Known(())) => {}
            Some(Observed::Absent) => return Some(Misplacement::Nodes),
            Some(Observed::Unknown(_)) => is_sure = false,
            None => questions.push(Question::Reach {
                volume,
                selector: volume_locality::label_selector(wanted),
            }),
        }
    }
    (!is_sure || !questions.is_empty()).then_some(Misplacement::Unsure(questions))
}
