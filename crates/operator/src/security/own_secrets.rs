//! Secrets in the operator's namespace. The first replica that needs one creates it.

use std::collections::BTreeMap;

use backlot_api::labels::{MANAGED_BY, MANAGED_BY_VALUE};
use backlot_core::model::platform::Platform;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ObjectMeta, PostParams};

use crate::security::pki::PkiError;

/// Returns the named Secret, and creates it from `entries` if it does not exist.
pub(crate) async fn get_or_create<E: From<kube::Error> + From<PkiError>>(
    secrets: Api<Secret>,
    name: &str,
    platform: &Platform,
    entries: impl FnOnce() -> Result<BTreeMap<String, Vec<u8>>, PkiError>,
) -> Result<Secret, E> {
    if let Some(secret) = secrets.get_opt(name).await? {
        return Ok(secret);
    }
    let mut secret = Secret {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([(MANAGED_BY.to_owned(), MANAGED_BY_VALUE.to_owned())].into()),
            ..ObjectMeta::default()
        },
        data: Some(
            entries()?
                .into_iter()
                .map(|(key, value)| (key, ByteString(value)))
                .collect(),
        ),
        ..Secret::default()
    };
    platform.add_metadata(&mut secret.metadata, "Secret", None);
    Ok(
        match secrets.create(&PostParams::default(), &secret).await {
            Err(kube::Error::Api(status)) if status.code == 409 => secrets.get(name).await?,
            other => other?,
        },
    )
}
