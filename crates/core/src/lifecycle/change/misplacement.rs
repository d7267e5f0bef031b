//! Detects members whose existing volumes cannot be changed to match the spec.

use std::fmt;

use backlot_api::database::MemberRecord;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::lifecycle::volumes;
use crate::model::quantity::format_bytes;
use crate::model::snapshot::{Observed, Question};
use crate::model::{names, pods};
use crate::planning::cluster::Group;
use crate::planning::volume_locality;
use crate::records::claim_request::ClaimRequest;

/// The reason why a member needs new volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Misplacement {
    /// The volumes must shrink to this size in bytes.
    Size(u64),
    /// The volumes must use this StorageClass.
    Class(String),
    /// No node that matches the component's node selector can mount the member's volumes.
    Nodes,
    /// The node selector changed, and it is unknown whether a matching node can access the volumes.
    Unsure(Vec<Question>),
}

impl fmt::Display for Misplacement {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Size(bytes) => write!(to, "volumes of {}", format_bytes(*bytes)),
            Self::Class(class) => write!(to, "StorageClass {class}"),
            Self::Nodes => write!(to, "other nodes"),
            Self::Unsure(_) => write!(
                to,
                "new volumes, unless the selected nodes can access its current volumes"
            ),
        }
    }
}

pub(super) fn claims<'a>(
    group: &Group<'a>,
    member: &MemberRecord,
) -> Vec<&'a PersistentVolumeClaim> {
    let names = names::claims(&group.desired.manifest, &member.name).into_values();
    names
        .filter_map(|name| group.snapshot.objects.claim(&name))
        .collect()
}

/// Why a member must be moved to new volumes; `None` when it can stay where it is.
pub(crate) fn misplacement(group: &Group<'_>, member: &MemberRecord) -> Option<Misplacement> {
    let (claims, size) = (claims(group, member), group.component.storage_bytes);
    let shrinks = (group.record.shrinks_volumes || group.component.shrinks_volumes)
        && group.desired.growth.is_none();
    // Reverting a requested size that the volume has not reached needs no move.
    let is_larger = |claim: &&PersistentVolumeClaim| {
        volumes::requested(claim).min(volumes::capacity(claim)) > Some(size)
            && ClaimRequest::of(claim).is_none_or(|it| it.bytes > size)
    };
    if shrinks && claims.iter().any(is_larger) {
        return Some(Misplacement::Size(size));
    }
    // If an admission policy changed the request, it would change that of a new claim too.
    let has_class = |claim: &PersistentVolumeClaim, class: &str| {
        let actual = (claim.spec.as_ref()).and_then(|it| it.storage_class_name.as_deref());
        actual == Some(class) || ClaimRequest::of(claim).is_some_and(|it| it.class == Some(class))
    };
    if let Some(class) = &group.component.storage_class
        && !claims.iter().all(|claim| has_class(claim, class))
    {
        return Some(Misplacement::Class(class.clone()));
    }
    node_misplacement(group, member)
}

/// Returns why a member must move to new volumes to satisfy the node selector. Unlike
/// [`misplacement`], ignores volume size and storage class.
pub(super) fn node_misplacement(group: &Group<'_>, member: &MemberRecord) -> Option<Misplacement> {
    let desired = &group.component.placement.node_selector;
    let pod = group.snapshot.objects.pod(&member.name).map(pods::revision);
    let mut current_revisions = group
        .revisions
        .iter()
        .filter(|it| it.number == member.revision || Some(it.number) == pod);
    if desired.is_empty() || current_revisions.all(|it| it.placement.node_selector == *desired) {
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
                selector: volume_locality::label_selector(desired),
            }),
        }
    }
    (!is_sure || !questions.is_empty()).then_some(Misplacement::Unsure(questions))
}
