//! `spec.tls` and `spec.rotation`: what it comes to when it is silent, and what the image can do.

use backlot_api::Reason;
use backlot_api::database::{Tls, TlsMode};
use backlot_standard::tls::Stage;
use jiff::SignedDuration;

use super::draft::Draft;
use crate::model::calendar;
use crate::model::reason::{Refusal, refuse};
use crate::planning::desired::{Schedule, WantedTls};
use crate::records::keyring::Keyring;
use crate::security::tls::goal;

fn times(tls: &Tls) -> Result<(SignedDuration, Schedule), String> {
    let duration = calendar::duration(tls.duration.as_deref().unwrap_or("90d"), "1m", "825d");
    Ok((
        duration.map_err(|why| format!("duration: {why}"))?,
        Schedule::read(&tls.rotation)?,
    ))
}

pub(super) fn is_offered(draft: &Draft<'_>) -> Vec<Refusal> {
    let (tls, manifest) = (&draft.spec.tls, &draft.image.manifest);
    let status = draft
        .snapshot
        .database
        .status
        .as_ref()
        .and_then(|it| it.tls.as_ref());
    let image = format!("{} {}", manifest.engine, manifest.version);
    let why = match tls.mode {
        _ if manifest.tls.is_some() => None,
        _ if status.is_some_and(|it| it.stage != Stage::Disabled || !it.applied) => Some(format!(
            "mode: this image of {image} has no TLS. Go back to the one that runs, and set Disabled first"
        )),
        Some(TlsMode::Required | TlsMode::Optional) => Some(format!(
            "mode: this image of {image} has no TLS. Leave the field out"
        )),
        Some(TlsMode::Disabled) | None => None,
    };
    let takes_issuers = manifest.tls.as_ref().is_some_and(|it| it.shared_authority);
    let unsafe_issuer = (tls.issuer_ref.is_some() && !takes_issuers).then(|| {
        format!("issuerRef: this image of {image} is safe only with an authority of its own. Leave the field out")
    });
    let all = why.or(unsafe_issuer).into_iter().chain(times(tls).err());
    all.map(|why| refuse(Reason::InvalidTls, format!("spec.tls.{why}")))
        .collect()
}

pub(super) fn rotation_is_possible(draft: &Draft<'_>) -> Vec<Refusal> {
    let secret = draft.snapshot.objects.secret.as_deref();
    let unfinished =
        secret.and_then(|it| crate::security::credentials::unfinished(it, &draft.image.manifest));
    let unfinished = unfinished.map(|name| {
        format!("rotation: {name} is being replaced, which this image cannot finish. Members keep theirs until that is over")
    });
    let why = Schedule::read(&draft.spec.rotation)
        .err()
        .into_iter()
        .chain(unfinished);
    why.map(|why| refuse(Reason::InvalidRotation, format!("spec.{why}")))
        .collect()
}

/// What is wanted, where the image has TLS. Clients of a cluster that has served without it are never locked out unasked.
pub(super) fn wanted(draft: &Draft<'_>) -> Option<WantedTls> {
    draft.image.manifest.tls.as_ref()?;
    let (duration, rotation) = times(&draft.spec.tls).ok()?;
    let status = draft.snapshot.database.status.as_ref();
    let mut recorded = draft.founding.iter().flat_map(|it| &it.groups);
    let is_founded = recorded.any(|it| it.founded)
        || status
            .iter()
            .flat_map(|it| &it.groups)
            .any(|it| it.bootstrapped);
    let status = status.and_then(|it| it.tls.as_ref());
    let noted = || Keyring::of(draft.snapshot.objects.secret.as_deref()).map(|it| it.stage);
    let told = status
        .map(|it| it.stage)
        .or_else(noted)
        .or(is_founded.then_some(Stage::Disabled));
    let default = match told {
        None | Some(Stage::Required) => TlsMode::Required,
        Some(Stage::Preferred) => TlsMode::Optional,
        Some(Stage::Allowed | Stage::Disabled) => TlsMode::Disabled,
    };
    let mode = draft
        .spec
        .tls
        .mode
        .or(status.map(|it| it.mode))
        .unwrap_or(default);
    let stage = told.unwrap_or(goal(mode));
    Some(WantedTls {
        mode,
        stage,
        duration,
        rotation,
        issuer: draft.spec.tls.issuer_ref.clone(),
    })
}
