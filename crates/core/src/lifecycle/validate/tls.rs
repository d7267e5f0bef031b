//! Validates `spec.tls` and `spec.rotation` against the image's capabilities and applies defaults.

use backlot_api::Reason;
use backlot_api::database::{Tls, TlsMode};
use backlot_standard::tls::Stage;
use jiff::SignedDuration;
use serde_json::json;

use super::draft::Draft;
use crate::model::calendar::{self, DurationError};
use crate::model::gates;
use crate::model::reason::{Refusal, refuse};
use crate::model::rotation::RotationError;
use crate::model::sources::{CERTIFICATE_KEYS, Source, SourceError};
use crate::planning::desired::{DesiredTls, Schedule};
use crate::records::keyring::{Issuer, Keyring};
use crate::security::tls::goal;

/// Why the certificate lifetime or the CA rotation schedule is invalid.
#[derive(Debug, thiserror::Error)]
enum TimingError {
    #[error("duration: {0}")]
    Duration(DurationError),
    #[error(transparent)]
    Rotation(#[from] RotationError),
}

fn parse_durations(tls: &Tls) -> Result<(SignedDuration, Schedule), TimingError> {
    let duration = calendar::duration(tls.duration.as_deref().unwrap_or("90d"), "1m", "825d");
    Ok((
        duration.map_err(TimingError::Duration)?,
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
            "mode: this image of {image} does not support TLS. Revert to the running image, set \
             spec.tls.mode to Disabled, and then change the image"
        )),
        Some(TlsMode::Required | TlsMode::Optional) => Some(format!(
            "mode: this image of {image} does not support TLS. Remove the field"
        )),
        Some(TlsMode::Disabled) | None => None,
    };
    let supports_issuers = manifest.tls.as_ref().is_some_and(|it| it.shared_authority);
    let unsafe_issuer = (tls.issuer_ref.is_some() && !supports_issuers).then(|| {
        format!(
            "issuerRef: this image of {image} is safe only with a dedicated CA, so it cannot use \
             a cert-manager issuer. Remove the field"
        )
    });
    let all = why
        .or(unsafe_issuer)
        .into_iter()
        .chain(parse_durations(tls).err().map(|error| error.to_string()));
    all.map(|why| refuse(Reason::InvalidTls, format!("spec.tls.{why}")))
        .collect()
}

pub(super) fn certificate_secret_is_usable(draft: &Draft<'_>) -> Vec<Refusal> {
    let (tls, manifest) = (&draft.spec.tls, &draft.image.manifest);
    let Some(secret) = &tls.secret_ref else {
        return vec![];
    };
    let image = format!("{} {}", manifest.engine, manifest.version);
    let why = match &manifest.tls {
        None => Some(format!(
            "this image of {image} does not support TLS. Remove the field"
        )),
        Some(_) if tls.issuer_ref.is_some() => {
            Some("cannot be combined with spec.tls.issuerRef. Remove one of them".to_owned())
        }
        Some(support) if !support.shared_authority && !secret.dedicated_ca => Some(format!(
            "with this image of {image}, any holder of a certificate from the same CA could \
             impersonate a member. Use a CA that issues certificates only to this database, and \
             set spec.tls.secretRef.dedicatedCA to true"
        )),
        Some(_) => secret_digest(draft).err().map(|error| error.to_string()),
    };
    let refusal = why.map(|why| refuse(Reason::InvalidTls, format!("spec.tls.secretRef: {why}")));
    Vec::from_iter(refusal)
}

/// Returns a digest of the user's certificate Secret. Empty if there is none, or it was not read.
fn secret_digest(draft: &Draft<'_>) -> Result<String, SourceError> {
    let sources = &draft.snapshot.objects.sources;
    let (Some(secret), Some(sources)) = (&draft.spec.tls.secret_ref, sources) else {
        return Ok(String::new());
    };
    let source = Source::Secret(secret.name.clone());
    let fingerprints = CERTIFICATE_KEYS.map(|key| sources.fingerprint(&source, key));
    let fingerprints: Vec<_> = fingerprints.into_iter().collect::<Result<_, _>>()?;
    Ok(gates::hash(&json!(fingerprints)))
}

pub(super) fn rotation_is_possible(draft: &Draft<'_>) -> Vec<Refusal> {
    let secret = draft.snapshot.objects.secret.as_deref();
    let unfinished =
        secret.and_then(|it| crate::security::credentials::unfinished(it, &draft.image.manifest));
    let unfinished = unfinished.map(|name| {
        format!(
            "rotation: credential {name} is being rotated, and the new image cannot finish that rotation. \
             Members keep their current image until the rotation completes"
        )
    });
    let why = Schedule::read(&draft.spec.rotation)
        .err()
        .map(|error| error.to_string())
        .into_iter()
        .chain(unfinished);
    why.map(|why| refuse(Reason::InvalidRotation, format!("spec.{why}")))
        .collect()
}

/// Returns the desired TLS configuration if the image supports TLS. A cluster that has run without
/// TLS never requires it by default, because that would lock out its clients.
pub(super) fn desired(draft: &Draft<'_>) -> Option<DesiredTls> {
    let support = draft.image.manifest.tls.as_ref()?;
    let (duration, rotation) = parse_durations(&draft.spec.tls).ok()?;
    let status = draft.snapshot.database.status.as_ref();
    let mut recorded = draft.bootstrap.iter().flat_map(|it| &it.groups);
    let is_bootstrapped = recorded.any(|it| it.bootstrapped)
        || status
            .iter()
            .flat_map(|it| &it.groups)
            .any(|it| it.bootstrapped);
    let status = status.and_then(|it| it.tls.as_ref());
    let keyring = || Keyring::of(draft.snapshot.objects.secret.as_deref());
    let current_stage = status
        .map(|it| it.stage)
        .or_else(|| Some(keyring()?.stage))
        .or(is_bootstrapped.then_some(Stage::Disabled));
    let default = match current_stage {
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
    let stage = current_stage.unwrap_or(goal(mode));
    let tls = &draft.spec.tls;
    let secret = tls.secret_ref.as_ref().map(|it| Issuer::Secret {
        secret_name: it.name.clone(),
        client_auth: !support.shared_authority,
    });
    // While the Secret is unavailable, members keep the certificate that they have.
    let secret_digest = secret_digest(draft).ok();
    let secret_digest = secret_digest.or_else(|| Some(keyring()?.issued.secret_digest));
    Some(DesiredTls {
        mode,
        stage,
        duration,
        rotation,
        issuer: secret.or_else(|| tls.issuer_ref.clone().map(Issuer::CertManager)),
        secret_digest: secret_digest.unwrap_or_default(),
    })
}
