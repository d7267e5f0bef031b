//! Validates `spec.exposure`: the installation must allow it, the engine's clients must be able to
//! use it, and it must not grant access by accident.

use backlot_api::Reason;
use backlot_api::database::{Exposure, ExposureType, TlsMode};
use backlot_api::labels::EXPOSED;
use backlot_standard::binding::AddressKind;
use ipnet::IpNet;
use kube::ResourceExt as _;

use super::draft::Draft;
use super::tls;
use crate::model::names;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{Snapshot, annotation};
use crate::planning::desired::DesiredExposure;

fn why_not_allowed(draft: &Draft<'_>, kind: ExposureType) -> Option<String> {
    let policy = &draft.snapshot.operator.exposure;
    (!policy.allows(kind)).then(|| match &*policy.domain {
        "" => {
            "Backlot was installed without a domain for external access. An administrator can set \
         the chart value exposure.domain"
                .to_owned()
        }
        _ if policy.types.contains(&kind) => {
            "Backlot was installed without a Gateway. An administrator can set the chart value \
             exposure.gateway"
                .to_owned()
        }
        _ => format!(
            "this installation allows only the types {:?}. An administrator can add the requested type to \
             the chart value exposure.types",
            policy.types
        ),
    })
}

fn accepted(snapshot: &Snapshot) -> Option<&Exposure> {
    snapshot.database.accepted_spec()?.exposure.as_ref()
}

/// Whether `spec.exposure` differs from the last accepted spec and no client Service is exposed.
/// The last accepted spec must then not reopen external access while the current spec is refused or
/// awaits approval.
pub(super) fn was_closed(snapshot: &Snapshot) -> bool {
    let mut services = snapshot.objects.services.iter();
    let link_service = snapshot
        .database
        .metadata
        .name
        .as_deref()
        .map(names::link_service);
    accepted(snapshot) != snapshot.database.spec.exposure.as_ref()
        && services.all(|it| annotation(it, EXPOSED).is_none() || it.metadata.name == link_service)
}

/// Whether the external access settings `new` may admit more clients than those of the last
/// accepted spec.
fn is_widened(draft: &Draft<'_>, new: &Exposure) -> bool {
    let networks = |it: &Exposure| -> Vec<IpNet> {
        it.source_ranges.iter().flat_map(|it| it.parse()).collect()
    };
    accepted(draft.snapshot).is_some_and(|old| {
        let has_more = networks(new)
            .iter()
            .any(|new| !networks(old).iter().any(|old| old.contains(new)));
        old.kind != new.kind || has_more || new.per_member && !old.per_member
    })
}

fn why_unusable(draft: &Draft<'_>, kind: ExposureType) -> Option<String> {
    let manifest = &draft.image.manifest;
    let engine = &manifest.engine;
    match manifest.discovery.as_ref()?.by {
        AddressKind::Name => Some(format!(
            "{engine} redirects clients to names that resolve only inside Kubernetes. Remove \
             the field"
        )),
        AddressKind::Address if kind != ExposureType::PodAddress => Some(format!(
            "{engine} redirects clients to pod addresses. Use PodAddress as the exposure type"
        )),
        AddressKind::Address | AddressKind::Advertised => None,
    }
}

fn bad_ranges(exposure: &Exposure) -> Vec<String> {
    let (kind, ranges) = (exposure.kind, &exposure.source_ranges);
    let why = match (kind, ranges.is_empty()) {
        (ExposureType::LoadBalancer, true) => {
            "required for type LoadBalancer; list the networks that may connect, e.g. [10.0.0.0/8]"
                .to_owned()
        }
        (ExposureType::NodePort | ExposureType::PodAddress | ExposureType::TLSRoute, false) => {
            format!(
                "client address ranges cannot be enforced with {kind:?}. Remove the field and use a firewall, or use type LoadBalancer"
            )
        }
        _ => {
            let bad = ranges.iter().enumerate().filter_map(|(index, range)| {
                let suggestion = range
                    .parse::<IpNet>()
                    .map_or("10.0.0.0/8".to_owned(), |it| it.trunc().to_string());
                (suggestion != *range).then(|| {
                    format!(
                        "sourceRanges[{index}]: `{range}` is not a valid CIDR network; use e.g. \
                         {suggestion}"
                    )
                })
            });
            return bad.collect();
        }
    };
    vec![format!("sourceRanges: {why}")]
}

pub(super) fn is_possible(draft: &Draft<'_>) -> Vec<Refusal> {
    let Some(exposure) = &draft.spec.exposure else {
        return vec![];
    };
    let kind = exposure.kind;
    let why = why_not_allowed(draft, kind).or_else(|| why_unusable(draft, kind));
    let all = why
        .map(|why| format!("type: {kind:?} refused: {why}"))
        .into_iter()
        .chain(bad_ranges(exposure));
    let mut all: Vec<_> = all.map(|why| format!("spec.exposure.{why}")).collect();
    let tls = tls::desired(draft);
    let mode = tls.as_ref().map(|it| it.mode);
    // The TLS mode is unknown if `spec.tls` is itself invalid.
    let is_unknown = mode.is_none() && draft.image.manifest.tls.is_some();
    let is_tls_pending = tls.is_some_and(|it| {
        it.mode == TlsMode::Required && !crate::security::tls::is_mode_applied(draft.snapshot, &it)
    });
    if is_tls_pending && is_widened(draft, exposure) {
        all.push(
            "spec.exposure: members still accept plaintext connections. Set spec.tls.mode: \
             Required, and change spec.exposure only after the Encrypted condition is true"
                .to_owned(),
        );
    }
    let is_clear = !is_unknown && draft.spec.tls.mode.is_none() && mode != Some(TlsMode::Required);
    let lacks_tls = !is_unknown && mode.is_none_or(|it| it == TlsMode::Disabled);
    let manifest = &draft.image.manifest;
    if lacks_tls && manifest.discovery.iter().any(|it| it.needs_tls) {
        all.push(format!(
            "spec.exposure: without TLS, {} redirects clients to names that resolve only inside \
             Kubernetes. Set spec.tls.mode to Required",
            manifest.engine
        ));
    } else if lacks_tls && kind == ExposureType::TLSRoute {
        all.push(
            "spec.exposure.type: a Gateway routes by TLS server name, but this Database has no \
             TLS. Enable TLS, or choose another type"
                .to_owned(),
        );
    } else if is_clear {
        let or = if mode.is_some() {
            "Required, or to "
        } else {
            ""
        };
        all.push(format!(
            "spec.exposure: passwords and data would leave Kubernetes in plaintext. Set \
             spec.tls.mode to {or}Disabled if plaintext is intended"
        ));
    }
    all.into_iter()
        .map(|it| refuse(Reason::InvalidExposure, it))
        .collect()
}

/// Returns the desired external access settings, or `None` if the spec has none or the installation
/// no longer allows them.
pub(super) fn desired(draft: &Draft<'_>) -> Option<DesiredExposure> {
    let exposure = draft
        .spec
        .exposure
        .as_ref()
        .filter(|it| why_not_allowed(draft, it.kind).is_none())?;
    let (database, domain) = (
        &draft.snapshot.database,
        &draft.snapshot.operator.exposure.domain,
    );
    Some(DesiredExposure {
        kind: exposure.kind,
        host: names::external(&database.name_any(), &database.namespace()?, domain),
        per_member: exposure.per_member || draft.image.manifest.advertised_port().is_some(),
        source_ranges: exposure.source_ranges.clone(),
    })
}
