//! Computes the resources that a spec reserves and checks them against the namespace's quotas.
//!
//! Invariant: only increases are refused. Lowering a quota removes no resources and blocks no other
//! edit.

use backlot_api::Reason;
use backlot_api::database_quota::Footprint;
use backlot_api::{DatabaseQuota, Scalar};
use kube::ResourceExt as _;

use super::draft::{ComponentDraft, Draft};
use super::sizes;
use crate::model::quantity::{self, format_bytes};
use crate::model::reason::{Refusal, refuse};

pub(super) fn footprint(draft: &Draft<'_>) -> Footprint {
    let grown = sizes::growth(draft.spec).map_or(0, |growth| growth.max);
    let of = |part: &ComponentDraft<'_>| {
        let members = u64::from(part.members.value);
        let volumes = if part.component.stateless {
            0
        } else {
            draft.image.manifest.volumes.len() as u64
        };
        let size = part.storage.value.parsed.unwrap_or(0).max(grown);
        Footprint {
            members,
            memory_bytes: members.saturating_mul(part.memory.value.parsed.unwrap_or(0)),
            storage_bytes: size.saturating_mul(members * volumes),
        }
    };
    draft.parts.iter().map(of).sum()
}

pub(super) fn is_within_limits(draft: &Draft<'_>) -> Vec<Refusal> {
    let status = draft.snapshot.database.status.as_ref();
    let violations = |quota: &DatabaseQuota| {
        let reserved = status.and_then(|it| it.footprint);
        let class = disallowed_class(draft, quota).filter(|_| reserved.is_none());
        class
            .into_iter()
            .chain(excesses(draft, quota, reserved.unwrap_or_default()))
    };
    let quotas = draft.snapshot.objects.quotas.iter();
    quotas
        .flat_map(|it| violations(it))
        .map(|why| refuse(Reason::QuotaExceeded, why))
        .collect()
}

fn disallowed_class(draft: &Draft<'_>, quota: &DatabaseQuota) -> Option<String> {
    let (class, name) = (&draft.spec.class_name, quota.name_any());
    let allowed = quota
        .spec
        .class_names
        .as_ref()
        .filter(|all| !all.contains(class))?;
    let allowed = if allowed.is_empty() {
        "none".to_owned()
    } else {
        allowed.join(", ")
    };
    Some(format!(
        "spec.className: {class} refused: DatabaseQuota {name} allows {allowed}. Use an allowed class, or ask an administrator to add this class to the quota"
    ))
}

fn excesses(draft: &Draft<'_>, quota: &DatabaseQuota, reserved: Footprint) -> Vec<String> {
    let (requested, others) = (footprint(draft), draft.snapshot.objects.used_by_others);
    let excess =
        |field: &str, limit: Option<u64>, amount: fn(Footprint) -> u64, show: fn(u64) -> String| {
            let limit = limit.filter(|limit| {
                amount(requested) > amount(reserved) && amount(requested + others) > *limit
            })?;
            let ([requested, limit, others], name) = (
                [amount(requested), limit, amount(others)].map(show),
                quota.name_any(),
            );
            Some(format!(
                "{field}: a total of {requested} refused: DatabaseQuota {name} allows {limit}, \
                 and other Databases use {others}. Request less, or ask an administrator to \
                 raise the quota"
            ))
        };
    // Fail closed: a negative or overflowing limit counts as zero.
    let bytes = |limit: &Option<Scalar>| limit.as_ref().map(|it| quantity::bytes(it).unwrap_or(0));
    let limits = &quota.spec;
    let all = [
        excess(
            "spec.members",
            limits.members,
            |it| it.members,
            |it| it.to_string(),
        ),
        excess(
            "spec.resources.limits.memory",
            bytes(&limits.memory),
            |it| it.memory_bytes,
            format_bytes,
        ),
        excess(
            "spec.storage",
            bytes(&limits.storage),
            |it| it.storage_bytes,
            format_bytes,
        ),
    ];
    all.into_iter().flatten().collect()
}
