//! `spec.exposure`: what the installation allows, what the engine's clients can use, and that nobody is let in by oversight.

use backlot_api::Reason;
use backlot_api::database::{Exposure, ExposureType, TlsMode};
use backlot_api::labels::EXPOSED;
use backlot_standard::binding::Told;
use ipnet::IpNet;
use kube::ResourceExt as _;

use super::draft::Draft;
use super::tls;
use crate::model::names;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{Snapshot, annotation};
use crate::planning::desired::WantedExposure;

fn why_not_allowed(draft: &Draft<'_>, kind: ExposureType) -> Option<String> {
    let policy = &draft.snapshot.operator.exposure;
    (!policy.allows(kind)).then(|| match &*policy.domain {
        "" => "Backlot was installed without a domain for it. Ask for the chart's value exposure.domain".to_owned(),
        _ if policy.types.contains(&kind) => "Backlot was installed without a Gateway. Ask for the chart's value exposure.gateway".to_owned(),
        _ => format!("this installation allows {:?}. An administrator can add it to the chart value exposure.types", policy.types),
    })
}

fn accepted(snapshot: &Snapshot) -> Option<&Exposure> {
    snapshot
        .database
        .status
        .as_ref()?
        .accepted_spec
        .as_ref()?
        .exposure
        .as_ref()
}

/// Whether the way that was accepted last is closed, and no longer asked for: it must not open again while the spec waits.
pub(super) fn was_closed(snapshot: &Snapshot) -> bool {
    let mut services = snapshot.objects.services.iter();
    let door = snapshot.database.metadata.name.as_deref().map(names::door);
    accepted(snapshot) != snapshot.database.spec.exposure.as_ref()
        && services.all(|it| annotation(it, EXPOSED).is_none() || it.metadata.name == door)
}

/// Whether a way that may be open already lets in more than it did.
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

fn why_of_no_use(draft: &Draft<'_>, kind: ExposureType) -> Option<String> {
    let manifest = &draft.image.manifest;
    let engine = &manifest.engine;
    match manifest.discovery.as_ref()?.by {
        Told::Name => Some(format!(
            "{engine} sends its clients to names that exist only inside. Leave the field out"
        )),
        Told::Address if kind != ExposureType::PodAddress => Some(format!(
            "{engine} sends its clients to the addresses of pods. Use PodAddress"
        )),
        Told::Address | Told::Advertised => None,
    }
}

fn bad_ranges(exposure: &Exposure) -> Vec<String> {
    let (kind, ranges) = (exposure.kind, &exposure.source_ranges);
    let why = match (kind, ranges.is_empty()) {
        (ExposureType::LoadBalancer, true) => "say who may connect, e.g. [10.0.0.0/8]".to_owned(),
        (ExposureType::NodePort | ExposureType::PodAddress | ExposureType::TLSRoute, false) => {
            format!("with {kind:?} nothing would keep others out. Use a firewall, or LoadBalancer")
        }
        _ => {
            let bad = ranges.iter().enumerate().filter_map(|(index, range)| {
                let better = range
                    .parse::<IpNet>()
                    .map_or("10.0.0.0/8".to_owned(), |it| it.trunc().to_string());
                (better != *range).then(|| {
                    format!("sourceRanges[{index}]: `{range}` is no network; use e.g. {better}")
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
    let why = why_not_allowed(draft, kind).or_else(|| why_of_no_use(draft, kind));
    let all = why
        .map(|why| format!("type: {kind:?} refused: {why}"))
        .into_iter()
        .chain(bad_ranges(exposure));
    let mut all: Vec<_> = all.map(|why| format!("spec.exposure.{why}")).collect();
    let tls = tls::wanted(draft);
    let mode = tls.as_ref().map(|it| it.mode);
    // `spec.tls` has a mistake of its own, and says nothing yet.
    let is_unknown = mode.is_none() && draft.image.manifest.tls.is_some();
    let is_on_its_way = tls.is_some_and(|it| {
        it.mode == TlsMode::Required && !crate::security::tls::is_in_force(draft.snapshot, &it)
    });
    if is_on_its_way && is_widened(draft, exposure) {
        all.push("spec.exposure: members still take clear text. Leave it as it was until spec.tls.mode: Required has made the condition Encrypted true".to_owned());
    }
    let is_clear = !is_unknown && draft.spec.tls.mode.is_none() && mode != Some(TlsMode::Required);
    let has_none = !is_unknown && mode.is_none_or(|it| it == TlsMode::Disabled);
    let manifest = &draft.image.manifest;
    if has_none && manifest.discovery.iter().any(|it| it.needs_tls) {
        all.push(format!("spec.exposure: without TLS {} sends its clients to names that exist only inside. Set spec.tls.mode to Required", manifest.engine));
    } else if has_none && kind == ExposureType::TLSRoute {
        all.push("spec.exposure.type: a Gateway tells Databases apart by their TLS, and this one has none. Turn it on, or choose another type".to_owned());
    } else if is_clear {
        let or = if mode.is_some() { "Required, or " } else { "" };
        all.push(format!("spec.exposure: passwords and data would leave Kubernetes in clear text. Set spec.tls.mode to {or}Disabled if that is meant"));
    }
    all.into_iter()
        .map(|it| refuse(Reason::InvalidExposure, it))
        .collect()
}

/// What is wanted. An installation that allows it no longer closes it.
pub(super) fn wanted(draft: &Draft<'_>) -> Option<WantedExposure> {
    let exposure = draft
        .spec
        .exposure
        .as_ref()
        .filter(|it| why_not_allowed(draft, it.kind).is_none())?;
    let (database, domain) = (
        &draft.snapshot.database,
        &draft.snapshot.operator.exposure.domain,
    );
    Some(WantedExposure {
        kind: exposure.kind,
        host: names::external(&database.name_any(), &database.namespace()?, domain),
        per_member: exposure.per_member || draft.image.manifest.advertised_port().is_some(),
        source_ranges: exposure.source_ranges.clone(),
    })
}
